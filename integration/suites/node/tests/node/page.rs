//! The web page, as `curl` reads it: login, rights, forged requests, and the end of sessions.

use std::process::{Command, Stdio};

use node_test::{Node, Ran, Stream, program, until};

/// The address of a node's page within its network.
const PAGE: &str = "https://127.0.0.1:2378";

/// The headers of a browser.
#[derive(Clone)]
pub(crate) struct Browser<'a> {
    node: &'a Node,
    origin: &'a str,
    cookie: String,
    csrf: String,
}

impl<'a> Browser<'a> {
    fn stranger(node: &'a Node) -> Self {
        Self { node, origin: PAGE, cookie: String::new(), csrf: String::new() }
    }

    /// Uses a link up, after the preview of a chat has read it.
    pub(crate) fn log_in(node: &'a Node, link: &str) -> Self {
        let stranger = Self::stranger(node);
        let token = format!("Authorization: Bearer {}", link.split_once('#').unwrap().1);
        let post = || stranger.run(stranger.command("POST /login").args(["--header", &token]));
        let _ = stranger.gets("GET /login", 200);

        let first = post();
        let second = post();

        assert!(second.ok().starts_with("HTTP/2 401"), "{second}");
        let (head, csrf) = first.ok().split_once("\r\n\r\n").unwrap();
        let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
        let (cookie, attributes) = cookie.split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; Max-Age=2592000; Secure; HttpOnly; SameSite=Lax");
        Self { cookie: cookie.to_owned(), csrf: csrf.to_owned(), ..stranger }
    }

    /// `curl` trusts only the internal root.
    fn command(&self, request: &str) -> Command {
        let (method, path) = request.split_once(' ').unwrap();
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--include", "--no-buffer", "--noproxy", "*"]);
        curl.args(["--max-time", "120", "--request", method, "--cacert"]);
        curl.arg(self.node.dir().join("root.pem")).arg(format!("{PAGE}{path}"));
        for (name, value) in
            [("Origin", self.origin), ("Cookie", &*self.cookie), ("X-Csrf-Token", &*self.csrf)]
        {
            curl.arg("--header").arg(format!("{name}: {value}"));
        }
        curl.stdin(Stdio::null());
        curl
    }

    fn run(&self, curl: &mut Command) -> Ran {
        let output = self.node.netns().run(|| curl.output()).unwrap();
        Ran::new(format!("{curl:?}"), &output)
    }

    #[track_caller]
    pub(crate) fn gets(&self, request: &str, status: u16) -> String {
        let answer = self.run(&mut self.command(request));
        assert!(answer.ok().starts_with(&format!("HTTP/2 {status}")), "{answer}");
        answer.stdout
    }

    /// An open stream of the overview.
    fn live(&self) -> Stream {
        let stream = self.node.netns().run(|| Stream::start(self.command("GET /live/")));
        let _ = stream.until(&["event: tick"]);
        stream
    }
}

fn swarm(node: &Node, line: &str) -> String {
    node.swarm(&line.split(' ').collect::<Vec<_>>()).ok().to_owned()
}

/// Creates the admin ann, and returns the link that `swarm ui` prints on her laptop.
fn link_of_new_user(node: &Node) -> String {
    let token = swarm(node, "user create -q ann --role admin");
    let home = tempfile::tempdir().unwrap();
    let laptop = |line: &str| {
        let mut command = Command::new(program());
        command.args(line.split(' ')).env_clear().env("HOME", home.path());
        Ran::new(line.to_owned(), &node.netns().run(|| command.output()).unwrap()).ok().to_owned()
    };
    laptop(&format!("context create prod --token {token} 127.0.0.1:2377"));
    laptop("--context prod ui --print")
}

#[test]
#[ignore = "needs root"]
fn story_browser_has_the_rights_of_its_user_until_the_session_ends() {
    let node = Node::ready();
    node.serve("web", &["--replicas", "0", "--env", "WORD=hidden"], &["sleep", "100000"]);
    let root = until("the internal root", || {
        let root = node.swarm(&["ca", "--https"]);
        if root.code == Some(0) { Ok(root.stdout) } else { Err(root.to_string()) }
    });
    std::fs::write(node.dir().join("root.pem"), root).unwrap();
    let _ = Browser::stranger(&node).gets("GET /services/web", 401);
    let ann = Browser::log_in(&node, &link_of_new_user(&node));
    let admin = Browser::log_in(&node, &swarm(&node, "ui"));
    assert!(ann.gets("GET /services/web", 200).contains("content-security-policy: default-src"));

    let id = swarm(&node, "service inspect --format {{.ID}} web");
    let confirmed = |browser: &Browser<'_>, replicas: u32| {
        let question =
            browser.gets(&format!("GET /actions/scale?target={id}&replicas={replicas}"), 200);
        let address = question.split("data-run=\"").nth(1).unwrap().split('"').next().unwrap();
        format!("POST {}", address.replace("&amp;", "&"))
    };
    let scale = confirmed(&ann, 1);
    let outdated = confirmed(&ann, 2);
    for forged in [
        Browser { origin: "https://127.0.0.1:8443", ..ann.clone() },
        Browser { origin: "", ..ann.clone() },
        Browser { csrf: String::new(), ..ann.clone() },
        Browser { csrf: admin.csrf.clone(), ..ann.clone() },
    ] {
        let _ = forged.gets(&scale, 403);
    }
    let _ = ann.gets(&scale, 200);
    let _ = ann.gets(&outdated, 409);
    let history = swarm(&node, "history");
    assert!(history.contains("user ann") && history.contains("page scale"), "{history}");

    let stream = ann.live();
    swarm(&node, "user update ann --role viewer --all-stacks");
    assert!(stream.ended().success());
    let page = ann.gets("GET /services/web", 200);
    assert!(!page.contains("data-ask") && !page.contains("WORD=hidden"), "{page}");
    let _ = ann.gets(&confirmed(&ann, 2), 403);
    assert_eq!(
        swarm(&node, "service inspect --format {{.Spec.Mode.Replicated.Replicas}} web"),
        "1"
    );

    node.kill_daemon();
    node.start_daemon();
    until("the page answers", || {
        let answer = ann.run(&mut ann.command("GET /"));
        if answer.stdout.starts_with("HTTP/2 200") { Ok(()) } else { Err(answer.to_string()) }
    });
    let stream = ann.live();
    swarm(&node, "user rm ann");
    assert!(stream.ended().success());
    link_of_new_user(&node);
    let _ = ann.gets("GET /", 401);
    let _ = admin.gets("POST /logout", 200);
    let _ = admin.gets("GET /", 401);
}
