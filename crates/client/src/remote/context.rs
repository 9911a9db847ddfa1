//! A user's key and certificate, and the managers that accept them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::Credentials;
use swarm_crypto::ca::{NodeKey, UserCertificate, UserSecret};
use swarm_crypto::tls::{self, ManagerStream};
use swarm_proto::v1::ca_client::CaClient;
use swarm_proto::v1::issue_user_certificate_request::Proof;
use swarm_proto::{field, v1};
use swarm_types::text::with_causes;
use swarm_types::{Sensitive, Timestamp};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tonic::Code;

use super::failover::first;
use super::{RemoteError, greeted, host_of};
use crate::Client;

/// Age from which a certificate is renewed. A renewal also updates the list of managers.
const RENEW_AFTER: Duration = Duration::from_secs(3600);
/// How long a manager may take to accept a connection. It may wait for a quorum first.
const ACCEPT_DEADLINE: Duration = Duration::from_secs(5);
/// How long a manager may take to issue a certificate. It may ask an OIDC issuer first.
const ISSUE_DEADLINE: Duration = Duration::from_secs(25);

/// All that a user needs to call a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserContext {
    /// Name of the user.
    pub user: String,
    /// The manager that the user named, `HOST:PORT`. It is tried first.
    pub address: String,
    /// The addresses of all managers, as a manager has last listed them.
    pub managers: Vec<String>,
    /// The trusted root in PEM.
    pub root: String,
    /// The user's certificate chain in PEM.
    pub chain: String,
    /// The user's private key in PEM.
    pub key: Sensitive,
    /// False for the context of a CI job.
    pub is_renewable: bool,
}

/// What a user shows to register a key.
#[derive(Debug)]
pub enum UserProof {
    /// The secret of a token from `swarm user create`.
    Token(UserSecret),
    /// The OIDC token of a CI job.
    Oidc {
        /// Name of the user.
        user: String,
        /// The token.
        token: Sensitive,
    },
}

impl UserContext {
    /// Makes a key, and registers it with the manager at `address`, whose root must have this digest.
    ///
    /// # Errors
    ///
    /// [`RemoteError::Unreachable`], also for another cluster, and [`RemoteError::Refused`].
    pub async fn create(
        address: &str,
        digest: &str,
        proof: UserProof,
    ) -> Result<Self, RemoteError> {
        let key = NodeKey::generate().map_err(damaged)?;
        let credentials = Credentials::of_root_digest(digest).map_err(damaged)?;
        let (proof, is_renewable) = match proof {
            UserProof::Token(secret) => (Proof::Token((&secret.0).into()), true),
            UserProof::Oidc { user, token } => {
                (Proof::Oidc(v1::OidcLogin { user, token: Some((&token).into()) }), false)
            }
        };
        let address = address.to_owned();
        let issued = issue(std::slice::from_ref(&address), &credentials, &key, proof).await?;
        let v1::IssueUserCertificateResponse { chain, root, managers, name: user } = issued;
        Ok(Self { user, address, managers, root, chain, key: key.to_pem(), is_renewable })
    }

    /// The context with a new certificate, and the present root and managers. The old certificate may
    /// have expired, and the root may have been rotated once.
    ///
    /// # Errors
    ///
    /// [`RemoteError`].
    pub async fn renewed(&self) -> Result<Self, RemoteError> {
        let certificate = self.certificate()?;
        let credentials =
            Credentials::anonymous(certificate.cluster, &self.root).map_err(damaged)?;
        let key = NodeKey::from_pem(&self.key).map_err(damaged)?;
        let proof = Proof::Renew(field::put_id(certificate.user));
        let issued = issue(&self.addresses(), &credentials, &key, proof).await?;
        let v1::IssueUserCertificateResponse { chain, root, managers, name: user } = issued;
        Ok(Self { user, root, chain, ..self.with_managers(managers) })
    }

    /// The context with the current list of managers. If the manager that the user named has dropped out
    /// of the list, the first listed one replaces it.
    #[must_use]
    pub fn with_managers(&self, managers: Vec<String>) -> Self {
        let has_left = self.managers.contains(&self.address) && !managers.contains(&self.address);
        let address = match managers.first() {
            Some(first) if has_left => first.clone(),
            _ => self.address.clone(),
        };
        Self { address, managers, ..self.clone() }
    }

    /// The address of a manager that accepts this user now, for a client that cannot fail over. It is
    /// [`Self::address`] unless that manager fails.
    ///
    /// # Errors
    ///
    /// [`RemoteError::Unreachable`] and [`RemoteError::Damaged`].
    pub async fn working_address(&self) -> Result<String, RemoteError> {
        let named = Self { managers: Vec::new(), ..self.clone() };
        let (address, _) = match named.open(None).await {
            Ok(opened) => opened,
            Err(_) => self.open(None).await?,
        };
        Ok(address)
    }

    /// The facts in the user's certificate.
    ///
    /// # Errors
    ///
    /// [`RemoteError::Damaged`].
    pub fn certificate(&self) -> Result<UserCertificate, RemoteError> {
        let certificate = UserCertificate::from_chain(&self.chain);
        certificate.ok_or_else(|| RemoteError::Damaged("it has no user certificate".to_owned()))
    }

    /// All managers, in the order in which they are tried.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let others = self.managers.iter().filter(|it| **it != self.address);
        std::iter::once(&self.address).chain(others).cloned().collect()
    }

    /// The address of any manager, and a connection to it unless it has another root than `expected`.
    async fn open(
        &self,
        expected: Option<&str>,
    ) -> Result<(String, Option<impl AsyncRead + AsyncWrite + Unpin + Send + use<>>), RemoteError>
    {
        let key = NodeKey::from_pem(&self.key).map_err(damaged)?;
        let credentials =
            Credentials::user(self.certificate()?.cluster, &self.chain, &key, &self.root);
        let credentials = &credentials.map_err(damaged)?;
        let attempt = |address: String| async move {
            let stream = ManagerStream::connect(&address, credentials).await;
            let stream = stream.map_err(|error| explained(&error))?;
            if expected.is_some_and(|root| !stream.has_root(root)) {
                return Ok((address, None));
            }
            let accepted = timeout(ACCEPT_DEADLINE, greeted(stream.0)).await;
            match accepted.unwrap_or_else(|late| Err(late.into())) {
                Ok(stream) => Ok((address, Some(stream))),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error.to_string()),
                Err(_) => Err("this manager has no quorum, or is stopping".to_owned()),
            }
        };
        first(&self.addresses(), attempt).await
    }
}

/// A context in use.
struct Session<S> {
    context: Mutex<UserContext>,
    save: S,
    dialed: watch::Sender<Option<String>>,
}

impl<S: Fn(&UserContext)> Session<S> {
    async fn connect(
        &self,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<S>, RemoteError> {
        let mut context = self.context.lock().await;
        let certificate = context.certificate()?;
        let now = Timestamp::now();
        let is_expired = certificate.not_after <= now;
        if is_expired && !context.is_renewable {
            return Err(RemoteError::Expired);
        }
        if is_expired {
            self.renew(&mut context).await?;
        } else if context.is_renewable && now.since(certificate.signed_at) >= RENEW_AFTER {
            // The old certificate still works, and the connection reports any lasting failure.
            let _ = timeout(ACCEPT_DEADLINE, self.renew(&mut context)).await;
        }
        if let (address, Some(stream)) = context.open(Some(&context.root)).await? {
            self.dialed.send_replace(Some(address));
            return Ok(stream);
        }
        self.renew(&mut context).await?;
        // The manager may be the last one to switch to the root that the renewal has returned.
        let (address, stream) = context.open(None).await?;
        self.dialed.send_replace(Some(address));
        stream.ok_or_else(|| RemoteError::Unreachable("the root is being rotated".to_owned()))
    }

    async fn renew(&self, context: &mut UserContext) -> Result<(), RemoteError> {
        *context = context.renewed().await?;
        (self.save)(context);
        Ok(())
    }
}

impl Client {
    /// A client that calls any manager of a context. It renews the certificate when needed, and passes
    /// the new context to `save`.
    #[must_use]
    pub fn of_user(
        context: UserContext,
        save: impl Fn(&UserContext) + Send + Sync + 'static,
    ) -> Self {
        let remote_host = Some(host_of(&context.address).to_owned());
        let (sender, dialed) = watch::channel(None);
        let session = Arc::new(Session { context: Mutex::new(context), save, dialed: sender });
        let connect = move || {
            let session = session.clone();
            async move { session.connect().await }
        };
        Self { remote_host, dialed: Some(dialed), ..Self::far(connect, "the manager".to_owned()) }
    }
}

/// Asks the managers for a certificate. The call can be repeated, so several may get it.
async fn issue(
    addresses: &[String],
    credentials: &Credentials,
    key: &NodeKey,
    proof: Proof,
) -> Result<v1::IssueUserCertificateResponse, RemoteError> {
    let csr = key.csr().map_err(damaged)?;
    let request = &v1::IssueUserCertificateRequest { csr, proof: Some(proof) };
    let attempt = |address: String| async move {
        let channel = tls::connected(&address, credentials).await.map_err(|it| explained(&it))?;
        let mut authority = CaClient::new(channel);
        let answer =
            timeout(ISSUE_DEADLINE, authority.issue_user_certificate(request.clone())).await;
        match answer.map_err(|_| "no answer in time".to_owned())? {
            Ok(issued) => Ok(Ok(issued.into_inner())),
            Err(it) if matches!(it.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                Ok(Err(RemoteError::Refused(it.message().to_owned())))
            }
            Err(status) => Err(status.message().to_owned()),
        }
    };
    first(addresses, attempt).await?
}

/// The innermost cause of a failed connection, with advice if the manager is not trusted.
fn explained(error: &(dyn std::error::Error + 'static)) -> String {
    let innermost = std::iter::successors(Some(error), |it| it.source()).last().unwrap_or(error);
    let is_untrusted = innermost.downcast_ref::<io::Error>().is_some_and(tls::is_untrusted);
    match innermost.to_string() {
        why if is_untrusted => format!(
            "{why} (this is another cluster, or its root was rotated since: ask an admin for a new \
             token or digest)"
        ),
        why => why,
    }
}

fn damaged(error: impl std::error::Error + 'static) -> RemoteError {
    RemoteError::Damaged(with_causes(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_address_is_kept_until_its_manager_leaves() {
        let list = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        for (named, listed, tried) in
            [("b", "a b c", "b a c"), ("b", "a c", "a c"), ("balancer", "a c", "balancer a c")]
        {
            let context = UserContext {
                user: "ann".to_owned(),
                address: named.to_owned(),
                managers: list("a b"),
                root: String::new(),
                chain: String::new(),
                key: Sensitive::new(Vec::new()),
                is_renewable: true,
            };

            assert_eq!(context.with_managers(list(listed)).addresses(), list(tried));
        }
    }
}
