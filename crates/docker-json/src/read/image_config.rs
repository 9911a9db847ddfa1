//! The defaults of an image that is made of a container, and the instructions that change them.

use serde_json::{Map, Value, json};

use super::ReadError;

/// What an image keeps of a container's configuration.
const KEPT: [&str; 10] = [
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Labels",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
];

/// The configuration of an image from that of its container, as `docker inspect` shows it. The fields of
/// `given` replace it, and then the instructions of a Dockerfile in `changes`.
pub fn image_config<'a>(
    container: &Value,
    given: &Value,
    changes: impl Iterator<Item = &'a str>,
) -> Result<Value, ReadError> {
    let mut config = Map::new();
    for source in [container, given] {
        for key in KEPT {
            let value = &source[key];
            let is_object = matches!(key, "ExposedPorts" | "Healthcheck" | "Labels" | "Volumes");
            if !value.is_null() && value.is_object() != is_object {
                let expected = if is_object { "an object" } else { "a text or a list" };
                return Err(ReadError::Invalid {
                    field: key.to_owned(),
                    expected: expected.to_owned(),
                });
            }
            let is_empty = value.is_null()
                || value == ""
                || value.as_array().is_some_and(Vec::is_empty)
                || value.as_object().is_some_and(Map::is_empty);
            if !is_empty {
                config.insert(key.to_owned(), value.clone());
            }
        }
    }
    let mut config = Value::Object(config);
    let mut has_command = false;
    for change in changes.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty()) {
        let (word, rest) = change.split_once(char::is_whitespace).unwrap_or((change, ""));
        let word = word.to_ascii_uppercase();
        if word == "ENTRYPOINT" && !has_command {
            config["Cmd"] = Value::Null;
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
    Ok(config)
}

/// `None` for an instruction that cannot be read.
fn apply(config: &mut Value, word: &str, rest: &str) -> Option<()> {
    if rest.is_empty() {
        return None;
    }
    match word {
        "CMD" => config["Cmd"] = command(rest),
        "ENTRYPOINT" => config["Entrypoint"] = command(rest),
        "ENV" => {
            let mut all = config["Env"].as_array().cloned().unwrap_or_default();
            for (key, value) in pairs(rest)? {
                let begin = format!("{key}=");
                all.retain(|it| !it.as_str().is_some_and(|it| it.starts_with(&begin)));
                all.push((begin + &value).into());
            }
            config["Env"] = all.into();
        }
        "LABEL" => {
            for (key, value) in pairs(rest)? {
                config["Labels"][key] = value.into();
            }
        }
        "EXPOSE" => {
            for port in rest.split_whitespace() {
                let port = if port.contains('/') { port.to_owned() } else { format!("{port}/tcp") };
                config["ExposedPorts"][port] = json!({});
            }
        }
        "VOLUME" => {
            let list = serde_json::from_str(rest).ok();
            let list = list
                .unwrap_or_else(|| rest.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
            for path in list {
                config["Volumes"][path] = json!({});
            }
        }
        "HEALTHCHECK" if rest.eq_ignore_ascii_case("none") => {
            config["Healthcheck"] = json!({ "Test": ["NONE"] });
        }
        "STOPSIGNAL" => config["StopSignal"] = rest.into(),
        "USER" => config["User"] = rest.into(),
        "WORKDIR" if rest.starts_with('/') => config["WorkingDir"] = rest.into(),
        "WORKDIR" => {
            let dir = config["WorkingDir"].as_str().unwrap_or_default().trim_end_matches('/');
            config["WorkingDir"] = format!("{dir}/{rest}").into();
        }
        _ => return None,
    }
    Some(())
}

/// A list in JSON, or a line for the shell.
fn command(text: &str) -> Value {
    let list: Result<Vec<String>, _> = serde_json::from_str(text);
    list.map_or_else(|_| json!(["/bin/sh", "-c", text]), |list| json!(list))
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
    use super::*;

    fn changed(changes: &[&str]) -> Result<Value, ReadError> {
        let container = json!({
            "Hostname": "x", "Cmd": ["sh"], "Env": ["PATH=/bin", "A=1"], "WorkingDir": "/srv", "Volumes": null,
        });
        image_config(&container, &Value::Null, changes.iter().copied())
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
        assert!(image_config(&Value::Null, &labels, ["LABEL a=b"].into_iter()).is_err());
    }
}
