//! Addresses of managers that a node knows without a store.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use swarm_crypto::tls::{self, Credentials};
use swarm_proto::v1;
use swarm_proto::v1::ca_client::CaClient;
use swarm_types::text::with_causes;
use tokio::time::{Instant, sleep, timeout};

use crate::daemon::Daemon;
use crate::error::reason;
use crate::node_config::{NodeConfig, Part};
use crate::state_dir::StateDir;
use crate::{NodeError, advertise};

/// How long managers are asked for the epoch. The node has no agent during this time.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause after all managers were asked.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a manager may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Updates this manager's address if the host's address has changed, and takes the addresses of its
/// peers from the agent's last session. The agent must not run.
pub(crate) async fn update(daemon: &Daemon, config: &mut NodeConfig) -> Result<(), NodeError> {
    let listened = config.listened(&daemon.options);
    let Part::Manager { advertise, managers } = &mut config.part else { return Ok(()) };
    managers.extend(swarm_agent::stored_managers(&daemon.dir.worker()).await?);
    let interfaces = advertise::interfaces();
    let mut others: Vec<String> = Vec::new();
    for manager in advertise::without_own(managers, *advertise, listened, &interfaces) {
        if !others.contains(&manager) {
            others.push(manager);
        }
    }
    if let Some(moved) = advertise::moved(*advertise, listened, &others, &interfaces) {
        tracing::warn!(was = %advertise, now = %moved, "this host's address has changed: notifying the other managers");
        *advertise = moved;
    }
    *managers = others;
    Ok(())
}

/// The epoch of the cluster, from the first of these managers that answers.
///
/// # Errors
///
/// Why the last one did not.
pub(crate) async fn epoch(
    dir: &StateDir,
    managers: &[String],
    credentials: &Credentials,
) -> Result<u64, String> {
    let files = dir.certificate_files().map_err(|error| with_causes(&error))?;
    let own = crate::renewal::own(&files)?;
    let csr = own.key.csr().map_err(|error| with_causes(&error))?;
    first_epoch(managers, credentials, &csr).await
}

/// Asks all managers at once, so that silent ones cost one timeout together.
async fn first_epoch(
    managers: &[String],
    credentials: &Credentials,
    csr: &[u8],
) -> Result<u64, String> {
    let deadline = Instant::now() + EPOCH_TIMEOUT;
    loop {
        let max_wait = RESPONSE_TIMEOUT.min(deadline - Instant::now());
        let ask =
            |manager: &String| ask(manager.clone(), credentials.clone(), csr.to_vec(), max_wait);
        let mut answers: FuturesOrdered<_> = managers.iter().map(ask).collect();
        let mut last = String::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(epoch) => return Ok(epoch),
                Err(why) => last = why,
            }
        }
        if Instant::now() + PAUSE >= deadline {
            return Err(last);
        }
        sleep(PAUSE).await;
    }
}

async fn ask(
    manager: String,
    credentials: Credentials,
    csr: Vec<u8>,
    max_wait: Duration,
) -> Result<u64, String> {
    let channel = tls::channel(&manager, &credentials).map_err(|error| error.to_string())?;
    let request = v1::RenewNodeCertificateRequest { csr };
    match timeout(max_wait, CaClient::new(channel).renew_node_certificate(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner().epoch),
        Ok(Err(refusal)) => Err(format!("{manager}: {}", reason(&refusal))),
        Err(_) => Err(format!("{manager}: no answer in time")),
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::cluster::ClusterSpec;
    use swarm_types::spec::node::Availability;
    use swarm_types::{IdSource, Timestamp};

    use super::*;
    use crate::new_cluster::{NetworkSettings, bootstrap_objects};

    #[tokio::test(start_paused = true)]
    async fn managers_that_are_silent_are_waited_for_together() {
        let ids = &mut IdSource::seeded(1);
        let spec = ClusterSpec::default();
        let new_cluster = bootstrap_objects(
            Availability::Active,
            spec,
            &NetworkSettings::default(),
            ids,
            Timestamp::now(),
        )
        .unwrap();
        let credentials =
            Credentials::node(&new_cluster.certificate, &new_cluster.root_pem).unwrap();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let known = vec![silent.local_addr().unwrap().to_string(); 5];
        let began = Instant::now();

        let epoch = first_epoch(&known, &credentials, &[]).await;

        assert!(epoch.unwrap_err().ends_with("no answer in time"));
        assert!(began.elapsed() < 2 * EPOCH_TIMEOUT, "{:?}", began.elapsed());
    }
}
