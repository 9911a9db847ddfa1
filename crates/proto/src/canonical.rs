//! The input of the state hash: records, encoded as in a snapshot.
//!
//! Fields are in the order of their numbers and maps in the order of their keys, and an unset field
//! takes no bytes. So equal objects give equal bytes on every manager, and a new field changes no
//! hash until it is used. These bytes are neither stored nor parsed.

use prost::Message;
use swarm_types::object::alert::Alert;
use swarm_types::object::cluster::ClusterBackupStatus;
use swarm_types::object::folder::FolderTie;
use swarm_types::rehearsal::Rehearsal;
use swarm_types::{
    ClusterTime, Object, PageSession, PastChange, RememberedRequest, Task, Template,
};
use zeroize::Zeroizing;

use crate::codec::{maybe_id, time};
use crate::convert::task::with_template;
use crate::records::write_object;
use crate::v1;
use crate::v1::record::Record as Wire;
use crate::v1::task::Template as WireTemplate;

/// Bytes that may hold a secret; wiped when dropped.
pub type Bytes = Zeroizing<Vec<u8>>;

/// An object. A task of a service names its template by the version of the spec: [`template`] is
/// added once for all tasks that share it.
#[must_use]
pub fn object(object: &Object) -> Bytes {
    write(match object {
        Object::Task(task) => Wire::Task(task_with_named_template(task)),
        object => write_object(object),
    })
}

/// A template that tasks share.
#[must_use]
pub fn template(template: &Template) -> Bytes {
    write(Wire::Template(template.into()))
}

/// A request with its result.
#[must_use]
pub fn request(remembered: &RememberedRequest) -> Bytes {
    write(Wire::Request(remembered.into()))
}

/// An entry of the history.
#[must_use]
pub fn past_change(change: &PastChange) -> Bytes {
    write(Wire::PastChange(change.into()))
}

/// An alert.
#[must_use]
pub fn alert(alert: &Alert) -> Bytes {
    write(Wire::Alert(alert.into()))
}

/// A session of the web page.
#[must_use]
pub fn page_session(session: &PageSession) -> Bytes {
    write(Wire::PageSession(session.into()))
}

/// The results of the cluster's backups.
#[must_use]
pub fn backup_status(status: &ClusterBackupStatus) -> Bytes {
    write(Wire::BackupStatus(status.into()))
}

/// The tie of a service to its host folders.
#[must_use]
pub fn folder_tie(tie: &FolderTie) -> Bytes {
    write(Wire::FolderTie(tie.into()))
}

/// The latest rehearsal of a stack.
#[must_use]
pub fn rehearsal(rehearsal: &Rehearsal) -> Bytes {
    write(Wire::Rehearsal(rehearsal.into()))
}

/// The time of the state.
#[must_use]
pub fn clock(at: ClusterTime) -> Bytes {
    write(Wire::Header(v1::SnapshotHeader { at_ns: time::enc(&at), ..Default::default() }))
}

fn write(record: Wire) -> Bytes {
    // The buffer has its final size from the start: growing would leave copies of secrets.
    Zeroizing::new(v1::Record { record: Some(record) }.encode_to_vec())
}

fn task_with_named_template(task: &Task) -> v1::Task {
    let template = match task.service() {
        None => task.template.as_ref().into(),
        service => v1::Template {
            service: maybe_id::enc(&service),
            spec_version: task.spec_version(),
            ..Default::default()
        },
    };
    with_template(task, WireTemplate::Own(Box::new(template)))
}
