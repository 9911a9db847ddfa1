//! A service's kind and revisions, and a task's verdict. Docker has none of them.

use serde_json::{Value, json};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::verdict::TaskVerdict;
use swarm_types::{Service, ServiceKind, Timestamp};

use super::{ago, familiar};

/// The service in the format of Docker's API, with the additional keys `Kind` and `Revisions`.
pub(crate) fn service_json(service: &Service) -> Value {
    let revisions = service.revisions.iter().rev().map(|it| {
        json!({
            "Number": it.number,
            "Change": change(it),
            "Image": it.spec.image(),
            "Author": it.author,
            "CreatedAt": super::json::time(service.meta.wall_time(it.created_at)),
            "UpdateState": it.update.as_ref().map(|update| update.state.as_str()),
            "Restored": it.restored,
            "RollbackTarget": it.rollback_target,
        })
    });
    let mut object = super::json::service(service);
    object["Kind"] = kind(service.kind).into();
    object["Revisions"] = revisions.collect();
    object
}

/// The lines that follow Docker's in `inspect --pretty`. The newest revision comes first.
pub(crate) fn lines(service: &Service, now: Timestamp) -> Vec<String> {
    let target = service.rollback_target().map(|it| it.number);
    let line = |it: &Revision| {
        let restored = it.restored.map(|number| format!(" to {number}")).unwrap_or_default();
        let author = if it.author.is_empty() { "the managers" } else { &it.author };
        let mut parts = vec![
            format!("{}{restored}", change(it)),
            familiar(it.spec.image()),
            format!("{} by {author}", ago(service.meta.wall_time(it.created_at), now)),
        ];
        parts.extend(it.update.as_ref().map(|update| update.state.as_str().to_owned()));
        parts.extend((Some(it.number) == target).then(|| "rollback target".to_owned()));
        format!(" {}:\t\t{}", it.number, parts.join(", "))
    };
    let head = [format!("Kind:\t\t{}", kind(service.kind)), "Revisions:".to_owned()];
    head.into_iter().chain(service.revisions.iter().rev().map(line)).collect()
}

/// Whether the rollout of a task worked, in one word.
pub(crate) const fn verdict(verdict: &TaskVerdict) -> &'static str {
    match verdict {
        TaskVerdict::Pending => "pending",
        TaskVerdict::Healthy { .. } => "healthy",
        TaskVerdict::Failed { .. } => "failed",
    }
}

const fn kind(kind: ServiceKind) -> &'static str {
    match kind {
        ServiceKind::Undecided => "undecided",
        ServiceKind::Server => "server",
        ServiceKind::OneShot => "one-shot",
        ServiceKind::Periodic => "periodic",
    }
}

const fn change(revision: &Revision) -> &'static str {
    match revision.kind {
        RevisionKind::Release => "release",
        RevisionKind::Adjustment => "adjustment",
        RevisionKind::Restart => "restart",
        RevisionKind::Revival => "revival",
        RevisionKind::Rotation => "rotation",
        RevisionKind::Rollback => "rollback",
        RevisionKind::RollForward => "roll-forward",
    }
}
