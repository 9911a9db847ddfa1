//! Services that restart together.

mod long {
    use netns_test::Cluster;

    use crate::files::Folder;

    /// The database needs 4 s to start. The application exits unless it finds the database of its own version.
    const FILE: &str = r#"services:
  db:
    image: busybox:test
    command: [sh, -c, "sleep 4; echo VERSION > /tmp/version; exec httpd -f -h /tmp"]
    stop_signal: SIGKILL
    healthcheck: {test: "wget -qO- 127.0.0.1/version", interval: 1s, retries: 30}
  app:
    image: busybox:test
    command: [sh, -c, "wget -qO- db/version | grep -x EXPECTED > /tmp/found && exec sleep 1000000"]
    stop_signal: SIGKILL
    restart: always
    depends_on: {db: {condition: service_healthy}}
"#;

    #[test]
    #[ignore = "needs root"]
    fn application_starts_after_its_database_in_releases_and_rollbacks() {
        let cluster = Cluster::up(1);
        cluster.load_image();
        let folder = Folder::new(&cluster, "m1");
        let up = |version: &str, expected: &str| {
            let file = FILE.replace("VERSION", version).replace("EXPECTED", expected);
            folder.write("compose.yaml", &file);
            folder.swarm(&["up", "-p", "s"])
        };
        let found = || folder.swarm(&["exec", "s_app.1", "cat", "/tmp/found"]).ok().to_owned();
        let _ = up("v1", "v1").ok();

        let released = up("v2", "v2");
        let _ = released.ok();
        assert!(released.to_string().contains("waiting for service s_db"), "{released}");
        assert_eq!(found(), "v2");

        let failed = up("v3", "none");
        assert!(failed.to_string().contains("failed and was rolled back"), "{failed}");
        assert_eq!(found(), "v2");

        let _ = folder.swarm(&["stack", "rollback", "--revision", "1", "s"]).ok();
        assert_eq!(found(), "v1");
    }
}
