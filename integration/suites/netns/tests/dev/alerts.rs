//! Alerts of a cluster whose nodes fail. Each problem takes a minute.

mod long {
    use std::net::TcpListener;

    use netns_test::Cluster;
    use node_test::{receive_request, until};

    #[test]
    #[ignore = "needs root"]
    fn each_problem_is_sent_once_across_leaders_and_without_a_quorum() {
        let cluster = Cluster::of(3, 1);
        let swarm =
            |line: &str| cluster.swarm("m1", &line.split(' ').collect::<Vec<_>>()).ok().to_owned();
        swarm("update --dispatcher-heartbeat 1s");
        cluster.load_image();
        for name in ["db", "web"] {
            swarm(&format!(
                "service create --name {name} --constraint node.hostname==w1 busybox:test sleep 1000"
            ));
        }
        // The network of a paused node still works. The receiver `hangs` never answers.
        let w1 = cluster.netns("w1");
        let address = cluster.address("w1");
        let [_hangs, ops, pulse] = [("hangs", "json"), ("ops", "text"), ("pulse", "heartbeat")]
            .map(|(name, kind)| {
                let listener = w1.run(|| TcpListener::bind((address, 0))).unwrap();
                let file = cluster.dir().join(name);
                std::fs::write(&file, format!("http://{}/", listener.local_addr().unwrap()))
                    .unwrap();
                swarm(&format!("alert create {name} --type {kind} --url-file {}", file.display()));
                listener
            });
        let next = |status: &str| receive_request(&ops, status).1;
        assert!(receive_request(&pulse, "200 OK").0.starts_with("GET / "));

        let _ = cluster.dev(&["kill", "--pause", "w1"]).ok();
        let refused = next("500 Internal Server Error");
        let down = next("200 OK");
        assert_eq!(refused, down);
        assert!(down.starts_with("[ops] FAULT: node w1 is down"), "{down}");
        assert!(
            down.contains("- service db runs 0") && down.contains("- service web runs 0"),
            "{down}"
        );
        until("the list has both results", || {
            let listed = swarm("alert ls --format {{.Name}}:{{.Problems}}:{{.Error}}");
            let has_both =
                listed.contains("ops:3:") && listed.contains("hangs:0:the receiver does not");
            if has_both { Ok(()) } else { Err(listed) }
        });

        let other = if cluster.leader("m1").as_deref() == Some("m2") { "m3" } else { "m2" };
        swarm(&format!("node lead {other}"));
        swarm("service create -d --name later --constraint node.hostname==none busybox:test true");
        let later = next("200 OK");
        assert!(later.starts_with("[ops] FAULT: service later runs 0 of 1"), "{later}");

        let _ = cluster.dev(&["start", "w1"]).ok();
        let over = next("200 OK");
        assert!(over.starts_with("[ops] RESOLVED: node w1 is down"), "{over}");
        assert_eq!(over.lines().filter(|it| it.starts_with("- service")).count(), 2, "{over}");
        assert!(over.contains("\nStill: service later runs 0 of 1"), "{over}");

        let _ = cluster.dev(&["kill", "m2,m3"]).ok();
        let lost = next("200 OK");
        assert!(lost.starts_with("[ops] FAULT: no manager leads, as far as m1 knows"), "{lost}");
    }

    #[test]
    #[ignore = "needs root"]
    fn one_of_the_remaining_managers_reports_a_lost_quorum() {
        let cluster = Cluster::of(4, 0);
        let address = cluster.address("m1");
        let ops = cluster.netns("m1").run(|| TcpListener::bind((address, 0))).unwrap();
        let file = cluster.dir().join("ops");
        std::fs::write(&file, format!("http://{}/", ops.local_addr().unwrap())).unwrap();
        let file = file.display().to_string();
        let create = ["alert", "create", "ops", "--type", "text", "--url-file", file.as_str()];
        let _ = cluster.swarm("m1", &create).ok();
        assert_eq!(cluster.swarm("m2", &["alert", "ls", "-q"]).ok().trim(), "ops");

        let _ = cluster.dev(&["kill", "m3,m4"]).ok();

        // Three attempts take 15 s. A second sender would be due within 5 s of the first.
        let attempts = [(); 3].map(|()| receive_request(&ops, "500 Internal Server Error").1);
        assert!(attempts[0].starts_with("[ops] FAULT: no manager leads"), "{attempts:?}");
        assert!(attempts.iter().all(|it| *it == attempts[0]), "{attempts:?}");
    }
}
