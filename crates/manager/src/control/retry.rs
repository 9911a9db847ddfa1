//! Repeats a call whose object was changed between its read and its write.

use swarm_proto::RefusalCode;
use tonic::Status;

/// Maximum number of attempts at a call while the state keeps changing.
pub(super) const MAX_ATTEMPTS: usize = 5;

/// `call` must read and check the state each time. A stale version from the user fails every attempt.
pub(super) async fn retry<T, F: Future<Output = Result<T, Status>>>(
    mut call: impl FnMut() -> F,
) -> Result<T, Status> {
    for _ in 1..MAX_ATTEMPTS {
        match call().await {
            Err(status) if RefusalCode::of(&status) == Some(RefusalCode::OutOfSequence) => {}
            done => return done,
        }
    }
    call().await
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn only_a_stale_call_is_repeated() {
        let stale = || RefusalCode::OutOfSequence.on(Status::failed_precondition("stale"));

        for (status, is_repeated) in [(stale(), true), (Status::unavailable("unknown"), false)] {
            let mut first = Some(status);
            assert_eq!(
                retry(|| ready(first.take().map_or(Ok(()), Err))).await.is_ok(),
                is_repeated
            );
        }
        assert!(retry(|| ready(Err::<(), _>(stale()))).await.is_err());
    }
}
