//! Decides how new settings of the cluster affect its certificate authority.
//!
//! A rotation replaces the root certificate while all nodes stay connected. This module starts a
//! rotation or replaces a running one. The leader ends it ([`crate::leader::root_rotation`]).

use swarm_crypto::ca::{self, CaError};
use swarm_types::object::cluster::{RootCa, RootRotation};
use swarm_types::spec::cluster::CaConfig;
use swarm_types::{Cluster, Timestamp};
use tonic::Status;

/// The authority that the settings require; `None` if it does not change.
pub(super) fn requested(
    old: &Cluster,
    new: &CaConfig,
    now: Timestamp,
) -> Result<Option<RootCa>, Status> {
    let Some(next) = next_root(&old.spec.ca, new, now)? else { return Ok(None) };
    let present = &old.root_ca;
    let is = |cert: &str| ca::digest_of(cert).is_ok_and(|digest| digest == next.digest());
    if present.rotation.as_ref().is_some_and(|rotation| is(&rotation.cert)) {
        return Ok(None);
    }
    let rotation = if is(&present.cert) {
        // The rotation is cancelled, and nodes return to certificates of the present root.
        None
    } else {
        Some(cross_signed(present, &next, now).map_err(|error| refused(&error))?)
    };
    let last_forced_rotation = new.force_rotate;
    Ok(Some(RootCa { rotation, last_forced_rotation, ..present.clone() }))
}

/// The root certificate from the user, or a new one if the user requested that.
fn next_root(old: &CaConfig, new: &CaConfig, now: Timestamp) -> Result<Option<ca::RootCa>, Status> {
    let has_key = !new.signing_key.expose().is_empty();
    let is_given = !new.signing_cert.is_empty() && new.signing_cert != old.signing_cert;
    if has_key {
        let given = ca::RootCa::given(&new.signing_cert, &new.signing_key, now);
        return given.map(Some).map_err(|error| refused(&error));
    }
    if is_given {
        return Err(Status::invalid_argument(
            "CAConfig.SigningCACert needs CAConfig.SigningCAKey: authorities outside the cluster \
             are not supported yet",
        ));
    }
    if new.force_rotate == old.force_rotate {
        return Ok(None);
    }
    ca::RootCa::generate(now).map(Some).map_err(|error| Status::internal(error.to_string()))
}

fn cross_signed(
    present: &RootCa,
    next: &ca::RootCa,
    now: Timestamp,
) -> Result<RootRotation, CaError> {
    let root = ca::RootCa::from_pem(&present.cert, &present.key)?;
    let cross_signed = root.cross_sign(next, now)?;
    Ok(RootRotation { cert: next.cert_pem().to_owned(), key: next.key_pem(), cross_signed })
}

fn refused(error: &CaError) -> Status {
    Status::invalid_argument(format!("the new root certificate is refused: {error}"))
}

#[cfg(test)]
mod tests {
    use swarm_types::{IdSource, Sensitive};
    use tonic::Code;

    use super::*;
    use crate::testing::empty_cluster;

    fn with(rotation: Option<RootCa>, old: &Cluster, spec: CaConfig) -> Cluster {
        let root_ca = rotation.unwrap_or_else(|| old.root_ca.clone());
        let ca = CaConfig { signing_key: Sensitive::default(), ..spec };
        let spec = swarm_types::spec::cluster::ClusterSpec { ca, ..old.spec.clone() };
        Cluster { root_ca, spec, ..old.clone() }
    }

    #[test]
    fn a_forced_rotation_makes_a_root_and_the_next_one_replaces_it() {
        let old = empty_cluster(IdSource::seeded(1).draw());
        let now = Timestamp::now();
        let ask = |old: &Cluster, force_rotate| {
            let spec = CaConfig { force_rotate, ..old.spec.ca.clone() };
            with(requested(old, &spec, now).unwrap(), old, spec)
        };

        let first = ask(&old, 1);
        let same = ask(&first, 1);
        let second = ask(&first, 2);

        assert_eq!(same, first);
        let next = |it: &Cluster| it.root_ca.rotation.clone().unwrap().cert;
        assert_ne!(next(&first), next(&second));
        for cluster in [&first, &second] {
            let RootCa { cert, key, worker_token, .. } = &cluster.root_ca;
            let present = (&old.root_ca.cert, &old.root_ca.key, &old.root_ca.worker_token);
            assert_eq!((cert, key, worker_token), present, "the present root stays until the end");
        }
    }

    #[test]
    fn a_given_root_needs_its_key_and_the_present_one_ends_a_rotation() {
        let old = empty_cluster(IdSource::seeded(1).draw());
        let now = Timestamp::now();
        let given = ca::RootCa::generate(now).unwrap();
        let of = |root: &ca::RootCa| CaConfig {
            signing_cert: root.cert_pem().to_owned(),
            signing_key: root.key_pem(),
            ..old.spec.ca.clone()
        };
        let alone = CaConfig { signing_key: Sensitive::default(), ..of(&given) };
        let foreign =
            CaConfig { signing_key: ca::RootCa::generate(now).unwrap().key_pem(), ..of(&given) };

        let begun = with(requested(&old, &of(&given), now).unwrap(), &old, of(&given));
        let again = requested(&begun, &of(&given), now).unwrap();
        let updated = requested(&begun, &begun.spec.ca, now).unwrap();
        let present = ca::RootCa::from_pem(&old.root_ca.cert, &old.root_ca.key).unwrap();
        let back = requested(&begun, &of(&present), now).unwrap().unwrap();

        assert_eq!(begun.root_ca.rotation.as_ref().unwrap().cert, given.cert_pem());
        assert_eq!((again, updated), (None, None));
        assert_eq!((back.rotation, &back.cert), (None, &old.root_ca.cert));
        for refused in [alone, foreign] {
            let refusal = requested(&old, &refused, now).unwrap_err();
            assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
        }
    }
}
