//! The process specification of a command: that of the container with the requested changes.

use containerd_client::services::v1::Container;
use prost_types::Any;
use serde_json::{Value, json};

use super::{ExecConfig, Rights, Terminal, TerminalSize};
use crate::container::user::{self, Identity};
use crate::container::{CAPABILITIES, merge_env};
use crate::{Error, Runtime};

const PROCESS: &str = "types.containerd.io/opencontainers/runtime-spec/1/Process";

impl Runtime {
    /// The specification of a command.
    pub(super) async fn exec_process(
        &self,
        record: Container,
        config: &ExecConfig,
    ) -> Result<Any, Error> {
        let bad = |why: String| Error::BadConfig { field: "exec", why };
        if config.args.is_empty() {
            return Err(bad("has no command".into()));
        }
        let id = record.id.as_str();
        let spec = record.spec.unwrap_or_default();
        let mut spec: Value =
            serde_json::from_slice(&spec.value).map_err(|why| bad(why.to_string()))?;
        let identity = match config.user.as_str() {
            "" => None,
            user => {
                let mounts = self.mounts(id).await?;
                let mounts = mounts.ok_or_else(|| Error::NotFound { id: id.into() })?;
                Some(user::resolve(user, &[], &mounts)?)
            }
        };
        let process = process(spec["process"].take(), config, identity.as_ref());
        let value = serde_json::to_vec(&process).map_err(|why| bad(why.to_string()))?;
        Ok(Any { type_url: PROCESS.into(), value })
    }
}

fn process(mut process: Value, config: &ExecConfig, identity: Option<&Identity>) -> Value {
    process["args"] = json!(config.args);
    process["env"] = json!(env(&process["env"], config));
    process["terminal"] = json!(config.terminal != Terminal::None);
    // Set before the start, so that the first output already has the right width.
    if let Terminal::Of(Some(TerminalSize { rows, columns })) = config.terminal {
        process["consoleSize"] = json!({ "height": rows, "width": columns });
    }
    if !config.dir.is_empty() {
        process["cwd"] = json!(std::path::Path::new("/").join(&config.dir));
    }
    if let Some(identity) = identity {
        let Identity { uid, gid, groups } = identity;
        process["user"] = json!({ "uid": uid, "gid": gid, "additionalGids": groups });
        // As for the first process, only root starts with capabilities.
        let held = match uid {
            0 => process["capabilities"]["bounding"].clone(),
            _ => json!([]),
        };
        process["capabilities"]["effective"] = held.clone();
        process["capabilities"]["permitted"] = held;
    }
    if config.rights == Rights::All {
        let all = json!(capabilities());
        for set in ["bounding", "effective", "permitted"] {
            process["capabilities"][set] = all.clone();
        }
    }
    process
}

fn env(own: &Value, config: &ExecConfig) -> Vec<String> {
    let own = own.as_array().into_iter().flatten().filter_map(Value::as_str).map(String::from);
    // As in Docker, set `TERM` if there is a terminal.
    let kind = (config.terminal != Terminal::None).then(|| "TERM=xterm".to_owned());
    merge_env(kind.into_iter().chain(own).chain(config.env.iter().cloned()))
}

/// Returns all capabilities that the daemon can give. Runc refuses capabilities that it lacks
/// itself.
fn capabilities() -> Vec<String> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let held = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    let held = held.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    let names = CAPABILITIES.iter().enumerate().filter(|(number, _)| held & (1 << number) != 0);
    names.map(|(_, name)| format!("CAP_{name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> Value {
        json!({
            "args": ["server"], "env": ["PATH=/bin", "A=1"], "cwd": "/srv", "noNewPrivileges": true,
            "user": { "uid": 33, "gid": 33 },
            "capabilities": { "bounding": ["CAP_KILL"], "effective": [], "permitted": [] },
        })
    }

    fn config() -> ExecConfig {
        ExecConfig { args: vec!["sh".into()], ..ExecConfig::default() }
    }

    #[test]
    fn exec_inherits_container_process_except_overrides() {
        let made = process(own(), &config(), None);
        let expected = json!({
            "args": ["sh"], "env": ["PATH=/bin", "A=1"], "cwd": "/srv", "noNewPrivileges": true,
            "terminal": false, "user": { "uid": 33, "gid": 33 },
            "capabilities": { "bounding": ["CAP_KILL"], "effective": [], "permitted": [] },
        });
        assert_eq!(made, expected);

        let env = vec!["A=2".into(), "PATH".into()];
        let terminal = Terminal::Of(Some(TerminalSize { rows: 40, columns: 100 }));
        let changed = ExecConfig { dir: "tmp".into(), env, terminal, ..config() };
        let made = process(own(), &changed, Some(&Identity::default()));
        assert_eq!(made["env"], json!(["TERM=xterm", "A=2"]));
        assert_eq!(made["cwd"], "/tmp");
        assert_eq!(made["terminal"], true);
        assert_eq!(made["consoleSize"], json!({ "height": 40, "width": 100 }));
        assert_eq!(made["user"]["uid"], 0);
        assert_eq!(made["capabilities"]["effective"], json!(["CAP_KILL"]));
    }

    #[test]
    fn all_rights_are_all_capabilities() {
        let made = process(own(), &ExecConfig { rights: Rights::All, ..config() }, None);
        for set in ["bounding", "effective", "permitted"] {
            let held = made["capabilities"][set].as_array().unwrap();
            assert_eq!(held.len(), capabilities().len(), "{set}");
            assert!(held.contains(&json!("CAP_CHOWN")), "{set}");
        }
    }
}
