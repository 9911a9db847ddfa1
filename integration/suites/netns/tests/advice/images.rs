//! Advice about registries.

use std::fs::{self, File};

use netns_test::Cluster;
use testbed::{Config, Front, Layers, Registry, busybox};

use crate::{CREATE, Rig, advised};

#[test]
#[ignore = "needs root"]
fn advice_about_logins_starts_the_task() {
    let rig = Rig(Cluster::up(0));
    let dir = rig.0.dir().join("registry");
    fs::create_dir(&dir).unwrap();
    fs::create_dir(rig.path("docker")).unwrap();
    let login = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let (strict, _open) = rig.0.netns("m1").run(|| {
        let open = Registry::start(&dir, &Front::default());
        for name in ["private", "expired"] {
            let config = Config { env: vec![format!("NAME={name}")], ..Config::default() };
            busybox("web:1", &config, Layers::Gzip).push(&open.host(), name, "1").unwrap();
        }
        (Registry::start(&dir, &login), open)
    });
    let host = strict.host();
    let password = rig.write("password", "pw");
    // The login is ann:old.
    let outdated = format!(r#"{{"auths":{{"{host}":{{"auth":"YW5uOm9sZA=="}}}}}}"#);

    for (name, config, flag) in [
        ("private", "{}", ""),
        ("expired", outdated.as_str(), "--with-registry-auth --no-resolve-image"),
    ] {
        rig.write("docker/config.json", config);
        rig.run(&format!("{CREATE} --name {name} {flag} {host}/{name}:1 sleep 1000000"));
        let ps = format!("service ps --no-trunc --format {{{{.Error}}}} {name}");
        let denied = rig.until("m1", &ps, |ran| ran.advice("login").is_some());
        assert_eq!(denied.stdout.contains("has expired"), name == "expired", "{denied}");

        let login = advised(&denied, "login", &[]) + " --username ann --password-stdin";
        let _ = rig.with_input("m1", &login, File::open(&password).unwrap().into()).ok();
        rig.run(&format!("service update -d --with-registry-auth {name}"));

        rig.runs(name, "m1");
    }
}
