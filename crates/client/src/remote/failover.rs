//! Tries several managers, as Happy Eyeballs (RFC 8305) tries several addresses.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use super::RemoteError;

/// How long an attempt runs alone before the next one starts.
const HEAD_START: Duration = Duration::from_millis(500);

/// The first success of `attempt` on one of the addresses. Each attempt needs its own deadline.
pub(super) async fn first<T, F>(
    addresses: &[String],
    attempt: impl Fn(String) -> F,
) -> Result<T, RemoteError>
where
    F: Future<Output = Result<T, String>>,
{
    let mut waiting = addresses.iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        if let Some(address) = waiting.next() {
            let started = attempt(address.clone());
            let address = address.clone();
            running.push(async move { started.await.map_err(|why| format!("{address}: {why}")) });
        }
        match timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(found))) => return Ok(found),
            Ok(Some(Err(why))) => failures.push(why),
            Ok(None) => return Err(RemoteError::Unreachable(failures.join("; "))),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_manager_delays_the_next() {
        let attempt = async |address: String| match address.as_str() {
            "silent" => std::future::pending().await,
            "closed" => Err("refused".to_owned()),
            _ => Ok(address),
        };
        let began = Instant::now();

        let found = first(&["closed", "silent", "good"].map(str::to_owned), attempt).await;
        let none = first(&["closed".to_owned()], attempt).await;

        assert_eq!((found.unwrap().as_str(), began.elapsed()), ("good", HEAD_START));
        assert_eq!(none.unwrap_err().to_string(), "cannot reach a manager: closed: refused");
    }
}
