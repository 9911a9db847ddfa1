//! Users in tables and in the history.

use serde_json::{Value, json};
use swarm_types::text::human_duration;
use swarm_types::{Stacks, Timestamp, User};

use crate::output::{List, ListKind, Row};

const USERS: ListKind = ListKind {
    table: "{{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.Networks}}\t{{.Ports}}\t{{.Hostnames}}\t{{.Build}}\t{{.Expires}}\t{{.Login}}",
    headers: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Stacks", "STACKS"),
        ("Networks", "NETWORKS"),
        ("Ports", "PORTS"),
        ("Hostnames", "HOSTNAMES"),
        ("Build", "BUILD"),
        ("Expires", "EXPIRES"),
        ("Login", "LOGIN"),
    ],
    raw: &[("id", "{{.ID}}"), ("name", "{{.Name}}"), ("role", "{{.Role}}")],
    quiet: "{{.ID}}",
    config_key: "usersFormat",
};

/// The table of `swarm user ls`.
pub(crate) fn list(users: &[User], now: Timestamp) -> List {
    let row = |user: &User| {
        Row::new([
            ("ID", user.id.to_string()),
            ("Name", user.name().to_owned()),
            ("Role", user.rights.role.as_str().to_owned()),
            ("Stacks", stacks(user)),
            ("Networks", joined(&user.rights.networks)),
            ("Ports", joined(&user.rights.ports)),
            ("Hostnames", joined(&user.rights.hostnames)),
            ("Build", if user.rights.may_build { "yes" } else { "" }.to_owned()),
            ("Expires", expiry(user.expires_at, now)),
            ("Login", login(user, now)),
        ])
    };
    List::new(&USERS, users.iter().map(row).collect())
}

/// The settings that the history shows as JSON.
pub(crate) fn settings(user: &User) -> Value {
    let time = |at: Timestamp| {
        jiff::Timestamp::from_second(at.0 / 1_000_000_000).map(|it| it.to_string()).ok()
    };
    json!({
        "Role": user.rights.role.as_str(),
        "Stacks": stacks(user),
        "Networks": joined(&user.rights.networks),
        "Ports": joined(&user.rights.ports),
        "Hostnames": joined(&user.rights.hostnames),
        "Build": user.rights.may_build.then_some(true),
        "Expires": user.expires_at.and_then(time),
    })
}

/// `in 3 months`, `expired` or `never`.
pub(crate) fn expiry(at: Option<Timestamp>, now: Timestamp) -> String {
    match at {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", human_duration(at.since(now)).to_lowercase()),
    }
}

fn stacks(user: &User) -> String {
    match &user.rights.stacks {
        Stacks::All => "*".to_owned(),
        Stacks::Only(names) => joined(names),
    }
}

fn login(user: &User, now: Timestamp) -> String {
    match (&user.oidc, &user.token) {
        (Some(oidc), _) => format!("OIDC {} at {}", oidc.subject, oidc.issuer),
        (None, Some(token)) if token.expires_at <= now => "token expired".to_owned(),
        (None, Some(_)) => "token not used yet".to_owned(),
        (None, None) => "key".to_owned(),
    }
}

fn joined<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    all.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(",")
}
