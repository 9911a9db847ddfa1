//! Verifies the OpenID Connect tokens of CI jobs.
//!
//! The keys come only from the issuer that an admin has configured, never from a URL or key in the
//! token. Only asymmetric algorithms are accepted.

mod keys;
mod verifier;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{DecodingKey, Validation};
use serde_json::Value;
use swarm_crypto::ca::token_hash;
use swarm_types::object::user::{OidcIdentity, UserToken};
use swarm_types::{ClusterId, Timestamp};
use tonic::Status;

pub(crate) use keys::Issuers;

/// Tolerated difference between the clocks of issuer and manager, in seconds.
const CLOCK_SKEW_SECS: u64 = 60;
/// Longest issuer and subject, in bytes.
const MAX_CLAIM: usize = 1024;

/// Checks the identity that an admin gives to a user.
pub(crate) fn check_identity(identity: &OidcIdentity) -> Result<(), String> {
    let OidcIdentity { issuer, subject } = identity;
    if subject.is_empty() || subject.len().max(issuer.len()) > MAX_CLAIM {
        return Err(format!("--oidc-issuer and --oidc-subject need 1 to {MAX_CLAIM} bytes each"));
    }
    if subject.contains('*') {
        return Err("--oidc-subject is compared exactly: it takes no wildcard".to_owned());
    }
    keys::secure_url(issuer).map(drop).map_err(|why| format!("invalid --oidc-issuer: {why}"))
}

impl Issuers {
    /// Verifies a token. Returns its hash, and the time from which it is refused as expired.
    pub(crate) async fn verify(
        &self,
        token: &[u8],
        identity: &OidcIdentity,
        cluster: ClusterId,
    ) -> Result<UserToken, Status> {
        let header = jsonwebtoken::decode_header(token);
        let header = header.map_err(|_| refused("it is not a signed JSON Web Token"))?;
        if !verifier::is_supported(header.alg) {
            return Err(refused("its algorithm is not one of RS*, PS*, ES256, ES384 and EdDSA"));
        }
        let key = self.key(&identity.issuer, header.kid.as_deref()).await?;
        let key = key.ok_or_else(|| refused("the user's issuer does not publish its key"))?;
        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        rules.set_issuer(&[&identity.issuer]);
        rules.set_audience(&[cluster.as_str()]);
        rules.leeway = CLOCK_SKEW_SECS;
        rules.validate_nbf = true;
        accept(token, &key, &rules, &identity.subject)
    }
}

fn accept(token: &[u8], key: &Jwk, rules: &Validation, subject: &str) -> Result<UserToken, Status> {
    verifier::install();
    let decoded = DecodingKey::from_jwk(key)
        .and_then(|key| jsonwebtoken::decode::<Value>(token, &key, rules));
    let claims = decoded.map_err(|error| refused(&reason(error.kind())))?.claims;
    if claims["sub"] != subject {
        let found = &claims["sub"];
        return Err(refused(&format!("its subject {found} is not the user's --oidc-subject")));
    }
    let expiry =
        claims["exp"].as_u64().ok_or_else(|| refused("its claim exp is not an integer"))?;
    let expiry = std::time::Duration::from_secs(expiry.saturating_add(CLOCK_SKEW_SECS + 1));
    let expires_at = Timestamp::default().after(expiry);
    // The managers remember a token until it expires.
    if expires_at > Timestamp::now().after(2 * UserToken::LIFE) {
        return Err(refused("it is valid for more than two days"));
    }
    // The hash leaves the signature out: an ECDSA signature has a second valid form.
    let signed = token.rsplitn(2, |byte| *byte == b'.').last().unwrap_or_default();
    Ok(UserToken { hash: token_hash(signed), expires_at })
}

fn reason(error: &ErrorKind) -> String {
    match error {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidIssuer => "its issuer is not the user's --oidc-issuer".to_owned(),
        ErrorKind::InvalidAudience => "its audience is not the id of this cluster".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) => format!("it lacks the claim {claim}"),
        _ => "it is malformed, or its signature is wrong".to_owned(),
    }
}

fn refused(why: &str) -> Status {
    Status::permission_denied(format!("the OIDC token is refused: {why}"))
}
