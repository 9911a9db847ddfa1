//! `swarm version`
//!
//! Shows the versions of this program and of the node's components. Without a daemon it shows only
//! its own version and then fails, as Docker does.

use serde_json::{Value, json};
use swarm_client::{Client, Versions};
use swarm_template::structure;

use crate::VERSION;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Version {}

pub(crate) async fn run(_: Version, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let server = client.versions().await;
    if !out.object(&object(server.as_ref().ok()))? {
        out.line(format_args!("Client:\n Version:  {VERSION}"))?;
        if let Ok(server) = &server {
            out.line(text(server))?;
        }
    }
    Ok(server.map(drop)?)
}

fn text(server: &Versions) -> String {
    let parts =
        components(server).map(|(name, version)| format!(" {name}:\n  Version:  {version}"));
    format!("\nServer:\n{}", parts.join("\n"))
}

fn components(server: &Versions) -> [(&str, &str); 3] {
    let runc = if server.runc.is_empty() { "unknown" } else { &server.runc };
    [("Engine", &server.daemon), ("containerd", &server.containerd), ("runc", runc)]
}

/// Returns the versions in Docker's format.
fn object(server: Option<&Versions>) -> Value {
    let server = server.map(|server| {
        let part = |(name, version)| structure(json!({ "Name": name, "Version": version }));
        structure(json!({ "Version": server.daemon, "Components": components(server).map(part) }))
    });
    let client = structure(json!({ "Version": VERSION }));
    structure(json!({ "Client": client, "Server": server }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_object;

    #[test]
    fn version_reports_client_and_server() {
        let server =
            Versions { daemon: "1.2.3".into(), containerd: "1.6.20".into(), runc: String::new() };

        let expected = "
Server:
 Engine:
  Version:  1.2.3
 containerd:
  Version:  1.6.20
 runc:
  Version:  unknown";
        assert_eq!(text(&server), expected);
        assert_eq!(object(Some(&server))["Server"]["Components"][1]["Version"], "1.6.20");
        assert_eq!(object(None)["Server"], Value::Null);
    }

    #[test]
    fn version_refuses_unknown_fields() {
        for format in ["{{.Nope}}", "{{.Client.Nope}}"] {
            let refusal = render_object(&object(None), format).unwrap_err();
            assert!(refusal.contains("field Nope"), "{refusal}");
        }
    }
}
