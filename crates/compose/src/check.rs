//! Applies the managers' rules for specs on the client, where the line of a bad value is known.

use swarm_types::validate::{Spec, Violation};
use swarm_types::{IdSource, validate};

use crate::error::Path;
use crate::{ComposeError, Project, Stack, tree};

/// Parts of the names of fields, each with the keys that set the field. The first row that fits counts.
const KEYS: [(&str, &str); 37] = [
    ("ContainerSpec.Image", "image"),
    ("ContainerSpec.Labels", "labels"),
    ("Command", "command entrypoint"),
    ("Env", "environment env_file"),
    ("StopSignal", "stop_signal"),
    ("StopGracePeriod", "stop_grace_period"),
    ("Healthcheck.Test", "healthcheck.test"),
    ("Healthcheck", "healthcheck"),
    ("Hosts", "extra_hosts"),
    ("Nameservers", "dns"),
    ("DNSConfig", "dns_search dns_opt"),
    ("Sysctls", "sysctls"),
    ("Capability", "cap_add cap_drop"),
    ("Ulimits", "ulimits"),
    ("OomScoreAdj", "oom_score_adj"),
    ("Devices", "devices"),
    ("ShmSize", "shm_size"),
    ("Mounts", "volumes tmpfs"),
    ("Secrets", "secrets"),
    ("Configs", "configs"),
    ("Labels", "deploy.labels labels"),
    ("UpdateConfig", "deploy.update_config"),
    ("RollbackConfig", "deploy.rollback_config"),
    ("DependsOn", "depends_on"),
    ("EndpointSpec", "ports"),
    ("Limits.NanoCPUs", "deploy.resources.limits.cpus cpus cpu_quota"),
    ("Limits.MemoryBytes", "deploy.resources.limits.memory mem_limit"),
    ("SwapBytes", "memswap_limit"),
    ("Resources", "deploy.resources mem_reservation pids_limit"),
    ("RestartPolicy", "deploy.restart_policy restart"),
    ("Placement", "deploy.placement"),
    ("LogDriver", "logging"),
    ("Networks", "networks network_mode"),
    ("Mode", "deploy.mode"),
    ("IPAM", "ipam"),
    ("Data", "file content environment"),
    ("Name", "name"),
];

impl Project {
    /// Checks a stack of this project by the rules that need no cluster.
    ///
    /// # Errors
    ///
    /// The first rule that an object breaks, with the place of its key.
    pub fn check(&self, stack: &Stack) -> Result<(), ComposeError> {
        let specs = stack.clone().into_spec(&mut IdSource::seeded(0));
        let project = specs.name;
        for service in specs.services {
            let name = service.spec.annotations.name.clone();
            self.check_spec("services", &project, &name, service.spec)?;
        }
        for network in specs.networks.into_iter().filter(|it| !it.is_external) {
            let name = network.spec.annotations.name.clone();
            self.check_spec("networks", &project, &name, network.spec)?;
        }
        for secret in specs.secrets {
            let name = secret.annotations.name.clone();
            self.check_spec("secrets", &project, &name, secret)?;
        }
        for config in specs.configs {
            let name = config.annotations.name.clone();
            self.check_spec("configs", &project, &name, config)?;
        }
        Ok(())
    }

    fn check_spec(
        &self,
        section: &str,
        project: &str,
        name: &str,
        spec: impl Spec,
    ) -> Result<(), ComposeError> {
        let Err(invalid) = validate(spec, &mut IdSource::seeded(0)) else { return Ok(()) };
        let Some(violation) = invalid.violations.first() else { return Ok(()) };
        let unprefixed = name.strip_prefix(project).and_then(|it| it.strip_prefix('_'));
        let key = self.key_with_name(section, name).or(unprefixed).unwrap_or(name);
        let place = self.place(&Path::of(&[section, key]), violation);
        Err(self.fault(place.fault(violation.message.clone())))
    }

    /// The key of the object whose `name` is this one.
    fn key_with_name(&self, section: &str, name: &str) -> Option<&str> {
        let config = &self.config;
        let key = match section {
            "networks" => config.networks.iter().find(|(_, it)| it.name == name)?.0,
            "secrets" => config.secrets.iter().find(|(_, it)| it.name == name)?.0,
            "configs" => config.configs.iter().find(|(_, it)| it.name == name)?.0,
            _ => return None,
        };
        Some(key)
    }

    /// The key below `object` that sets the field; `object` itself if no file has such a key.
    fn place(&self, object: &Path, violation: &Violation) -> Path {
        let row = KEYS.iter().find(|(field, _)| violation.field.contains(field));
        let keys = row.into_iter().flat_map(|(_, keys)| keys.split(' '));
        let mut paths =
            keys.map(|key| key.split('.').fold(object.clone(), |at, key| at.child(key)));
        let is_written =
            |path: &Path| self.sources.iter().any(|it| tree::locate(&it.text, path).is_some());
        paths.find(is_written).unwrap_or_else(|| object.clone())
    }
}

#[cfg(test)]
mod tests {
    use crate::Dialect;
    use crate::tests::{client, read_as};

    #[test]
    fn value_that_managers_would_refuse_gets_file_line_and_key() {
        for (line, expected) in [
            ("    user: fine", ""),
            (
                "    cap_drop: [NOTHING]",
                "compose.yaml:4:5: services.a.cap_drop: unknown capability",
            ),
            ("    dns: example.org", "compose.yaml:4:5: services.a.dns: a name server must"),
            ("    mem_limit: 1k", "compose.yaml:4:5: services.a.mem_limit: invalid memory value"),
            ("    tmpfs: [/x, /x]", "compose.yaml:4:5: services.a.tmpfs: duplicate mount point"),
            (
                "configs: {c: {name: x, content: ''}}",
                "compose.yaml:4:24: configs.c.content: config",
            ),
        ] {
            let text = format!("services:\n  a:\n    image: a\n{line}");
            let project = read_as(&text, Dialect::Compose).unwrap();

            let checked = project.check(&project.stack("s", &client()).unwrap());

            let refusal = checked.err().map(|it| it.to_string()).unwrap_or_default();
            let is_expected = refusal.starts_with(expected);
            assert!(is_expected && refusal.is_empty() == expected.is_empty(), "{line}: {refusal}");
        }
    }
}
