//! Deploys a file without the parts that this version does not support.

use swarm_types::defaults::NETWORK_DRIVER;
use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::Driver;
use swarm_types::unsupported::{is_endpoint_setting, leave_out};

use super::{Object, Stack};

impl Stack {
    /// Takes out what managers would refuse, and adds a warning for each part.
    pub(crate) fn leave_out_unsupported(&mut self) {
        let mut warnings = Notices::default();
        for network in &mut self.networks {
            let Object::Own(spec) = network else { continue };
            let driver = &spec.driver.name;
            if !matches!(driver.as_str(), "" | NETWORK_DRIVER) && !spec.is_macvlan() {
                warnings.push(Notice::about(&spec.annotations.name, |name| format!(
                    "network {name}: the driver {driver} is left out: it becomes an overlay network"
                )));
                spec.driver = Driver::default();
                // These addresses are those of the other driver.
                spec.ipam = None;
            }
        }
        for service in &mut self.services {
            let name = service.spec.annotations.name.clone();
            for part in leave_out(&mut service.spec) {
                warnings.push(Notice::about(&name, |name| {
                    format!("service {name}: {part}; it is left out")
                }));
            }
            let options = service.networks.iter_mut().map(|network| &mut network.driver_options);
            for options in options.filter(|it| it.keys().any(|key| is_endpoint_setting(key))) {
                warnings.push(Notice::about(&name, |name| format!(
                    "service {name}: the driver_opts com.docker.network.* of a network are left out"
                )));
                options.retain(|key, _| !is_endpoint_setting(key));
            }
        }
        self.warnings.extend(warnings.lines());
    }
}
