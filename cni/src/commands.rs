//! The commands of CNI, carried out by the daemon of the node.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use swarm_client::{Client, ClientError, LocalState, NewAttachment};

use crate::answer::{self, Code, Failure};
use crate::call::{Call, Command, Config, Container};

/// Directory beside the daemon's socket with a file for each attached container.
const RECORDS: &str = "attachments";

/// Carries out a call. Returns the text for the runtime.
pub(crate) async fn run(call: Call) -> Result<String, Failure> {
    let Call { command, config } = call;
    let client = Client::unix(&config.socket);
    match command {
        Command::Add { container, netns, names, address } => {
            let aliases = [&names, &config.aliases, &config.runtime_config.aliases];
            let wanted = NewAttachment {
                container: container.id,
                interface: container.interface,
                network: config.network().to_owned(),
                aliases: aliases.into_iter().flatten().cloned().collect(),
                address: config.address().or(address).unwrap_or_default(),
                ports: config.ports()?,
                netns: netns.clone(),
            };
            let attachment = client.attach_container(&wanted).await?;
            Ok(answer::added(&config.cni_version, &attachment, &netns, config.prev_result))
        }
        Command::Del(container) => del(&client, &config, &container).await,
        Command::Check(container) => check(&client, &config, &container).await,
        Command::Gc => gc(&client, &config).await,
        Command::Status => status(&client).await,
        Command::Version => Ok(answer::versions(&config.cni_version)),
    }
}

/// Detaches a container. Without a daemon, only its record is removed: the next daemon removes the
/// links, and the managers learn of it then.
async fn del(client: &Client, config: &Config, container: &Container) -> Result<String, Failure> {
    match client.detach_container(&container.id, &container.interface).await {
        Ok(()) => Ok(String::new()),
        Err(ClientError::Unreachable { .. }) => {
            let dir = config.socket.parent().unwrap_or(Path::new("/")).join(RECORDS);
            let name = format!("{}:{}", container.id, container.interface);
            if name.contains('/') {
                return Err(Failure::new(Code::Environment, format!("{name} has a slash")));
            }
            match fs::remove_file(dir.join(name)) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::new(
                    Code::Io,
                    format!("remove the record of the container: {error}"),
                )),
                _ => Ok(String::new()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

/// Fails when the container is not attached as the runtime knows it.
async fn check(client: &Client, config: &Config, container: &Container) -> Result<String, Failure> {
    let attachments = client.attachments().await?;
    let found = attachments
        .iter()
        .find(|it| it.container == container.id && it.interface == container.interface);
    let Some(found) = found else {
        let text = format!("container {} is not attached: start it again", container.id);
        return Err(Failure::new(Code::Unknown, text));
    };
    let address = found.links.first().map(|link| link.address.as_str());
    match (address, &config.prev_result) {
        (None, _) => Err(Failure::new(Code::Later, "the container is being connected")),
        (Some(address), Some(result)) if !answer::has_address(result, address) => {
            let text =
                format!("the container has the address {address}, the runtime knows another one");
            Err(Failure::new(Code::Differs, text))
        }
        _ => Ok(String::new()),
    }
}

/// Detaches the containers of this network that the runtime does not know any more.
async fn gc(client: &Client, config: &Config) -> Result<String, Failure> {
    let network = config.network();
    let valid = config.valid.as_ref().ok_or_else(|| {
        Failure::new(Code::Config, "the configuration lacks cni.dev/valid-attachments")
    })?;
    for found in client.attachments().await? {
        let own = Container { id: found.container, interface: found.interface };
        let is_ours = found.network == network || found.network_id == network;
        if is_ours && !valid.contains(&own) {
            client.detach_container(&own.id, &own.interface).await?;
        }
    }
    Ok(String::new())
}

/// Fails while no container can be attached.
async fn status(client: &Client) -> Result<String, Failure> {
    let unavailable = |why: String| Failure::new(Code::Unavailable, why);
    let info = client.info().await.map_err(|error| unavailable(error.to_string()))?;
    match info.state {
        LocalState::Active => Ok(String::new()),
        _ if !info.error.is_empty() => Err(unavailable(info.error)),
        _ => Err(unavailable(
            "this node is not in a cluster: use `swarm init` or `swarm join`".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn call(dir: &Path, command: &str) -> Result<String, Failure> {
        let env = |name: &str| match name {
            "CNI_COMMAND" => Some(command.to_owned()),
            "CNI_CONTAINERID" => Some("mine".to_owned()),
            "CNI_IFNAME" => Some("eth0".to_owned()),
            "CNI_NETNS" => Some("/proc/self/ns/net".to_owned()),
            _ => None,
        };
        let socket = dir.join("swarm.sock").display().to_string();
        let config = serde_json::json!({ "cniVersion": "1.1.0", "name": "back", "socket": socket });
        run(Call::read(env, config.to_string().as_bytes())?).await
    }

    #[tokio::test]
    async fn without_a_daemon_a_container_can_still_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(RECORDS)).unwrap();
        let record = dir.path().join(RECORDS).join("mine:eth0");
        fs::write(&record, "").unwrap();

        let codes = [("ADD", Code::Later), ("CHECK", Code::Later), ("STATUS", Code::Unavailable)];
        for (command, code) in codes {
            let failure = call(dir.path(), command).await.unwrap_err();
            assert_eq!(failure.code(), code, "{command}: {failure:?}");
        }
        for _ in 0..2 {
            assert_eq!(call(dir.path(), "DEL").await.unwrap(), "");
            assert!(!record.exists());
        }
        assert!(call(dir.path(), "VERSION").await.unwrap().contains("1.0.0"));
    }
}
