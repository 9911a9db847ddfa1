//! Real applications from Debian's packages, with files in the style of published ones.

mod long {
    use docker_test::{Docker, plugins};
    use mkimage::{App, Layers};
    use node_test::{Node, Ran, until};

    const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker/applications");
    const FETCH_BY_IPV6: &str = "import socket as s; c = s.socket(s.AF_INET6); \
        c.connect(('web', 8000)); c.send(b'GET / HTTP/1.0\\r\\n\\r\\n'); print(c.makefile().read())";

    /// Runs the file of an image by `docker compose` and by `swarm up`. Each time, the output of `probe` in the
    /// container of that name must end with `expected`.
    fn runs_both_ways(app: App, image: &str, probe: &[&str], expected: &str) {
        let node = Node::founded();
        node.load(&app.image(image, Layers::Plain).unwrap());
        let docker = Docker::at(&node.dir().join("run/docker.sock"));
        let file = format!("{FILES}/{}.yml", image.split(':').next().unwrap());
        let compose = |words: &[&str]| {
            let mut command = docker.command(&["compose", "-p", "plain", "-f", &file]);
            let output = command.args(words).env("DOCKER_CONFIG", plugins()).output().unwrap();
            Ran::new(format!("docker compose {}", words.join(" ")), &output)
        };
        let answers = |wanted: &str| {
            until(wanted, || match docker.run(&[&["exec", "probe"], probe].concat()) {
                ran if ran.stdout.trim_end().ends_with(expected) => Ok(()),
                ran => Err(ran.to_string()),
            });
        };

        let _ = compose(&["up", "--detach"]).ok();
        answers("the application answers under docker compose");
        let _ = compose(&["down", "--volumes"]).ok();

        let _ = node.swarm(&["up", "-p", "stack", "-f", &file, "--resolve-image", "never"]).ok();
        answers("the application answers under swarm up");
    }

    #[test]
    #[ignore = "needs root"]
    fn postgres_checks_its_own_name_and_is_migrated() {
        let query = ["psql", "-h", "db.main", "-Atc", "select text from pages"];
        runs_both_ways(App::Postgres, "postgres:15", &query, "{{ title }}");
    }

    #[test]
    #[ignore = "needs root"]
    fn nginx_serves_a_volume_that_another_service_writes() {
        let fetch = ["wget", "-q", "-O", "-", "http://web/news.html"];
        runs_both_ways(App::Nginx, "nginx:1", &fetch, "written");
    }

    #[test]
    #[ignore = "needs root"]
    fn redis_answers_in_the_network_of_its_gateway() {
        runs_both_ways(App::Redis, "redis:7", &["redis-cli", "-h", "gateway", "ping"], "PONG");
    }

    #[test]
    #[ignore = "needs root"]
    fn python_answers_by_ipv6() {
        runs_both_ways(App::Python, "python:3", &["python3", "-c", FETCH_BY_IPV6], "it works");
    }
}
