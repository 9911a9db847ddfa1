//! What users check before they deploy a file: the settings of each service.

use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::service::ServiceSpec;

use crate::model::Service;
use crate::{ComposeError, Project, convert};

impl Project {
    /// The spec of each service by its key, to review its settings. The specs lack the image and the
    /// objects of the cluster, so that no file of a secret is read.
    #[must_use]
    pub fn service_settings(&self) -> Vec<(&str, Result<ServiceSpec, ComposeError>)> {
        let spec = |key: &str, service: &Service| {
            let mut service = Service { image: "image".to_owned(), ..service.clone() };
            if matches!(service.network_mode.as_str(), "host" | "none") {
                // `swarm up` drops the ports and keeps the mode.
                service.ports.clear();
            }
            convert::settings(key, &service, &self.config).map_err(|fault| self.fault(fault))
        };
        self.config.services.iter().map(|(key, it)| (key.as_str(), spec(key, it))).collect()
    }

    /// A line for each setting that takes effect here, although `docker stack deploy` ignores it.
    #[must_use]
    pub fn applied_unlike_docker(&self) -> Vec<String> {
        let services = self.config.services.iter();
        let services = services.filter(|(key, _)| !self.disabled.contains(*key));
        let lines = |(key, service): (&String, &Service)| {
            Vec::from_iter(convert::applied_unlike_docker(service).map(|setting| {
                Notice::about(key, |key| {
                    format!("{key}: {setting} takes effect; `docker stack deploy` ignores it")
                })
            }))
        };
        Notices::from_iter(services.flat_map(lines)).lines()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn settings_that_only_swarm_applies_are_named() {
        let text = "
services:
  plain: {image: a, ipc: private, cap_add: [NET_ADMIN]}
  agent: {image: a, privileged: true, devices: [/dev/kvm], pid: host, network_mode: host}
";
        let lines = crate::tests::read(text).unwrap().applied_unlike_docker();

        let settings = lines.iter().filter_map(|line| Some(line.split_once(" takes")?.0));
        let expected = ["agent: devices", "agent: network_mode", "agent: pid", "agent: privileged"];
        assert_eq!(settings.collect::<Vec<_>>(), expected);
    }
}
