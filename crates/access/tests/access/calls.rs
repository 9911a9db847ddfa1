//! Every call has a decision, and the reference shows it.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use swarm_access::{Action, Audit, CALLS, authorize, call};
use swarm_types::Role;

use crate::world::user;

/// Services of the managers' port and of the port for peers. No connection of a user reaches them.
const OF_NODES: [&str; 6] = ["Ca", "Dispatcher", "Managers", "Peers", "Raft", "Relay"];

const HEAD: &str = "# Roles

Every call of a node's gRPC API, and the roles that may make it. `swarm`, the Docker API and the web page
act only through these calls. A test writes this page from `crates/access/src/calls/table.rs`.
[Security](../guides/security.md#roles) has the rules for objects.

- **checked**: only for objects of the caller's stacks. Managers also check each write as a whole.
- **filtered**: the answer lacks other stacks.

In every answer, a viewer gets only [listed fields](permissions.md#what-a-viewer-sees).

| call | viewer | deployer | admin | [audit log](logs.md#audit-log) |
|---|---|---|---|---|
";

#[test]
fn the_table_has_every_call_once() {
    let of_nodes = |call: &&str| call.split('/').next().is_some_and(|it| OF_NODES.contains(&it));
    let all: BTreeSet<&str> =
        swarm_proto::CALLS.iter().copied().filter(|it| !of_nodes(it)).collect();

    assert_eq!(BTreeSet::from_iter(CALLS.iter().map(|call| call.name)), all);
    assert_eq!(CALLS.len(), all.len(), "a call is listed twice");
}

#[test]
fn unknown_calls_are_for_admins() {
    for path in ["/swarm.v1.Containers/New", "/swarm.v2.Control/ListServices", "/", "Tasks/Logs"] {
        assert_eq!(call(path).role, Role::Admin, "{path}");
    }
    assert_eq!(call("/swarm.v1.Tasks/Logs").role, Role::Viewer);
}

#[test]
fn the_reference_has_every_call_for_every_role() {
    let mut expected = HEAD.to_owned();
    for call in CALLS {
        let cell = |role| match authorize(&user(role, &["shop"]), Action::Call(call)) {
            Err(_) => "no",
            Ok(()) if role == Role::Admin => "yes",
            Ok(()) if call.request.is_some() => "checked",
            Ok(()) if call.role == Role::Deployer && call.name.starts_with("Control/") => "checked",
            Ok(()) if call.answer.is_some() => "filtered",
            Ok(()) => "yes",
        };
        let cells = [Role::Viewer, Role::Deployer, Role::Admin].map(cell).join(" | ");
        let audit = if matches!(call.audit, Audit::IfRefused) { "if refused" } else { "yes" };
        writeln!(expected, "| `{}` | {cells} | {audit} |", call.name).unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/roles.md");
    if std::env::var_os("SWARM_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }

    let written = std::fs::read_to_string(&path).unwrap_or_default();

    assert_eq!(written, expected, "run this test with SWARM_WRITE_DOCS=1");
}
