//! Entries and records.

use swarm_types::*;

use super::{Choices, Draw, cases, fields};

impl Draw for Entry {
    fn draw(from: &mut Choices) -> Self {
        Self {
            level: LEVEL,
            at: from.draw(),
            clock_ahead: from.draw(),
            check: from.draw(),
            groups: from.draw(),
        }
    }
}

impl Draw for SnapshotHeader {
    fn draw(from: &mut Choices) -> Self {
        let hash = Some(from.draw());
        Self { applied: from.draw(), at: from.draw(), clock_ahead: from.draw(), hash }
    }
}

impl Draw for RememberedRequest {
    fn draw(from: &mut Choices) -> Self {
        let outcome = if from.draw() { Ok(from.draw()) } else { Err(from.draw()) };
        Self { request: from.draw(), at: from.draw(), outcome }
    }
}

fields! {
    HashCheck { index, hash }
    Group { request, expect, changes }
    Expect { object, what }
    OpenSession { node, session, manager, boot_id, description, addr }
    CreateTask {
        id, template, slot, node, desired, replaces, start_after, job_iteration, earlier_attempts,
        earlier_starts, is_move
    }
    AssignTask { task, node, primary, outlives_primary, generic, volumes, message }
    ObserveTask { task, node, session, status }
    AbortReason { status_code, refusal_code, message }
    Origin { caller, command, run, is_deployer }
    PastChange { index, at, origin, object, before, merged }
}

cases! {
    Expected [
        |_| Expected::Absent,
        |_| Expected::Idle,
        |_| Expected::WithinQuota,
        |from| Expected::Version(from.draw()),
        |from| Expected::SpecVersion(from.draw()),
        |from| Expected::Decided(from.draw()),
        |from| Expected::NoNewWriter(from.draw()),
    ]
    ObjectId [
        |from| ObjectId::Cluster(from.draw()),
        |from| ObjectId::Node(from.draw()),
        |from| ObjectId::Service(from.draw()),
        |from| ObjectId::Task(from.draw()),
        |from| ObjectId::Network(from.draw()),
        |from| ObjectId::Secret(from.draw()),
        |from| ObjectId::Config(from.draw()),
        |from| ObjectId::Volume(from.draw()),
        |from| ObjectId::Deployment(from.draw()),
        |from| ObjectId::User(from.draw()),
        |from| ObjectId::Certificate(from.draw()),
    ]
    NewTemplate [
        |from| NewTemplate::Service { service: from.draw(), spec_version: from.draw() },
        |from| NewTemplate::Attachment(from.draw()),
    ]
    Refusal [
        |from| Refusal::Stale { object: from.draw(), expected: from.draw(), found: from.draw() },
        |from| Refusal::NotFound(from.draw()),
        |from| Refusal::Exists(from.draw()),
        |from| Refusal::NameTaken { kind: from.draw(), name: from.draw() },
        |from| Refusal::InUse { object: from.draw(), user: from.draw(), by_task: from.draw() },
        |from| Refusal::Superseded(from.draw()),
        |from| Refusal::Taken(from.draw()),
        |from| Refusal::Invalid(from.draw()),
        |from| Refusal::Panicked(from.draw()),
        |from| Refusal::Aborted(from.draw()),
    ]
    Change [
        |from| Change::CreateCluster(from.draw()),
        |from| Change::UpdateCluster(from.draw()),
        |from| Change::SetCluster(from.draw()),
        |from| Change::SetBackupStatus(from.draw()),
        |from| Change::CreateNode(from.draw()),
        |from| Change::UpdateNode(from.draw(), from.draw()),
        |from| Change::RemoveNode { node: from.draw(), refuse_until: from.draw() },
        |from| Change::OpenSession(from.draw()),
        |from| Change::NodeDown {
            node: from.draw(), session: from.draw(), fault: from.draw()
        },
        |from| Change::StopNode {
            node: from.draw(), session: from.draw(), notice: from.draw()
        },
        |from| Change::SetNodeRole(from.draw(), from.draw()),
        |from| Change::SetManagerKey(from.draw(), from.draw()),
        |from| Change::SetNodeAddresses(from.draw(), from.draw()),
        |from| Change::CreateService(from.draw()),
        |from| Change::UpdateService(from.draw(), from.draw()),
        |from| Change::ReviseService(from.draw(), from.draw(), from.draw()),
        |from| Change::RollbackService(from.draw(), from.draw()),
        |from| Change::RemoveService(from.draw()),
        |from| Change::DeferRemoval(from.draw(), from.draw()),
        |from| Change::SetRunState(from.draw(), from.draw()),
        |from| Change::OrderImage(from.draw()),
        |from| Change::SetUpdateStatus(from.draw(), from.draw()),
        |from| Change::HoldStorage(from.draw(), from.draw()),
        |from| Change::ReleaseStorage(from.draw(), from.draw()),
        |from| Change::DecideKind(from.draw(), from.draw()),
        |from| Change::SetJobStatus(from.draw(), from.draw()),
        |from| Change::UseVersion(from.draw(), from.draw()),
        |from| Change::SetEndpoint(from.draw(), from.draw()),
        |from| Change::CreateTask(from.draw()),
        |from| Change::AssignTask(from.draw()),
        |from| Change::SetTaskPending(from.draw(), from.draw()),
        |from| Change::ExplainTask(from.draw(), from.draw()),
        |from| Change::SetDesired {
            task: from.draw(), desired: from.draw(), reason: from.draw()
        },
        |from| Change::EndTask { task: from.draw(), state: from.draw(), message: from.draw() },
        |from| Change::RemoveTask(from.draw()),
        |from| Change::JudgeTasks(from.draw()),
        |from| Change::ObserveTask(from.draw()),
        |from| Change::CreateNetwork(from.draw()),
        |from| Change::SetNetwork {
            network: from.draw(), ipam: from.draw(), vnis: from.draw(),
            driver_options: from.draw()
        },
        |from| Change::RemoveNetwork(from.draw()),
        |from| Change::SetNetworkLabels(from.draw(), from.draw()),
        |from| Change::CreateSecret(from.draw()),
        |from| Change::UpdateSecret(from.draw(), from.draw()),
        |from| Change::RemoveSecret(from.draw()),
        |from| Change::CreateConfig(from.draw()),
        |from| Change::UpdateConfig(from.draw(), from.draw()),
        |from| Change::RemoveConfig(from.draw()),
        |from| Change::Origin(from.draw()),
        |from| Change::Abort(from.draw()),
        |from| Change::RenameSecret(from.draw(), from.draw()),
        |from| Change::RenameConfig(from.draw(), from.draw()),
        |from| Change::CreateVolume(from.draw()),
        |from| Change::SetVolumeScope {
            volume: from.draw(), scope: from.draw(), node: from.draw()
        },
        |from| Change::AdoptVolume { volume: from.draw(), node: from.draw(), name: from.draw() },
        |from| Change::ResetVolume(from.draw()),
        |from| Change::RemoveVolume(from.draw()),
        |from| Change::SetFolderTie(from.draw()),
        |from| Change::SetRehearsal(from.draw()),
        |from| Change::ReportVolumes {
            node: from.draw(), session: from.draw(), volumes: from.draw(), pool: from.draw()
        },
        |from| Change::AddTaskVolumes(from.draw(), from.draw()),
        |from| Change::SetVolumeLabels(from.draw(), from.draw()),
        |from| Change::DeclareVolume {
            volume: from.draw(), stack: from.draw(), labels: from.draw()
        },
        |from| Change::SetVolumeActivity(from.draw(), from.draw()),
        |from| Change::CreateDeployment(from.draw()),
        |from| Change::SetDeploymentStatus(from.draw(), from.draw()),
        |from| Change::RemoveDeployment(from.draw()),
        |from| Change::SetCertificate(from.draw()),
        |from| Change::RemoveCertificate(from.draw()),
        |from| Change::CreateUser(from.draw()),
        |from| Change::SetUser(from.draw()),
        |from| Change::RemoveUser(from.draw()),
        |from| Change::CreateAlert(from.draw()),
        |from| Change::RemoveAlert(from.draw()),
        |from| Change::SetAlertDelivery(from.draw(), from.draw()),
        |from| Change::SetSentProblems(from.draw(), from.draw()),
        |from| Change::AddPageSession(from.draw()),
        |from| Change::RemovePageSession(from.draw()),
        |from| Change::ReportVolumeProgress(from.draw(), from.draw(), from.draw()),
    ]
    Record [
        |from| Record::Object(from.draw()),
        |from| Record::Alert(from.draw()),
        |from| Record::PageSession(from.draw()),
        |from| Record::BackupStatus(from.draw()),
        |from| Record::FolderTie(from.draw()),
        |from| Record::Rehearsal(from.draw()),
        |from| Record::Request(from.draw()),
        |from| Record::PastChange(from.draw()),
    ]
}
