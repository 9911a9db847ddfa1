//! Repeats a call whose object was changed between its read and its write.

use swarm_proto::RefusalCode;
use swarm_types::{IdSource, RequestId};
use tonic::Status;

/// Maximum number of attempts at a call while the state keeps changing.
pub(super) const MAX_ATTEMPTS: usize = 5;

/// `call` must read and check the state each time. A stale version from the user fails every attempt.
pub(super) async fn retry<T, F: Future<Output = Result<T, Status>>>(
    mut request: RequestId,
    call: impl Fn(RequestId) -> F,
) -> Result<T, Status> {
    for _ in 1..MAX_ATTEMPTS {
        match call(request).await {
            Err(status) if RefusalCode::of(&status) == Some(RefusalCode::OutOfSequence) => {}
            done => return done,
        }
        request = next_id(request);
    }
    call(request).await
}

/// The id of the attempt after a refusal, which the state remembers under the old id. The new id depends only on
/// the old one, so a request that its client sends again is not applied twice.
pub(super) fn next_id(refused: RequestId) -> RequestId {
    let mut key = [0; 32];
    key[..refused.bytes().len()].copy_from_slice(refused.bytes());
    IdSource::keyed(key).draw()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn only_a_stale_call_is_repeated_and_gets_a_new_id() {
        let first: RequestId = IdSource::system().draw();
        let stale = || RefusalCode::OutOfSequence.on(Status::failed_precondition("stale"));

        for (status, is_repeated) in [(stale(), true), (Status::unavailable("unknown"), false)] {
            let call =
                |id: RequestId| ready(if id == first { Err(status.clone()) } else { Ok(()) });
            assert_eq!(retry(first, call).await.is_ok(), is_repeated);
        }
        assert!(retry(first, |_| ready(Err::<(), _>(stale()))).await.is_err());
    }

    #[tokio::test]
    async fn resent_request_reaches_the_same_attempt() {
        let first: RequestId = IdSource::system().draw();
        let stale = || RefusalCode::OutOfSequence.on(Status::failed_precondition("stale"));
        let call = |id: RequestId| ready(if id == first { Err(stale()) } else { Ok(id) });

        assert_eq!(retry(first, call).await.unwrap(), retry(first, call).await.unwrap());
    }
}
