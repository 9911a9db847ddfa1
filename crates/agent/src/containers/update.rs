//! Changes the limits and the restart policy of a container.

use swarm_proto::v1::RestartMode;
use swarm_proto::v1::change_container_request::Update;
use swarm_runtime::CgroupSupport;

use super::owner::Owner;
use super::{ContainerError, records, validate};
use crate::executor::config::resources;
use crate::executor::host_options::{cgroup, refusal};

impl Owner {
    pub(super) async fn update(&mut self, update: Update) -> Result<(), ContainerError> {
        let mut record = self.record.clone();
        let request = record.settings.get_or_insert_default();
        if request.auto_remove && update.restart() != RestartMode::Unspecified {
            let why =
                "Restart policy cannot be updated because AutoRemove is enabled for the container";
            return Err(ContainerError::State(why.to_owned()));
        }
        request.restart = update.restart;
        request.most_restarts = update.most_restarts;
        request.spec.get_or_insert_default().resources = update.resources;
        request.options.get_or_insert_default().cgroup = update.cgroup;
        let host = CgroupSupport::read();
        if let Some(why) = validate::discard_unsupported(request, &host).pop() {
            return Err(ContainerError::Invalid(why));
        }
        let request = request.clone();
        let task = records::task(&record)?;
        validate::limits(&task.spec().resources, &request, &host)
            .map_err(ContainerError::Invalid)?;
        let limits = resources(task.spec());
        let cgroup = cgroup(task.spec(), &request);
        let updated =
            self.parts.executor.runtime.update(self.task.id.as_str(), limits, &cgroup).await;
        updated.map_err(|error| refusal("update", error))?;
        self.record = record;
        self.read_record()?;
        self.keep()
    }
}
