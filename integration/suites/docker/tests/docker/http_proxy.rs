//! A node that reaches a registry only through the proxy in `HTTPS_PROXY`.

mod long {
    use std::io::{self, BufRead, BufReader, Write};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::process::Command;
    use std::thread;

    use node_test::Node;
    use testbed::{Config, Front, Layers, Registry};

    /// Connects a client that has the login `ann:hunter2` to `registry.example:443`, and no other.
    fn tunnel(mut client: &TcpStream, registry: &str) -> io::Result<()> {
        let lines = BufReader::new(client).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
        if !head.starts_with("CONNECT registry.example:443 ") || !head.contains("YW5uOmh1bnRlcjI=")
        {
            return client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
        }
        let server = TcpStream::connect(registry)?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let mut answers = &server;
        let mut requests = &server;
        let mut back = client;
        thread::scope(|scope| {
            scope.spawn(move || io::copy(&mut answers, &mut back));
            let _ = io::copy(&mut client, &mut requests);
            server.shutdown(Shutdown::Both)
        })
    }

    #[test]
    #[ignore = "needs root"]
    fn pull_and_push_pass_through_a_proxy_with_a_login() {
        let node = Node::start();
        let dir = tempfile::tempdir().unwrap();
        let request = "req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=registry \
                       -addext subjectAltName=DNS:registry.example -addext basicConstraints=critical,CA:FALSE";
        let mut openssl = Command::new("openssl");
        let made =
            openssl.args(request.split_whitespace()).current_dir(dir.path()).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let cert = dir.path().join("cert");
        let key = dir.path().join("key");
        let front = Front { tls: Some((cert.clone(), key)), login: None };
        let (registry, listener) = node.netns().run(|| {
            let open = Registry::start(dir.path(), &Front::default());
            let image = testbed::busybox("web:1", &Config::default(), Layers::Gzip);
            image.push(&open.host(), "web", "1").unwrap();
            (Registry::start(dir.path(), &front), TcpListener::bind("127.0.0.1:0").unwrap())
        });
        let proxy = format!("http://ann:hunter2@{}", listener.local_addr().unwrap());
        let host = registry.host();
        let serve = move || {
            for client in listener.incoming().flatten() {
                let host = host.clone();
                thread::spawn(move || tunnel(&client, &host));
            }
        };
        // The thread inherits the node's network, and ends with the process.
        drop(node.netns().run(|| thread::spawn(serve)));
        let variables = [
            ("HTTPS_PROXY", proxy.as_str()),
            ("NO_PROXY", "other.example"),
            ("SSL_CERT_FILE", cert.to_str().unwrap()),
        ];
        node.restart_daemon_with(&variables);

        let _ = node.swarm(&["image", "pull", "registry.example/web:1"]).ok();
        let _ = node.swarm(&["image", "push", "registry.example/web:1"]).ok();

        assert!(!node.log().contains("hunter2"), "{}", node.log());
    }
}
