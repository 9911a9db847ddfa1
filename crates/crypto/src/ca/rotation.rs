//! CA rotation: replaces the root of a cluster while its nodes stay connected.
//!
//! Nodes trust one root at a time. The present root signs the certificate of the next one once
//! more ([`RootCa::cross_sign`]). Sent along with a node's certificate, this cross-signed
//! certificate makes certificates of the next root valid for nodes that trust the present one.

use std::time::Duration;

use rcgen::string::{Ia5String, PrintableString};
use rcgen::{BasicConstraints, DistinguishedName, DnType, DnValue, IsCa, Issuer, KeyUsagePurpose};
use swarm_types::object::cluster::RootCa as StoredRoot;
use swarm_types::object::node::TlsInfo;
use swarm_types::spec::node::NodeRole;
use swarm_types::{IdSource, Sensitive, Timestamp};
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::x509::X509Name;

use super::root::{params, parse, single};
use super::{CaError, Identity, NodeKey, RootCa, to_pem};
use crate::tls::once_valid;

/// Minimum remaining validity of a user-supplied root.
const MIN_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);
/// Maximum PEM size of a user-supplied root. Every chain repeats the root, and managers refuse longer ones
/// from nodes.
const MAX_ROOT_BYTES: usize = 4 * 1024;
/// Certificates of nodes are signed by any manager, and its clock may be behind.
const BACKDATE: i64 = 24 * 3600 * 1_000_000_000;

impl RootCa {
    /// Takes a root from a user, for a rotation.
    ///
    /// # Errors
    ///
    /// [`CaError`] as [`RootCa::from_pem`], when the root is not valid for a year from `now`, and when
    /// nodes would refuse the certificates that it signs.
    pub fn given(cert: &str, key: &Sensitive, now: Timestamp) -> Result<Self, CaError> {
        let root = Self::from_pem(cert, key)?;
        if root.cert_pem().len() > MAX_ROOT_BYTES {
            return Err(CaError::BadRoot("it is longer than 4 KiB"));
        }
        let der = single(root.cert_pem())?;
        let parsed = parse(&der)?;
        let validity = parsed.validity();
        let since = super::certificate::from_seconds(validity.not_before.timestamp());
        let until = super::certificate::from_seconds(validity.not_after.timestamp());
        if since > now || until < now.after(MIN_VALIDITY) {
            return Err(CaError::BadRoot("it must be valid now and for at least one more year"));
        }
        // Nodes could never trust such a root, and the rotation to it could not be undone.
        let mut ids = IdSource::system();
        let identity = Identity { node: ids.draw(), role: NodeRole::Manager, cluster: ids.draw() };
        let chain = root.issue(&NodeKey::generate()?.csr()?, &identity, MIN_VALIDITY, now)?;
        if once_valid(&chain, root.cert_pem(), identity.cluster).is_err() {
            return Err(CaError::BadRoot(
                "nodes refuse the certificates that it signs: it must have no name constraints",
            ));
        }
        Ok(root)
    }

    /// The certificate of the next root, signed by this one, in PEM.
    ///
    /// # Errors
    ///
    /// [`CaError::BadRoot`] when the next root's subject cannot be repeated, [`CaError::Sign`].
    pub fn cross_sign(&self, next: &Self, now: Timestamp) -> Result<String, CaError> {
        let own = single(self.cert_pem())?;
        let next_der = single(next.cert_pem())?;
        let next_root = parse(&next_der)?;
        let since = Timestamp(now.0.saturating_sub(BACKDATE));
        let mut params = params(since, self.not_after().min(next.not_after()))?;
        params.distinguished_name = subject(next_root.subject())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issuer = Issuer::from_ca_cert_der(&own.as_slice().into(), self.key().pair());
        let signed = params.signed_by(next.key().pair(), &issuer.map_err(CaError::Sign)?);
        let signed = signed.map_err(CaError::Sign)?;
        if parse(signed.der())?.subject().as_raw() != next_root.subject().as_raw() {
            return Err(CaError::BadRoot(BAD_SUBJECT));
        }
        Ok(to_pem(signed.der()))
    }
}

const BAD_SUBJECT: &str =
    "its subject must consist of single text attributes, such as /O=Example/CN=Example CA";

fn subject(name: &X509Name<'_>) -> Result<DistinguishedName, CaError> {
    let bad = || CaError::BadRoot(BAD_SUBJECT);
    let mut subject = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let kind = attribute.attr_type().iter().ok_or_else(bad)?.collect();
        let value = attribute.attr_value();
        let text = std::str::from_utf8(value.data).map_err(|_| bad())?;
        let text = match value.header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => {
                DnValue::PrintableString(PrintableString::try_from(text).map_err(|_| bad())?)
            }
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text).map_err(|_| bad())?),
            _ => return Err(bad()),
        };
        subject.push(DnType::CustomDnType(kind), text);
    }
    Ok(subject)
}

/// The root that every node should now trust, and the issuer that its certificate should have.
///
/// # Errors
///
/// [`CaError::BadRoot`].
pub fn wanted_tls_info(root: &StoredRoot) -> Result<TlsInfo, CaError> {
    let issuer = root.rotation.as_ref().map_or(&root.cert, |rotation| &rotation.cert);
    Ok(TlsInfo { trust_root: root.cert.clone(), ..super::tls_info(issuer)? })
}

#[cfg(test)]
mod tests {
    use rcgen::{GeneralSubtree, NameConstraints};
    use swarm_types::object::cluster::RootRotation;

    use super::*;
    use crate::Credentials;
    use crate::ca::NodeCertificate;
    use crate::ca::own_tls_info;
    use crate::testing::{DAY, identity, root};

    /// A node's certificate of that root, with the certificates that follow.
    fn issued(root: &RootCa, others: &[&String]) -> NodeCertificate {
        let key = NodeKey::generate().unwrap();
        let identity = identity(1, 1, NodeRole::Manager);
        let mut chain = root.issue(&key.csr().unwrap(), &identity, DAY, Timestamp::now()).unwrap();
        others.iter().for_each(|it| chain.push_str(it));
        NodeCertificate::new(chain, key).unwrap()
    }

    #[test]
    fn certificates_of_the_next_root_are_valid_under_both_and_older_ones_only_before() {
        let [old, next, last] = [(); 3].map(|()| root());
        let now = Timestamp::now();
        let second = old.cross_sign(&next, now).unwrap();
        let third = next.cross_sign(&last, now).unwrap();
        let is_valid = |node: &NodeCertificate, root: &RootCa| {
            Credentials::node(node, root.cert_pem()).is_ok()
        };

        let before = issued(&old, &[]);
        let during = issued(&next, &[&second]);
        let later = issued(&last, &[&third, &second]);

        assert_eq!([&old, &next].map(|root| is_valid(&before, root)), [true, false]);
        assert_eq!([&old, &next].map(|root| is_valid(&during, root)), [true, true]);
        assert_eq!([&old, &next, &last].map(|root| is_valid(&later, root)), [true; 3]);
    }

    #[test]
    fn a_node_names_the_issuer_of_its_certificate() {
        let [old, next] = [(); 2].map(|()| root());
        let cross = old.cross_sign(&next, Timestamp::now()).unwrap();
        let rotation = RootRotation { cert: next.cert_pem().to_owned(), ..RootRotation::default() };
        let stored = |rotation| StoredRoot {
            cert: old.cert_pem().to_owned(),
            rotation,
            ..StoredRoot::default()
        };
        let before = issued(&old, &[]);
        let during = issued(&next, &[&cross]);
        let own = |node: &NodeCertificate| own_tls_info(&node.chain, old.cert_pem()).unwrap();

        assert_eq!(own(&before), wanted_tls_info(&stored(None)).unwrap());
        assert_eq!(own(&during), wanted_tls_info(&stored(Some(rotation))).unwrap());
        assert_ne!(own(&before), own(&during));
    }

    #[test]
    fn a_given_root_keeps_its_subject_and_must_last() {
        let old = root();
        let key = NodeKey::generate().unwrap();
        let now = Timestamp::now();
        let made = |life: Duration| {
            let mut params = params(now, now.after(life)).unwrap();
            params
                .distinguished_name
                .push(DnType::CountryName, DnValue::PrintableString("DE".try_into().unwrap()));
            params.distinguished_name.push(DnType::CommonName, "Example CA");
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            to_pem(params.self_signed(key.pair()).unwrap().der())
        };

        let given = RootCa::given(&made(2 * MIN_VALIDITY), &key.to_pem(), now).unwrap();
        let cross = old.cross_sign(&given, now).unwrap();

        assert!(Credentials::node(&issued(&given, &[&cross]), old.cert_pem()).is_ok());
        assert!(RootCa::given(&made(MIN_VALIDITY / 2), &key.to_pem(), now).is_err());
        let other = NodeKey::generate().unwrap().to_pem();
        assert!(RootCa::given(&made(2 * MIN_VALIDITY), &other, now).is_err());
    }

    #[test]
    fn given_root_must_sign_certificates_that_nodes_accept() {
        let key = NodeKey::generate().unwrap();
        let now = Timestamp::now();
        let mut params = params(now, now.after(2 * MIN_VALIDITY)).unwrap();
        params.distinguished_name.push(DnType::CommonName, "Example CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.com".to_owned())],
            excluded_subtrees: Vec::new(),
        });
        let limited = to_pem(params.self_signed(key.pair()).unwrap().der());

        let refused = RootCa::given(&limited, &key.to_pem(), now);

        assert!(matches!(refused, Err(CaError::BadRoot(_))));
    }
}
