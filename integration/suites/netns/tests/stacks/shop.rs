//! The example applications of the documentation, on three nodes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use mkimage::{App, Format, Layers};
use netns_test::Cluster;
use node_test::{Ran, program, until};

struct Shop {
    cluster: Cluster,
    socket: String,
    address: String,
}

impl Shop {
    fn new() -> Self {
        let cluster = Cluster::up(2);
        std::thread::scope(|scope| {
            for (app, name) in [
                (App::Nginx, "shop/nginx:1"),
                (App::Python, "shop/python:1"),
                (App::Redis, "shop/redis:1"),
            ] {
                let cluster = &cluster;
                scope.spawn(move || {
                    let archive = tempfile::NamedTempFile::new().unwrap();
                    let image = app.image(name, Layers::Plain).unwrap();
                    image.write(Format::DockerArchive, archive.as_file()).unwrap();
                    let path = archive.path().display().to_string();
                    let _ = cluster.dev(&["image", "load", &path]).ok();
                });
            }
        });
        let text = |key: &str| cluster.status("m1")[key].as_str().unwrap().to_owned();
        Self { socket: text("Socket"), address: text("Address"), cluster }
    }

    /// Runs `swarm ARGUMENTS` in the shop's folder.
    fn swarm(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Ran {
        self.swarm_in("shop", arguments, variables)
    }

    /// Runs `swarm ARGUMENTS` in the folder of an example.
    fn swarm_in(&self, example: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Ran {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/examples");
        let mut command = Command::new(program());
        command.args(arguments).current_dir(examples.join(example)).stdin(Stdio::null());
        command.env("SWARM_SOCKET", &self.socket).envs(variables.iter().copied());
        Ran::new(format!("swarm {}", arguments.join(" ")), &command.output().unwrap())
    }

    /// The answer of a published port.
    fn ask(&self, port: u16, method: &str, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect((self.address.as_str(), port))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        write!(stream, "{method} {path} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }

    #[track_caller]
    fn expect(&self, method: &str, path: &str, part: &str) {
        self.expect_at(8080, method, path, part);
    }

    #[track_caller]
    fn expect_at(&self, port: u16, method: &str, path: &str, part: &str) {
        until(&format!("{method} {path} answers {part}"), || match self.ask(port, method, path) {
            Ok(answer) if answer.contains(part) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

#[test]
#[ignore = "needs root"]
fn the_shop_is_deployed_updated_rolled_back_and_removed_and_votes_are_counted() {
    let shop = Shop::new();

    let up = shop.swarm(&["up"], &[]);
    assert!(up.ok().ends_with(&format!("shop_web   http://{}:8080", shop.address)), "{up}");
    shop.expect("GET", "/", "page 1");
    shop.expect("GET", "/orders", "0 orders");
    shop.expect("POST", "/orders", "order 1");
    shop.expect("GET", "/orders", "1 orders");

    let updated = shop.swarm(&["up"], &[("PAGE", "page-2.html")]);
    assert!(updated.ok().contains("Updating service shop_web"), "{updated}");
    assert!(!updated.stdout.contains("shop_api"), "{updated}");
    shop.expect("GET", "/", "page 2");

    // nginx refuses a page in place of its settings.
    let broken = [
        "service",
        "update",
        "--config-rm",
        "shop_nginx",
        "--config-add",
        "source=shop_page-1.html,target=/etc/nginx/nginx.conf",
        "--update-monitor",
        "3s",
        "shop_web",
    ];
    let rolled_back = shop.swarm(&broken, &[]);
    assert!(rolled_back.stderr.contains("rolled back"), "{rolled_back}");
    shop.expect("GET", "/", "page 2");

    let _ = shop.swarm(&["down"], &[]).ok();
    for kind in ["service", "secret", "config"] {
        assert_eq!(shop.swarm(&[kind, "ls", "-q"], &[]).ok(), "", "{kind}");
    }
    assert_eq!(shop.swarm(&["ps", "-q"], &[]).ok(), "");
    // The orders are kept for the next time.
    let volumes = ["m1", "w1", "w2"].map(|node| {
        shop.cluster.swarm(node, &["volume", "ls", "-q", "--node", "self"]).ok().to_owned()
    });
    assert!(volumes.iter().any(|names| names == "shop_orders"), "{volumes:?}");

    let deploy = ["stack", "deploy", "-c", "compose.yaml", "votes"];
    let _ = shop.swarm_in("votes", &deploy, &[]).ok();
    shop.expect_at(5000, "POST", "/cats", "thank you");
    shop.expect_at(5001, "GET", "/", "1 cats, 0 dogs");
}
