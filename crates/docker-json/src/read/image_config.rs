//! The defaults of an image that is made of a container, and the instructions that change them.

use serde_json::{Map, Value};
use swarm_template::VisibleJson;

use super::ReadError;
use crate::schema::{Config, Empty, Words, decode, encode};

/// The part `config` of an image's document, in JSON. It is the configuration of its container, changed
/// by the fields of `given`, and then by the instructions of a Dockerfile in `changes`.
pub fn image_config<'a>(
    mut config: Config,
    given: &Value,
    changes: impl Iterator<Item = &'a str>,
) -> Result<Vec<u8>, ReadError> {
    merge(&mut config, decode(given)?);
    let mut has_command = false;
    for change in changes.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty()) {
        let (word, rest) = change.split_once(char::is_whitespace).unwrap_or((change, ""));
        let word = word.to_ascii_uppercase();
        if word == "ENTRYPOINT" && !has_command {
            config.cmd = None;
        }
        has_command |= word == "CMD";
        apply(&mut config, &word, rest.trim()).ok_or_else(|| ReadError::Invalid {
            field: "changes".to_owned(),
            expected: format!(
                "CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK NONE, LABEL, STOPSIGNAL, USER, VOLUME or WORKDIR, \
                 not {change:?}"
            ),
        })?;
    }
    let mut stored = encode(&config);
    if let Some(fields) = stored.as_object_mut() {
        let empty = [Value::Null, false.into(), "".into(), Map::new().into()];
        fields.retain(|_, value| !empty.contains(value));
    }
    Ok(VisibleJson(&stored).to_string().into_bytes())
}

/// Sets and maps are joined. Another field that is given replaces that of the container.
fn merge(config: &mut Config, given: Config) {
    fn replace<T: Default + PartialEq>(field: &mut T, given: T) {
        if given != T::default() {
            *field = given;
        }
    }
    replace(&mut config.cmd, given.cmd);
    replace(&mut config.entrypoint, given.entrypoint);
    replace(&mut config.healthcheck, given.healthcheck);
    replace(&mut config.stop_signal, given.stop_signal);
    replace(&mut config.user, given.user);
    replace(&mut config.working_dir, given.working_dir);
    config.exposed_ports.extend(given.exposed_ports);
    config.labels.extend(given.labels);
    config.volumes.extend(given.volumes);
    for variable in given.env {
        set_variable(&mut config.env, variable);
    }
}

fn set_variable(env: &mut Vec<String>, variable: String) {
    env.retain(|other| other.split('=').next() != variable.split('=').next());
    env.push(variable);
}

/// `None` for an instruction that cannot be read.
fn apply(config: &mut Config, word: &str, rest: &str) -> Option<()> {
    if rest.is_empty() {
        return None;
    }
    match word {
        "CMD" => config.cmd = Some(command(rest)),
        "ENTRYPOINT" => config.entrypoint = Some(command(rest)),
        "ENV" => {
            for (key, value) in pairs(rest)? {
                set_variable(&mut config.env, format!("{key}={value}"));
            }
        }
        "LABEL" => config.labels.extend(pairs(rest)?),
        "EXPOSE" => {
            for port in rest.split_whitespace() {
                let port = if port.contains('/') { port.to_owned() } else { format!("{port}/tcp") };
                config.exposed_ports.insert(port, Empty {});
            }
        }
        "VOLUME" => {
            let words = |_| rest.split_whitespace().map(str::to_owned).collect();
            let paths = serde_json::from_str::<Vec<String>>(rest).unwrap_or_else(words);
            config.volumes.extend(paths.into_iter().map(|path| (path, Empty {})));
        }
        "HEALTHCHECK" if rest.eq_ignore_ascii_case("none") => {
            config.healthcheck = serde_json::from_str(r#"{"Test":["NONE"]}"#).ok()?;
        }
        "STOPSIGNAL" => rest.clone_into(&mut config.stop_signal),
        "USER" => rest.clone_into(&mut config.user),
        "WORKDIR" if rest.starts_with('/') => rest.clone_into(&mut config.working_dir),
        "WORKDIR" => {
            config.working_dir = format!("{}/{rest}", config.working_dir.trim_end_matches('/'))
        }
        _ => return None,
    }
    Some(())
}

/// A list in JSON, or a line for the shell.
fn command(text: &str) -> Words {
    let shell = |_| ["/bin/sh", "-c", text].map(str::to_owned).to_vec();
    Words::Many(serde_json::from_str(text).unwrap_or_else(shell))
}

/// `KEY=VALUE...`, or `KEY VALUE`.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    if let Some((key, value)) =
        text.split_once(char::is_whitespace).filter(|it| !it.0.contains('='))
    {
        return Some(vec![(key.to_owned(), value.trim().to_owned())]);
    }
    let pair =
        |word: String| word.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
    shlex::split(text)?.into_iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed(changes: &[&str]) -> Result<Value, ReadError> {
        let container = json!({
            "Hostname": "x", "Cmd": ["sh"], "Env": ["PATH=/bin", "A=1"], "WorkingDir": "/srv", "Volumes": null,
        });
        let stored = image_config(decode(&container)?, &Value::Null, changes.iter().copied())?;
        Ok(serde_json::from_slice(&stored).unwrap())
    }

    #[test]
    fn an_image_gets_the_configuration_of_its_container_and_the_changes() {
        let config = changed(&[
            "ENTRYPOINT [\"/run\"]",
            "cmd serve --all",
            "ENV A=2 B=\"two words\"",
            "LABEL note some text",
            "EXPOSE 80 53/udp",
            "VOLUME [\"/data\"]",
            "WORKDIR www",
        ]);

        assert_eq!(
            config.unwrap(),
            json!({
                "Hostname": "x",
                "Entrypoint": ["/run"],
                "Cmd": ["/bin/sh", "-c", "serve --all"],
                "Env": ["PATH=/bin", "A=2", "B=two words"],
                "Labels": { "note": "some text" },
                "ExposedPorts": { "80/tcp": {}, "53/udp": {} },
                "Volumes": { "/data": {} },
                "WorkingDir": "/srv/www",
            })
        );
        assert_eq!(changed(&["ENTRYPOINT /run"]).unwrap()["Cmd"], Value::Null);
        for refused in ["RUN make", "CMD", "ENV"] {
            assert!(changed(&[refused]).unwrap_err().to_string().contains(refused), "{refused}");
        }
        let labels = json!({ "Labels": ["a"] });
        assert!(image_config(Config::default(), &labels, ["LABEL a=b"].into_iter()).is_err());
    }
}
