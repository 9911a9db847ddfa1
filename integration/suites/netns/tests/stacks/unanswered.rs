//! Commands that wait for a node or a leader that doesn't answer.

mod long {
    use std::process::Stdio;

    use netns_test::Cluster;
    use node_test::{Ran, until};

    use crate::files::Folder;

    const SLEEPER: &str = "image: busybox:test, command: [sleep, '1000000'], stop_signal: SIGKILL, \
                           restart: always";
    const ON_W1: &str = "deploy: {placement: {constraints: [node.hostname==w1]}}";

    /// `app` needs 10 s to stop. It records whether it has reached `db` at its start and at its end.
    const ORDERED: &str = r#"name: shop
x-deploy: &deploy {placement: {constraints: [node.hostname==w1]}}
services:
  db:
    image: busybox:test
    command: [sh, -c, "sleep 4; echo found > /tmp/word; exec httpd -f -h /tmp"]
    stop_signal: SIGKILL
    healthcheck: {test: "wget -qO- 127.0.0.1/word", interval: 1s, retries: 30}
    deploy: *deploy
  app:
    image: busybox:test
    command:
      - sh
      - -c
      - |
        note() { echo $$1 $$(timeout 5 wget -qO- db/word) >> /data/log; }
        trap 'sleep 10; note stop; exit' TERM
        note start
        sleep 1000000 & wait
    stop_grace_period: 1m
    restart: always
    volumes: [data:/data]
    depends_on: {db: {condition: service_healthy}}
    deploy: *deploy
volumes: {data: }
"#;

    #[test]
    #[ignore = "needs root"]
    fn up_warns_once_of_a_node_that_does_not_answer_the_bind_check() {
        let cluster = Cluster::up(1);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        let service = format!("{SLEEPER}, volumes: ['/usr/share:/share:ro'], {ON_W1}");
        folder.write("compose.yaml", &format!("name: shop\nservices: {{app: {{{service}}}}}"));
        let _ = folder.swarm(&["up"]).ok();
        // The node must stay ready while it is silent.
        let _ = folder.swarm(&["update", "--dispatcher-heartbeat", "1m"]).ok();
        let tasks = || folder.swarm(&["service", "ps", "-q", "app"]).ok().to_owned();
        let before = tasks();
        let _ = cluster.dev(&["kill", "--pause", "w1"]).ok();

        let ran = folder.swarm(&["up"]);

        let _ = cluster.dev(&["start", "w1"]).ok();
        let _ = ran.ok();
        let warning = "cannot check whether bind-mounted files were replaced on node w1";
        assert_eq!(ran.stderr.matches(warning).count(), 1, "{ran}");
        assert_eq!(tasks(), before);
    }

    #[test]
    #[ignore = "needs root"]
    fn prune_gives_up_on_a_task_that_its_node_cannot_stop() {
        let cluster = Cluster::up(1);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        let kept =
            format!("name: shop\nservices:\n  web: {{{SLEEPER}, {}}}\n", ON_W1.replace("w1", "m1"));
        folder.write("compose.yaml", &format!("{kept}  old: {{{SLEEPER}, {ON_W1}}}"));
        let _ = folder.swarm(&["up"]).ok();
        folder.write("compose.yaml", &kept);
        let _ = cluster.dev(&["kill", "--containerd", "w1"]).ok();

        let ran = folder.swarm(&["up", "--prune"]);

        let _ = ran.ok();
        assert!(ran.stderr.contains("removed tasks have not stopped within"), "{ran}");
        assert!(ran.stderr.contains(" s: shop_old.1.") && ran.stderr.contains(" on w1;"), "{ran}");
    }

    #[test]
    #[ignore = "needs root"]
    fn stop_and_start_keep_their_order_across_an_election() {
        let cluster = Cluster::of(3, 1);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        folder.write("compose.yaml", ORDERED);
        let _ = folder.swarm(&["up"]).ok();

        for (command, is_stopped) in [("stop", true), ("start", false)] {
            let leader = until("a leader", || cluster.leader("m1").ok_or_else(String::new));
            let follower = if leader == "m1" { "m2" } else { "m1" };
            let client = Folder::new(&cluster, follower);
            let mut waiting = client.command(&["stack", command, "shop"]);
            let waiting = waiting.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
            until("the order is written", || {
                let listed = client.swarm(&["stack", "ls"]);
                if listed.ok().contains("stopped") == is_stopped {
                    Ok(())
                } else {
                    Err(listed.to_string())
                }
            });

            let _ = cluster.dev(&["kill", &leader]).ok();

            let _ = Ran::new(command.to_owned(), &waiting.wait_with_output().unwrap()).ok();
            let _ = cluster.dev(&["start", &leader]).ok();
        }

        until("the second start is recorded", || {
            let log = folder.swarm(&["exec", "app", "cat", "/data/log"]);
            let is_whole = log.stdout == "start found\nstop found\nstart found\n";
            if is_whole { Ok(()) } else { Err(log.to_string()) }
        });
    }
}
