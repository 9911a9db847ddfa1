//! `--secret` and `--config` of services.
//!
//! Users name secrets and configs, but a spec also needs their ids. The flags write references with
//! a placeholder id. [`look_up`] then replaces it.

use swarm_client::{Client, ClientError, Consistency, PayloadApi};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::secret::{ConfigReference, SecretReference};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Config, ConfigId, Secret, SecretId};

use super::container;
use super::grammar::{self, NamedFile};

/// Secrets and configs of a new service.
#[derive(clap::Args, Debug, Default)]
pub(crate) struct PayloadFlags {
    /// Secret to mount: NAME or source=NAME,target=FILE,uid=0,gid=0,mode=0444
    #[arg(long, value_name = "SECRET", value_parser = grammar::file)]
    secret: Vec<NamedFile>,
    /// Config to mount: NAME or source=NAME,target=FILE,uid=0,gid=0,mode=0444
    #[arg(long, value_name = "CONFIG", value_parser = grammar::file)]
    config: Vec<NamedFile>,
}

/// Changes of the secrets and configs of a service.
#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
pub(crate) struct PayloadEdits {
    /// Add a secret: NAME or source=NAME,target=FILE,uid=0,gid=0,mode=0444
    #[arg(long, value_name = "SECRET", value_parser = grammar::file)]
    secret_add: Vec<NamedFile>,
    /// Remove a secret
    #[arg(long, value_name = "SECRET")]
    secret_rm: Vec<String>,
    /// Add a config: NAME or source=NAME,target=FILE,uid=0,gid=0,mode=0444
    #[arg(long, value_name = "CONFIG", value_parser = grammar::file)]
    config_add: Vec<NamedFile>,
    /// Remove a config
    #[arg(long, value_name = "CONFIG")]
    config_rm: Vec<String>,
}

impl PayloadFlags {
    /// Adds the references to a new spec.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        add(container(spec)?, self.secret, self.config);
        Ok(())
    }
}

impl PayloadEdits {
    /// Returns a sentence for each entry that a flag removes but `spec` does not have.
    pub(crate) fn missing(&self, spec: &ServiceSpec) -> Vec<String> {
        let Some(it) = spec.task.container() else { return Vec::new() };
        let secrets =
            self.secret_rm.iter().filter(|name| it.secrets.iter().all(|it| it.name != **name));
        let configs =
            self.config_rm.iter().filter(|name| it.configs.iter().all(|it| it.name != **name));
        let warning = |flag: &str, name: &String| {
            format!("{flag} {name}: the service has none, nothing is removed")
        };
        let secrets = secrets.map(|name| warning("--secret-rm", name));
        secrets.chain(configs.map(|name| warning("--config-rm", name))).collect()
    }

    /// Removes references by name, then adds the new ones.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        if self == Self::default() {
            return Ok(());
        }
        let it = container(spec)?;
        it.secrets.retain(|secret| !self.secret_rm.contains(&secret.name));
        it.configs.retain(|config| !self.config_rm.contains(&config.name));
        add(it, self.secret_add, self.config_add);
        Ok(())
    }
}

fn add(it: &mut ContainerSpec, secrets: Vec<NamedFile>, configs: Vec<NamedFile>) {
    it.secrets.extend(secrets.into_iter().map(|file| SecretReference {
        id: SecretId::MIN,
        name: file.name,
        target: file.target,
    }));
    it.configs.extend(configs.into_iter().map(|file| ConfigReference {
        id: ConfigId::MIN,
        name: file.name,
        target: Some(file.target),
    }));
}

/// Looks up the ids of the secrets and configs that the flags name.
///
/// # Errors
///
/// [`ClientError::NotFound`] if no secret or config has the name.
pub(crate) async fn look_up(spec: &mut ServiceSpec, client: &Client) -> Result<(), ClientError> {
    let swarm_types::spec::task::TaskRuntime::Container(it) = &mut spec.task.runtime else {
        return Ok(());
    };
    if it.secrets.iter().any(|secret| secret.id == SecretId::MIN) {
        let all = Secret::list(client, Consistency::Linearizable).await?.value;
        for reference in it.secrets.iter_mut().filter(|secret| secret.id == SecretId::MIN) {
            let found = all.iter().find(|it| it.spec.annotations.name == reference.name);
            let names = all.iter().map(|it| &it.spec.annotations.name);
            let missing = || ClientError::not_found("secret", &reference.name, names);
            reference.id = found.ok_or_else(missing)?.id;
        }
    }
    if it.configs.iter().any(|config| config.id == ConfigId::MIN) {
        let all = Config::list(client, Consistency::Linearizable).await?.value;
        for reference in it.configs.iter_mut().filter(|config| config.id == ConfigId::MIN) {
            let found = all.iter().find(|it| it.spec.annotations.name == reference.name);
            let names = all.iter().map(|it| &it.spec.annotations.name);
            let missing = || ClientError::not_found("config", &reference.name, names);
            reference.id = found.ok_or_else(missing)?.id;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(text: &str) -> NamedFile {
        grammar::file(text).unwrap()
    }

    #[test]
    fn references_are_removed_by_name_and_added() {
        let mut spec = ServiceSpec::default();
        let flags = PayloadFlags { secret: vec![named("old")], config: vec![named("site")] };
        flags.apply(&mut spec).unwrap();
        let edits = || PayloadEdits {
            secret_add: vec![named("new")],
            secret_rm: vec!["old".to_owned()],
            config_rm: vec!["other".to_owned()],
            ..PayloadEdits::default()
        };

        let missing = edits().missing(&spec);
        edits().apply(&mut spec).unwrap();

        assert_eq!(missing, ["--config-rm other: the service has none, nothing is removed"]);
        let it = spec.task.container().unwrap();
        let secrets: Vec<_> = it.secrets.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(secrets, ["new"]);
        assert_eq!(it.configs[0].target.as_ref().unwrap().name, "site");
    }
}
