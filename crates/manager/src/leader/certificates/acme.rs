//! Orders one certificate from an ACME server, with the challenge HTTP-01 (RFC 8555).

use std::time::{Duration, Instant};

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, Key, NewOrder,
    Order, OrderStatus, RetryPolicy,
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use swarm_crypto::https;
use swarm_types::fault::{CertificateFault, Output};
use swarm_types::object::certificate::{CertificateSource, Issued};
use swarm_types::text::with_causes;
use swarm_types::{Certificate, Cluster, Sensitive};
use tokio::time::{sleep, timeout};

use super::dns_check;
use super::schedule::{self, Failure, Stage};
use super::transport::Transport;

/// How long an order may take.
const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
/// Polls for the validation, and then for the certificate.
const POLL: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(200))
    .backoff(1.5)
    .timeout(Duration::from_secs(90));
/// How long the proxy gets to start. Traefik has its routes a second or two after its task runs.
const PROXY_START: Duration = Duration::from_secs(3);
/// Time between two probes during that start.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum wait after an error of the server or of the connection to it.
const MIN_WAIT: Duration = Duration::from_secs(10);
/// Wait after a rate limit without `Retry-After`.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(3600);

/// The cluster's account at its ACME server.
pub(super) struct Client {
    server: String,
    transport: Transport,
    account: Account,
}

impl Client {
    /// Does all that comes before an order: checks the host name, and finds or creates the account.
    ///
    /// The account's URL is not stored. So another server, another email address and a server that
    /// has lost its data need no handling of their own.
    pub(super) async fn prepare(
        cluster: &Cluster,
        certificate: &Certificate,
        port: u16,
        proxies: &[String],
    ) -> Result<Self, Failure> {
        let config = &cluster.spec.https;
        let key = match &cluster.acme_account {
            Some(key) if !config.acme_email.is_empty() => key,
            _ => return Err(Stage::Setup.failure(CertificateFault::NoEmail)),
        };
        if config.acme_skip_check {
            sleep(PROXY_START).await;
        } else {
            let checked = check_name(certificate, port, &key.thumbprint, proxies).await;
            checked.map_err(|fault| Stage::Check.failure(fault))?;
        }
        let transport = Transport::new(&config.acme_ca).await;
        let transport = transport.map_err(|error| Stage::Check.failure(unprepared(error)))?;
        let server = config.acme_server().to_owned();
        match log_in(transport.clone(), &server, &key.key, &config.acme_email).await {
            Ok(account) => Ok(Self { server, transport, account }),
            Err(error) => Err(failure(Stage::Check, &error, transport.retry_after())),
        }
    }

    /// Orders a certificate with a new key.
    pub(super) async fn order(&self, host: &str) -> Result<Issued, Failure> {
        let (request, key) = https::request(host)
            .map_err(|error| Stage::Order.failure(unprepared(with_causes(&error))))?;
        let chain = timeout(ORDER_TIMEOUT, self.chain(host, &request)).await;
        let chain = chain.unwrap_or(Err(Error::Timeout(None)));
        let chain = chain.map_err(|it| failure(Stage::Order, &it, self.transport.retry_after()))?;
        https::check(host, chain.as_bytes(), &key, CertificateSource::Acme, self.server.clone())
            .map_err(|error| {
                let output = Output(error.to_string());
                Stage::Order.failure(CertificateFault::AcmeUnusable { output })
            })
    }

    async fn chain(&self, host: &str, request: &[u8]) -> Result<String, Error> {
        let names = [Identifier::Dns(host.to_owned())];
        let mut order = self.account.new_order(&NewOrder::new(&names)).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::Http01);
                let mut challenge = challenge.ok_or(Error::Unsupported("the challenge HTTP-01"))?;
                // The validation of an earlier leader's order may still run.
                if challenge.status == ChallengeStatus::Pending {
                    challenge.set_ready().await?;
                }
            }
        }
        if order.poll_ready(&POLL).await? != OrderStatus::Ready {
            return Err(validation_error(&mut order).await);
        }
        order.finalize_csr(request).await?;
        order.poll_certificate(&POLL).await
    }
}

/// The first attempt waits for a proxy that starts, so that a normal deploy shows no error.
async fn check_name(
    certificate: &Certificate,
    port: u16,
    thumbprint: &str,
    proxies: &[String],
) -> Result<(), CertificateFault> {
    let started = Instant::now();
    let required = schedule::required_addresses(certificate);
    loop {
        let checked =
            dns_check::leads_here(certificate.host(), port, thumbprint, required, proxies).await;
        if checked.is_ok() || certificate.attempts.is_some() || started.elapsed() >= PROXY_START {
            return checked;
        }
        sleep(PROBE_INTERVAL).await;
    }
}

async fn log_in(
    transport: Transport,
    server: &str,
    key: &Sensitive,
    email: &str,
) -> Result<Account, Error> {
    let der = PrivatePkcs8KeyDer::from(key.expose().to_vec());
    let key = (Key::from_pkcs8_der(der.clone_key())?, PrivateKeyDer::Pkcs8(der));
    let builder = Account::builder_with_http(Box::new(transport));
    let (account, _) = builder.create_from_key(key, server.to_owned()).await?;
    let contact = format!("mailto:{email}");
    account.update_contacts(&[contact.as_str()]).await?;
    Ok(account)
}

/// Why an order is invalid. Only its challenge has the reason.
async fn validation_error(order: &mut Order) -> Error {
    let mut authorizations = order.authorizations();
    let problem = match authorizations.next().await {
        Some(Ok(found)) => found.challenges.iter().find_map(|it| it.error.clone()),
        _ => None,
    };
    problem.map_or(Error::Str("the reason why the order is invalid"), Error::Api)
}

fn unprepared(error: String) -> CertificateFault {
    CertificateFault::Preparation { output: Output(error) }
}

/// Classifies an error. The kinds of problems are those of RFC 8555, 6.7.
fn failure(stage: Stage, error: &Error, mut retry_after: Duration) -> Failure {
    let fault = match error {
        Error::Api(problem) => {
            let kind = problem.r#type.as_deref().unwrap_or_default();
            let kind = kind.rsplit(':').next().unwrap_or_default();
            if kind == "rateLimited" && retry_after.is_zero() {
                retry_after = RATE_LIMIT_WAIT;
            }
            let detail = problem.detail.as_deref().unwrap_or("no details");
            let output = Output(detail.chars().take(400).collect());
            CertificateFault::AcmeRefused { kind: kind.to_owned(), output }
        }
        Error::Timeout(next_poll) => {
            let wait = next_poll.map(|at| at.saturating_duration_since(Instant::now()));
            retry_after = retry_after.max(wait.unwrap_or_default());
            CertificateFault::AcmeTimedOut
        }
        other => CertificateFault::AcmeUnreachable { output: Output(other.to_string()) },
    };
    Failure { stage, fault, retry_after: retry_after.max(MIN_WAIT) }
}

#[cfg(test)]
mod tests {
    use instant_acme::Problem;

    use super::*;

    #[test]
    fn problems_get_advice_and_rate_limits_a_wait() {
        let day = 24 * RATE_LIMIT_WAIT;
        for (kind, header, wait, text) in [
            ("rateLimited", Duration::ZERO, RATE_LIMIT_WAIT, "when the limit allows"),
            ("rateLimited", day, day, "when the limit allows"),
            ("serverInternal", day, day, "(serverInternal): why"),
            ("connection", Duration::ZERO, MIN_WAIT, "open port 80"),
        ] {
            let problem = Problem {
                r#type: Some(format!("urn:ietf:params:acme:error:{kind}")),
                detail: Some("why".to_owned()),
                status: None,
                subproblems: Vec::new(),
            };

            let found = failure(Stage::Order, &Error::Api(problem), header);

            assert!(
                found.retry_after == wait && found.fault.with_advice().contains(text),
                "{found:?}"
            );
        }
    }
}
