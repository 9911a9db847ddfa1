//! Advice about contexts and users.

use crate::{HOST, Rig};

#[test]
#[ignore = "needs root"]
fn advice_about_contexts_and_users_ends_the_problem() {
    Rig::play(
        0,
        &[
            ("first context", first_context),
            ("unknown context", unknown_context),
            ("damaged export", damaged_export),
            ("damaged context", damaged_context),
            ("used token and replaced key", used_token_and_replaced_key),
            ("removed user", removed_user),
            ("missing right", missing_right),
        ],
    );
}

/// What follows `context` in the command that creates one.
fn create(rig: &Rig, name: &str, token: &str) -> String {
    format!("create {name} --token {token} {}", rig.0.address("m1"))
}

/// Creates a user, and a current context of the same name. Returns the used token.
#[track_caller]
pub(crate) fn log_in(rig: &Rig, name: &str, role: &str) -> String {
    let token = rig.on("m1", &format!("user create -q {name} --role {role}")).ok().to_owned();
    let _ = rig.on(HOST, &format!("context {}", create(rig, name, &token))).ok();
    let _ = rig.on(HOST, &format!("context use {name}")).ok();
    token
}

fn first_context(rig: &Rig) {
    let refused = rig.on(HOST, &format!("context create ann {}", rig.0.address("m1")));
    let token =
        rig.run_advised("m1", &refused, "user create", &[("create", "create -q ann --role admin")]);
    let create = create(rig, "ann", token.ok());

    let refused = rig.on(HOST, &format!("--host tcp://{}:2377 node ls", rig.0.address("m1")));
    let created = rig.run_advised(HOST, &refused, "context create", &[("create", create.as_str())]);

    assert!(
        rig.run_advised(HOST, &created, "--context", &[("COMMAND", "node ls")]).ok().contains("m1")
    );
    let _ = rig.run_advised(HOST, &created, "context use", &[]).ok();
    assert!(rig.on(HOST, "node ls").ok().contains("m1"));
}

fn unknown_context(rig: &Rig) {
    log_in(rig, "bob", "admin");
    log_in(rig, "gone", "admin");
    let _ = rig.on(HOST, "context rm gone").ok();
    let refused = rig.on(HOST, "node ls");

    assert!(rig.run_advised(HOST, &refused, "context ls", &[]).ok().contains("bob"));
    let _ = rig.run_advised(HOST, &refused, "context use", &[("use", "use bob")]).ok();

    let _ = rig.on(HOST, "node ls").ok();
}

fn damaged_export(rig: &Rig) {
    log_in(rig, "cat", "admin");
    let exported = rig.on(HOST, "context export cat");
    let refused = rig.on(HOST, &format!("--context {} node ls", &exported.ok()[..100]));

    let exported = rig.run_advised(HOST, &refused, "context export", &[("export", "export cat")]);

    let _ = rig.on(HOST, &format!("--context {} node ls", exported.ok())).ok();
}

fn damaged_context(rig: &Rig) {
    log_in(rig, "dan", "admin");
    rig.write("config/contexts/dan.json", "{");

    rig.follow(HOST, "node ls", "context rm dan", &[]);

    assert!(!rig.on(HOST, "context ls").ok().contains("dan"));
}

fn used_token_and_replaced_key(rig: &Rig) {
    let used = log_in(rig, "eve", "admin");
    let refused = rig.on(HOST, &format!("context {}", create(rig, "again", &used)));
    let token = rig.run_advised("m1", &refused, "--rotate", &[("NAME", "-q eve")]);
    let create = create(rig, "eve", token.ok());

    let replaced = rig.on(HOST, "node ls");
    let create =
        || rig.run_advised(HOST, &replaced, "context create", &[("create", create.as_str())]);
    let _ = rig.run_advised(HOST, &create(), "context rm eve", &[]).ok();
    let _ = create().ok();

    let _ = rig.on(HOST, "node ls").ok();
}

fn removed_user(rig: &Rig) {
    log_in(rig, "fay", "admin");
    rig.run("user rm fay");

    let values = [("create", "create -q fay --role admin")];
    let token = rig.run_advised("m1", &rig.on(HOST, "node ls"), "user create", &values);

    let _ = rig.on(HOST, &format!("context {}", create(rig, "back", token.ok()))).ok();
    let _ = rig.on(HOST, "--context back node ls").ok();
}

fn missing_right(rig: &Rig) {
    log_in(rig, "gus", "deployer --stack shop");
    let text = "services: {web: {image: 'busybox:test', ports: ['80:80'], deploy: {replicas: 0}}}";
    let deploy = format!("stack deploy --detach -c {} shop", rig.write("shop.yaml", text));

    let _ = rig.run_advised("m1", &rig.on(HOST, &deploy), "user update gus", &[]).ok();

    let _ = rig.on(HOST, &deploy).ok();
}
