//! Ten releases of a stack with PostgreSQL under load. Five of them are bad, each in another way.

#![cfg(test)]

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mkimage::App;
use netns_test::Cluster;
use node_test::Ran;
use testbed::{Format, Layers};

const COMPOSE: &str = include_str!("compose.yaml");

/// What is wrong with a release: a text of the compose file, its replacement, and a part of the error.
const FAULTS: [(&str, &str, &str); 5] = [
    ("exec sleep 1000000", "exit 3", "service shop_worker: a task failed"),
    ("CREATE TABLE IF NOT EXISTS", "CREATE TABEL", "service shop_migrate: a task failed once"),
    ("httpd -f -p 8080", "httpd -f -p 8081", "service shop_app: a task failed"),
    ("node.role == worker # app", "node.labels.typo == 1", "no suitable node"),
    (
        "target: 8080, published: 8080",
        "target: 8080, published: 2377",
        "is the port of the managers",
    ),
];

#[test]
fn ten_releases_have_the_right_exit_codes_lose_no_request_and_leave_one_version() {
    let cluster = Cluster::up(2);
    let archive = tempfile::NamedTempFile::new().unwrap();
    let image = App::Postgres.image("postgres:15", Layers::Plain).unwrap();
    image.write(Format::DockerArchive, archive.as_file()).unwrap();
    let _ = cluster.dev(&["image", "load", archive.path().to_str().unwrap()]).ok();
    let file = cluster.dir().join("compose.yaml");
    let deploy = |version: usize, text: &str| -> Ran {
        fs::write(file.with_file_name("key"), version.to_string()).unwrap();
        fs::write(&file, text.replace("@VERSION@", &version.to_string())).unwrap();
        let arguments = ["stack", "deploy", "--progress-deadline", "60s", "-c"];
        cluster.swarm("m1", &[&arguments[..], &[file.to_str().unwrap(), "shop"]].concat())
    };
    let _ = deploy(0, COMPOSE).ok();
    let address = format!("{}:8080", cluster.status("m1")["Address"].as_str().unwrap());
    let (address, has_ended) = (address.parse().unwrap(), AtomicBool::new(false));

    std::thread::scope(|scope| {
        let load = scope.spawn(|| send_requests(address, &has_ended));
        let releases = scope.spawn(|| {
            for version in 1..=10 {
                let fault = (version % 2 == 1).then(|| FAULTS[version / 2]);
                let text =
                    fault.map_or(COMPOSE.to_owned(), |(old, new, _)| COMPOSE.replace(old, new));

                let ran = deploy(version, &text);

                println!("{ran}");
                assert_eq!(ran.code, Some(i32::from(fault.is_some())), "{ran}");
                assert!(fault.is_none_or(|(_, _, error)| ran.stderr.contains(error)), "{ran}");
                let expected = (version - usize::from(fault.is_some())).to_string();
                for task in ["shop_app.1", "shop_app.2", "shop_worker.1"] {
                    let script = "echo $VERSION; cat /run/secrets/key";
                    let seen = cluster.swarm("m1", &["exec", task, "sh", "-c", script]);
                    assert_eq!(seen.ok(), format!("{expected}\n{expected}"), "{task}");
                }
            }
        });
        let result = releases.join();
        has_ended.store(true, Ordering::Relaxed);
        let (served, failed) = load.join().unwrap();
        result.unwrap();
        println!("{served} requests");
        assert!(failed.is_empty() && served > 100, "{served} served: {failed:#?}");
    });

    // The migrations of the faulty release and of the refused one did not run, and none ran twice.
    let query =
        "psql -Atc \"SELECT string_agg(version::text, ' ' ORDER BY version) FROM migrations\"";
    let ran = cluster.swarm("m1", &["exec", "shop_db.1", "sh", "-c", query]);
    assert_eq!(ran.ok(), "0 1 2 4 5 6 7 8 10");
}

/// Sends one request after the other, each of which writes to the database. Returns the number of good
/// answers, and the others.
fn send_requests(address: SocketAddr, has_ended: &AtomicBool) -> (u64, Vec<String>) {
    let request = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(10))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(b"GET /cgi-bin/order HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    let (mut served, mut failed) = (0, Vec::new());
    while !has_ended.load(Ordering::Relaxed) && failed.len() < 20 {
        match request() {
            Ok(answer) if answer.contains("INSERT 0 1") => served += 1,
            other => failed.push(format!("{other:?}")),
        }
    }
    (served, failed)
}
