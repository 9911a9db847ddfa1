//! The root CA: creates its own certificate, and signs the certificates of nodes.

use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, PublicKeyData,
    SerialNumber,
};
use sha2::{Digest, Sha256};
use swarm_types::object::node::TlsInfo;
use swarm_types::{Cluster, Sensitive, Timestamp, defaults};
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::base36::{DIGEST_LEN, base36};
use super::certificate::{ROOT_NAME, from_seconds};
use super::{CaError, Fingerprint, Identity, NodeKey, from_pem, to_pem};

/// Life of a root: 20 years.
pub(crate) const ROOT_CA_EXPIRY: Duration = Duration::from_secs(630_720_000);
/// Minimum lifetime of a node certificate. A shorter requested lifetime is replaced by the default.
const MIN_CERT_EXPIRY: Duration = Duration::from_secs(3600);
/// Maximum size of a certificate request.
const MAX_CSR_BYTES: usize = 8 * 1024;

/// Length of an uncompressed point on the curve P-256.
const POINT_LEN: usize = 65;

/// A root with its key: the authority of a cluster.
pub struct RootCa {
    pem: String,
    der: Vec<u8>,
    not_after: Timestamp,
    key: NodeKey,
}

/// Digest of a root certificate as join tokens carry it: SHA-256 of its PEM, in base 36.
///
/// # Errors
///
/// [`CaError::BadRoot`] when the text is not exactly one certificate.
pub fn digest_of(root_pem: &str) -> Result<String, CaError> {
    Ok(digest_of_der(&single(root_pem)?))
}

/// The root certificate that a node trusts, and the issuer of its own.
///
/// # Errors
///
/// [`CaError::BadRoot`] when the text is not exactly one certificate.
pub fn tls_info(root_pem: &str) -> Result<TlsInfo, CaError> {
    let der = single(root_pem)?;
    let root = parse(&der)?;
    Ok(TlsInfo {
        trust_root: root_pem.to_owned(),
        issuer_subject: root.subject().as_raw().to_vec(),
        issuer_public_key: root.public_key().raw.to_vec(),
    })
}

/// Returns the root that a node trusts, and the issuer of the node's certificate: the root or
/// another certificate of the chain.
///
/// # Errors
///
/// [`CaError`] when no certificate of the chain or root signed the node's certificate.
pub fn own_tls_info(chain_pem: &str, root_pem: &str) -> Result<TlsInfo, CaError> {
    let chain = from_pem(chain_pem).ok_or(CaError::BadRequest("the chain is not PEM"))?;
    let (leaf, others) = chain.split_first().ok_or(CaError::BadRequest("the chain is empty"))?;
    let leaf = parse(leaf)?;
    let roots = from_pem(root_pem).unwrap_or_default();
    for issuer in others.iter().chain(&roots) {
        let issuer = parse(issuer)?;
        if issuer.subject().as_raw() == leaf.issuer().as_raw()
            && leaf.verify_signature(Some(issuer.public_key())).is_ok()
        {
            return Ok(TlsInfo {
                trust_root: root_pem.to_owned(),
                issuer_subject: leaf.issuer().as_raw().to_vec(),
                issuer_public_key: issuer.public_key().raw.to_vec(),
            });
        }
    }
    Err(CaError::BadRoot("it did not sign the node's certificate"))
}

pub(crate) fn digest_of_der(root: &[u8]) -> String {
    base36(&Sha256::digest(to_pem(root)), DIGEST_LEN)
}

impl RootCa {
    /// Makes a new root, valid for 20 years.
    ///
    /// # Errors
    ///
    /// [`CaError::Sign`] when the system has no randomness or `now` is out of range.
    pub fn generate(now: Timestamp) -> Result<Self, CaError> {
        let key = NodeKey::generate()?;
        let mut params = params(now, now.after(ROOT_CA_EXPIRY))?;
        params.distinguished_name.push(DnType::CommonName, ROOT_NAME);
        // Allows one certificate authority below this one: during a rotation, the present root
        // signs the next one.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let root = params.self_signed(key.pair()).map_err(CaError::Sign)?;
        Self::from_parts(root.der(), key)
    }

    /// Takes a root and its key from PEM.
    ///
    /// # Errors
    ///
    /// [`CaError::BadRoot`], [`CaError::BadKey`] or [`CaError::Mismatch`].
    pub fn from_pem(cert: &str, key: &Sensitive) -> Result<Self, CaError> {
        Self::from_parts(&single(cert)?, NodeKey::from_pem(key)?)
    }

    fn from_parts(der: &[u8], key: NodeKey) -> Result<Self, CaError> {
        let parsed = parse(der)?;
        if !parsed.is_ca() {
            return Err(CaError::BadRoot("it may not sign certificates"));
        }
        if Fingerprint::of(parsed.public_key().raw) != key.fingerprint() {
            return Err(CaError::Mismatch);
        }
        let not_after = from_seconds(parsed.validity().not_after.timestamp());
        Ok(Self { pem: to_pem(der), der: der.to_vec(), not_after, key })
    }

    /// The certificate in PEM: what everyone in the cluster trusts.
    #[must_use]
    pub fn cert_pem(&self) -> &str {
        &self.pem
    }

    /// The key in PEM, for the replicated state.
    #[must_use]
    pub fn key_pem(&self) -> Sensitive {
        self.key.to_pem()
    }

    pub(super) const fn key(&self) -> &NodeKey {
        &self.key
    }

    pub(super) const fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// The digest join tokens carry.
    #[must_use]
    pub fn digest(&self) -> String {
        digest_of_der(&self.der)
    }

    /// Signs a node's certificate and returns its chain in PEM, the node's own first.
    ///
    /// Only the public key is taken from the request. The certificate is valid from an hour before `now`, to
    /// tolerate clock skew, until `valid_for` after `now`. A `valid_for` under an hour means the default of
    /// 90 days. No certificate outlives the root.
    ///
    /// # Errors
    ///
    /// [`CaError::BadRequest`] when the request is malformed, its signature is wrong or its key
    /// is not on P-256; [`CaError::BadRoot`] when this root has expired; [`CaError::Sign`] when
    /// signing fails.
    pub fn issue(
        &self,
        csr: &[u8],
        identity: &Identity,
        valid_for: Duration,
        now: Timestamp,
    ) -> Result<String, CaError> {
        let request = read_request(csr)?;
        let life = if valid_for < MIN_CERT_EXPIRY { defaults::NODE_CERT_EXPIRY } else { valid_for };
        let mut params = self.leaf(now, now.after(life))?;
        params.subject_alt_names = CertificateParams::new(identity.alternative_names())
            .map_err(CaError::Sign)?
            .subject_alt_names;
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, identity.cluster.as_str());
        subject.push(DnType::OrganizationalUnitName, identity.unit());
        subject.push(DnType::CommonName, identity.node.as_str());
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&params, &request.public_key)
    }

    /// Settings of a certificate that signs no others. It does not outlive the root.
    pub(crate) fn leaf(
        &self,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<CertificateParams, CaError> {
        if self.not_after <= now {
            return Err(CaError::BadRoot("it has expired"));
        }
        let mut params = params(now, until.min(self.not_after))?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    /// The certificate in PEM.
    pub(crate) fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<String, CaError> {
        let issuer = Issuer::from_ca_cert_der(&self.der.as_slice().into(), self.key.pair());
        let signed = params.signed_by(key, &issuer.map_err(CaError::Sign)?);
        Ok(to_pem(signed.map_err(CaError::Sign)?.der()))
    }
}

impl fmt::Debug for RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootCa").field("digest", &self.digest()).finish_non_exhaustive()
    }
}

/// Settings that all of our certificates share.
pub(crate) fn params(now: Timestamp, not_after: Timestamp) -> Result<CertificateParams, CaError> {
    // A host without a battery-backed clock starts in 1970, and many programs cannot read earlier
    // dates.
    let backdated = Timestamp(now.0.saturating_sub(nanos(Cluster::CERT_BACKDATE)).max(0));
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = date(backdated)?;
    params.not_after = date(not_after)?;
    let mut serial: [u8; 16] = UnwrapErr(SysRng).random();
    // A serial number is positive and has no leading zero byte.
    serial[0] = serial[0] & 0x7f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

/// The fingerprint of the key that a certificate request is for, and that signed it.
///
/// # Errors
///
/// [`CaError::BadRequest`], as [`RootCa::issue`].
pub fn requested_key(csr: &[u8]) -> Result<Fingerprint, CaError> {
    let key = read_request(csr)?.public_key;
    Ok(Fingerprint::of(&key.subject_public_key_info()))
}

/// Verifies a certificate request and returns its common name, if that is plain text. The name is the
/// challenge passed to [`NodeKey::csr_with`].
///
/// # Errors
///
/// [`CaError::BadRequest`], as [`RootCa::issue`].
pub fn requested_name(csr: &[u8]) -> Result<Option<String>, CaError> {
    let request = read_request(csr)?;
    match request.params.distinguished_name.get(&DnType::CommonName) {
        Some(DnValue::Utf8String(name)) => Ok(Some(name.clone())),
        _ => Ok(None),
    }
}

/// A request whose signature shows that its sender has the key.
pub(super) fn read_request(csr: &[u8]) -> Result<CertificateSigningRequestParams, CaError> {
    if csr.len() > MAX_CSR_BYTES {
        return Err(CaError::BadRequest("it is too long"));
    }
    let request = CertificateSigningRequestParams::from_der(&csr.into())
        .map_err(|_| CaError::BadRequest("it is malformed or its signature is wrong"))?;
    // The request names the signature's algorithm, which does not determine the key's curve. The
    // length of the point does.
    let key = &request.public_key;
    let on_curve = key.der_bytes().len() == POINT_LEN;
    if !on_curve || key.algorithm() != &rcgen::PKCS_ECDSA_P256_SHA256 {
        return Err(CaError::BadRequest("its key is not on the curve P-256"));
    }
    Ok(request)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

fn date(at: Timestamp) -> Result<OffsetDateTime, CaError> {
    OffsetDateTime::from_unix_timestamp_nanos(at.0.into())
        .map_err(|_| CaError::Sign(rcgen::Error::Time))
}

/// When a root certificate in PEM expires.
///
/// # Errors
///
/// [`CaError::BadRoot`] if it is not exactly one certificate.
pub fn root_expiry(cert: &str) -> Result<Timestamp, CaError> {
    Ok(from_seconds(parse(&single(cert)?)?.validity().not_after.timestamp()))
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CaError> {
    let parsed = X509Certificate::from_der(der);
    parsed.map(|(_, root)| root).map_err(|_| CaError::BadRoot("it is not an X.509 certificate"))
}

pub(super) fn single(pem: &str) -> Result<Vec<u8>, CaError> {
    let mut certificates = from_pem(pem).ok_or(CaError::BadRoot("it is not PEM"))?;
    match (certificates.pop(), certificates.pop()) {
        (Some(der), None) => Ok(der),
        _ => Err(CaError::BadRoot("it is not exactly one certificate")),
    }
}
