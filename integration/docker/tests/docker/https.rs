//! The script of `docs/examples/https` that renews certificates. `scripts/test https` runs the whole example.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use docker_test::Docker;
use node_test::{Node, Ran};

const FOLDER: &str = env!("CARGO_MANIFEST_DIR");
/// Signs each certificate by itself, and refuses one host name. Fails if it can use the socket.
const CERTBOT: &str = r#"#!/bin/sh
while [ $# -gt 0 ]; do
    case $1 in --config-dir) live=$2/live ;; --cert-name) name=$2 ;; esac
    shift
done
[ "$name" != wrong.example ] && [ ! -w "${DOCKER_HOST#unix://}" ] || exit 1
mkdir -p "$live/$name" && cd "$live/$name" || exit 1
openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj / -addext "subjectAltName=DNS:$name" \
    -keyout privkey.pem -out fullchain.pem 2>/dev/null
cp ./*.pem "$KEPT"
"#;

#[test]
fn a_secret_rotates_when_a_host_name_has_no_fresh_certificate() {
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).unwrap();
    let [certbot, secret] = ["certbot", "secret"].map(|name| dir.path().join(name));
    fs::write(&certbot, CERTBOT).unwrap();
    fs::set_permissions(&certbot, Permissions::from_mode(0o755)).unwrap();
    fs::write(&secret, "{}").unwrap();
    let _ = docker.run(&["secret", "create", "certificates", secret.to_str().unwrap()]).ok();
    let rule = "traefik.http.routers.x.rule=Host(`shop.example`) || Host(`wrong.example`)";
    let create = ["service", "create", "--detach", "--replicas", "0", "--name", "shop", "--label"];
    let _ = docker.run(&[&create[..], &[rule, "busybox:test"]].concat()).ok();
    let id = || docker.run(&["secret", "inspect", "certificates", "--format", "{{.ID}}"]);
    let renew = || {
        let script = format!("{FOLDER}/../../docs/examples/https/renew.py");
        let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("python3");
        command.arg(&script).arg(&secret).env("PATH", path).env("KEPT", dir.path());
        let output = command.env("DOCKER_HOST", docker.host()).output().unwrap();
        Ran::new(script, &output)
    };

    let (before, ran) = (id(), renew());

    assert_eq!(ran.stdout, "certificates: 1 certificates, rotated\n", "{ran}");
    assert!(ran.refusal().contains("no certificate for wrong.example"), "{ran}");
    let after = id();
    assert_ne!(after.ok(), before.ok());
    // A fresh certificate stays.
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    let certificate =
        serde_json::json!({ "certFile": read("fullchain.pem"), "keyFile": read("privkey.pem") });
    let data = serde_json::json!({ "tls": { "certificates": [certificate] } });
    fs::write(&secret, data.to_string()).unwrap();
    assert_eq!(renew().stdout, "");
    assert_eq!(id().ok(), after.ok());
}
