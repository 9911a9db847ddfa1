//! Says when each stack last started on its backups. Failures are among the managers' problems.

use swarm_client::Consistency::Stale;
use swarm_client::{Client, ClientError};
use swarm_types::Timestamp;
use swarm_types::rehearsal::Success;
use swarm_types::text::human_duration;

/// One line for each stack whose backups have passed a verification.
pub(super) async fn lines(client: &Client) -> Result<Vec<String>, ClientError> {
    let rehearsals = client.stale_rehearsals().await?;
    let mut volumes = client.cluster_volumes(Stale).await?.value;
    volumes.retain(|listed| !listed.services.is_empty());
    let mut lines = Vec::new();
    for rehearsal in &rehearsals {
        if let Some(success) = &rehearsal.last_success
            && volumes.iter().any(|listed| rehearsal.verifies(&listed.volume))
        {
            lines.push(line(&rehearsal.stack, success, Timestamp::now()));
        }
    }
    Ok(lines)
}

fn line(stack: &str, success: &Success, now: Timestamp) -> String {
    let ago = human_duration(now.since(success.ended_at)).to_lowercase();
    let verdict = success.verdict;
    format!("backups of stack {stack}: {verdict} {ago} ago, {}", success.details())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::rehearsal::Verdict;

    use super::*;

    #[test]
    fn line_claims_no_more_than_was_checked() {
        let verified = Success {
            verdict: Verdict::Verified,
            ended_at: Timestamp(0),
            took: Duration::from_secs(240),
            data_at: Timestamp(0),
            empty_volumes: Vec::new(),
        };
        let empty_volumes = vec!["shop_files".to_owned()];
        let started = Success { verdict: Verdict::Started, empty_volumes, ..verified.clone() };
        let now = Timestamp(0).after(Duration::from_secs(3 * 24 * 3600));

        assert_eq!(
            line("shop", &verified, now),
            "backups of stack shop: verified 3 days ago, in 4 minutes"
        );
        assert_eq!(
            line("shop", &started, now),
            "backups of stack shop: started 3 days ago, in 4 minutes; no check looked at the data; \
             shop_files began empty"
        );
    }
}
