//! The changelog of the cluster: who changed which spec, and both specs.

use futures::future::BoxFuture;
use swarm_proto::records::decode_object;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{Object, PastChange};

use crate::retry::read;
use crate::services::answer;
use crate::{Answer, Client, ClientError, Consistency};

/// A past change of a spec. The objects have no data of secrets and configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangelogEntry {
    /// When, from where, and which object.
    pub change: PastChange,
    /// The object before; `None` if the change created it.
    pub before: Option<Object>,
    /// The object after; `None` if the change removed it.
    pub after: Option<Object>,
}

impl Client {
    /// The past changes that the managers keep, the newest first; of one stack, or of the whole cluster if
    /// `stack` is empty.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless a stale answer will do.
    pub fn changelog<'a>(
        &'a self,
        stack: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<ChangelogEntry>>, ClientError>> {
        self.changelog_of(stack, "", consistency)
    }

    /// As [`Self::changelog`], but only of objects with the name `object`, or whose id begins with it.
    pub(crate) fn changelog_of<'a>(
        &'a self,
        stack: &'a str,
        object: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<ChangelogEntry>>, ClientError>> {
        Box::pin(async move {
            let stale = consistency == Consistency::Stale;
            let request = v1::ListHistoryRequest {
                stale,
                stack: stack.to_owned(),
                object: object.to_owned(),
            };
            let listed = read!(self.control().list_history(request))?;
            let entries: Result<Vec<_>, _> = listed.entries.into_iter().map(read).collect();
            let entries = entries.map_err(|error| self.unreadable(error))?;
            Ok(answer(entries, listed.applied_index, listed.age_ms))
        })
    }
}

fn read(entry: v1::HistoryEntry) -> Result<ChangelogEntry, DecodeError> {
    let object = |bytes: &[u8]| (!bytes.is_empty()).then(|| decode_object(bytes)).transpose();
    let change: PastChange = field::part(entry.change, "change")?;
    Ok(ChangelogEntry { before: object(&change.before)?, after: object(&entry.after)?, change })
}
