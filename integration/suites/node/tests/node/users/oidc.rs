//! Logins of CI jobs, with an issuer on the node's loopback. OpenSSL signs its tokens.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use node_test::Node;
use serde_json::{Value, json};
use swarm_crypto::ca::UserCertificate;

use super::{Laptop, words};

const ISSUER: &str = "http://127.0.0.1:8443";
const SUBJECT: &str = "repo:acme/shop:ref:refs/heads/main";
/// Arguments of `openssl dgst`.
const BY_ISSUER: &str = "-sign issuer.pem";

pub(super) fn jobs_log_in(node: &Node) {
    let job = Laptop::new(node.netns());
    let dir = job.home.path();
    start_issuer(node, dir);
    let create = format!("user create ci --role admin --oidc-subject {SUBJECT} --oidc-issuer");
    let plain = node.swarm(&words(&format!("{create} http://ci.example")));
    assert!(plain.refusal().contains("must begin with https://"), "{plain}");
    let created = node.swarm(&words(&format!("{create} {ISSUER}")));
    let login = created.ok().rsplit_once("    swarm ").unwrap().1;
    let audience = created.ok().split_once("audience ").unwrap().1.split(',').next().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let claims = json!({ "iss": ISSUER, "sub": SUBJECT, "aud": audience, "exp": now + 300 });
    let with = |claim: &str, value: Value| {
        let mut claims = claims.clone();
        claims[claim] = value;
        sign(dir, "RS256", BY_ISSUER, &claims)
    };
    openssl(dir, "genrsa -out other.pem 2048");

    for (token, why) in [
        (with("sub", json!(format!("{SUBJECT}2"))), "its subject"),
        (with("aud", json!("another-cluster")), "its audience"),
        (with("aud", Value::Null), "aud"),
        (with("iss", json!("http://127.0.0.1:1")), "its issuer"),
        (with("exp", json!(now - 120)), "it has expired"),
        (with("exp", json!(now + 9_000_000)), "more than two days"),
        (with("nbf", json!(now + 120)), "not valid yet"),
        (sign(dir, "RS256", "-sign other.pem", &claims), "its signature is wrong"),
        (sign(dir, "HS256", "-hmac secret", &claims), "its algorithm"),
        (sign(dir, "none", BY_ISSUER, &claims), "not a signed JSON Web Token"),
    ] {
        let ran = job.with_input(login, &token);
        assert!(
            ran.refusal().contains("the OIDC token is refused") && ran.stderr.contains(why),
            "{ran}"
        );
    }
    let token = sign(dir, "RS256", BY_ISSUER, &claims);
    let _ = job.with_input(login, &token).ok();

    let _ = job.swarm("--context prod service ls").ok();
    let replayed = Laptop::new(node.netns()).with_input(login, &token);
    assert!(replayed.refusal().contains("it was used already"), "{replayed}");
    is_short_and_final(&job);
}

fn is_short_and_final(job: &Laptop<'_>) {
    let mut context = job.context();
    let certificate = UserCertificate::from_chain(context["chain"].as_str().unwrap()).unwrap();
    assert!(certificate.not_after.since(certificate.signed_at) <= Duration::from_secs(15 * 60));
    context["renewable"] = true.into();
    fs::write(job.home.path().join(".config/swarm/contexts/prod.json"), context.to_string())
        .unwrap();
    job.is_refused("context export prod", "never renewed");
}

fn openssl(dir: &Path, line: &str) -> Vec<u8> {
    let output = Command::new("openssl").args(words(line)).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn sign(dir: &Path, algorithm: &str, by: &str, claims: &Value) -> String {
    let header = json!({ "alg": algorithm, "kid": "one" });
    let signed = [&header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    fs::write(dir.join("signed"), &signed).unwrap();
    format!(
        "{signed}.{}",
        BASE64.encode(openssl(dir, &format!("dgst -sha256 -binary {by} signed")))
    )
}

/// Serves the discovery document and the key until the test's process ends.
fn start_issuer(node: &Node, dir: &Path) {
    openssl(dir, "genrsa -out issuer.pem 2048");
    let public = openssl(dir, "rsa -in issuer.pem -RSAPublicKey_out -outform DER");
    // The modulus of 256 bytes precedes the 5 bytes of the exponent.
    let modulus = BASE64.encode(&public[public.len() - 261..public.len() - 5]);
    let keys = json!({ "keys": [{ "kty": "RSA", "kid": "one", "n": modulus, "e": "AQAB" }] });
    let discovery = json!({ "issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys") });
    let listener = node.netns().run(|| TcpListener::bind("127.0.0.1:8443")).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let body = match head[0].split(' ').nth(1) {
                Some("/.well-known/openid-configuration") => &discovery,
                Some("/keys") => &keys,
                _ => &Value::Null,
            };
            write!(&stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
}
