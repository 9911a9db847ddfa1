//! The manager's own key, which exists once the cluster has an unlock key.
//!
//! The node's first key is on the disk in clear, because a locked manager works as a worker with it.
//! The manager therefore creates a key of its own, which is written only sealed with the keys of the
//! store. The first key then gives the rights of a worker. Each new unlock key brings a new manager's
//! key, because a copy of the disk may be readable with the former unlock key.

use std::time::Duration;

use swarm_crypto::Sealer;
use swarm_crypto::ca::{
    FilesError, Fingerprint, NodeCertificate, NodeKey, SealedCertificates, Unsealed, own_tls_info,
};
use swarm_crypto::tls::Credentials;
use swarm_manager::Authority;
use swarm_types::spec::node::NodeRole;
use swarm_types::text::with_causes;
use swarm_types::{Node, Timestamp};

use crate::NodeError;
use crate::identity::NodeIdentity;
use crate::renewal::{is_half_over, is_same_issuer};
use crate::state_dir::StateDir;

/// Maximum interval between checks of the certificate's age.
pub(crate) const LOOK: Duration = Duration::from_secs(60);
/// The same while the node does not know which key the cluster has.
pub(crate) const LOOK_UNSETTLED: Duration = Duration::from_secs(5);

/// The manager's own key and certificate.
#[derive(Debug)]
pub(crate) struct OwnKey {
    pub(crate) file: SealedCertificates,
    pub(crate) authority: Authority,
    /// Credentials of the manager. They equal the node's credentials until the manager has its own key.
    pub(crate) credentials: Credentials,
    /// The key that this process has committed last, with the log index of that commit.
    pub(crate) committed: Option<(Fingerprint, u64)>,
}

/// Uses the key that the manager had when it was stopped.
pub(crate) fn load(
    dir: &StateDir,
    identity: &NodeIdentity,
    sealer: &Sealer,
) -> Result<(), NodeError> {
    let stored = dir.manager_keys().load(sealer).map_err(NodeError::certificates)?;
    // Of two keys, the cluster may not know the second one yet.
    let presented = identity.manager.show_own(stored.certificates.first(), &identity.root_pem);
    if let Err(error) = presented {
        // The manager signs it again once its store is open.
        tracing::warn!(%error, "the certificate of the manager's key is not used");
    }
    Ok(())
}

impl OwnKey {
    /// Uses the key that the cluster knows, and keeps its certificate valid. With autolock
    /// (`is_locked`) it also replaces a key that is missing or sealed with an older store key.
    ///
    /// `node` comes from the session, because the manager's own replica may be behind. Returns false
    /// while the file needs the older store key, or a key change is unfinished without a session.
    pub(crate) async fn follow(
        &mut self,
        sealer: &Sealer,
        is_locked: bool,
        node: Option<&Node>,
    ) -> Result<bool, String> {
        let stored = reseal(&self.file, sealer, is_locked).map_err(|error| with_causes(&error))?;
        let mut all = stored.certificates;
        let is_new = stored.is_newest;
        let Some(node) = node else {
            // The first key of the manager, which the cluster may know only by the node's key.
            let is_first = all.len() == 1 && !self.authority.has_manager_key();
            let is_settled = is_new && all.len() < 2 && !is_first;
            let newest = all.last().map(|it| it.certificate.fingerprint);
            let is_committed = self.committed.is_some_and(|(key, _)| Some(key) == newest);
            if (all.len() > 1 || is_first) && !is_committed {
                // Managers accept only the key that the cluster has stored. Without a session the node
                // cannot ask which key that is, so it tries the keys in turn.
                let presented = self.credentials.certificate().map(|it| it.fingerprint);
                all.retain(|it| Some(it.certificate.fingerprint) != presented);
                if is_first && all.is_empty() {
                    self.show(None)?;
                }
            }
            if let Some(own) = all.pop() {
                self.show(Some(&own))?;
            }
            return Ok(is_settled);
        };
        if node.role != NodeRole::Manager {
            return Ok(true);
        }
        // A session may report the node as it was before the commit, with a key that managers now refuse.
        let newer = self.committed.filter(|(_, index)| *index > node.meta.version);
        let key = newer.as_ref().map_or(&node.manager_key[..], |(key, _)| &key.0);
        let is_known = |it: &NodeCertificate| it.certificate.fingerprint.0 == *key;
        let newest = all.pop();
        let is_older_left = !all.is_empty();
        let older = all.into_iter().find(is_known);
        match newest {
            Some(newest) if is_known(&newest) && is_new => {
                // Drop the older key from the file: a restart would show it, and the cluster would
                // refuse it.
                if is_older_left {
                    self.vouch(newest.certificate.fingerprint, self.authority.applied());
                }
                self.renew(newest, is_older_left, sealer)?;
            }
            // The key was stored, but the cluster does not know it yet, or forgot it with a demotion.
            // It must stay in the file: `node` may be older than the commit of this key.
            Some(newest) if !is_known(&newest) => {
                // Use the known key until then: managers refuse an unknown one.
                self.show(older.as_ref())?;
                self.make_known(&newest).await?;
                return Ok(is_new);
            }
            known => {
                self.show(known.as_ref())?;
                if is_locked {
                    self.replace(known.as_ref(), sealer).await?;
                }
            }
        }
        Ok(true)
    }

    /// Creates a key. The former key stays in the file until the cluster knows the new one.
    async fn replace(
        &mut self,
        before: Option<&NodeCertificate>,
        sealer: &Sealer,
    ) -> Result<(), String> {
        let key = NodeKey::generate().map_err(|error| with_causes(&error))?;
        let next = self.sign(key)?;
        let all: Vec<_> = before.into_iter().chain([&next]).collect();
        self.file.save(sealer, &all).map_err(|error| with_causes(&error))?;
        self.make_known(&next).await
    }

    async fn make_known(&mut self, next: &NodeCertificate) -> Result<(), String> {
        let key = next.certificate.fingerprint;
        let known = self.authority.set_manager_key(key).await;
        let as_of = known.map_err(|refusal| refusal.message().to_owned())?;
        self.committed = Some((key, as_of));
        self.vouch(key, as_of);
        self.show(Some(next))?;
        tracing::info!("this manager has another key, which only the unlock key opens");
        Ok(())
    }

    /// Signs a voucher for the next key with the present key, for managers that do not know the
    /// next key yet and have no leader to ask.
    fn vouch(&self, next: Fingerprint, as_of: u64) {
        let voucher = self.credentials.vouch(next, as_of).map_err(|error| with_causes(&error));
        let add = |der| self.credentials.vouchers().add([der]).map_err(|error| with_causes(&error));
        if let Err(why) = voucher.and_then(add) {
            tracing::warn!(why, "the manager's previous key does not vouch for the next one");
        }
    }

    fn renew(
        &self,
        mut own: NodeCertificate,
        is_older_left: bool,
        sealer: &Sealer,
    ) -> Result<(), String> {
        let is_due = is_half_over(&own.certificate) || self.has_other_issuer(&own);
        if is_due {
            own = self.sign(own.key)?;
        }
        if is_due || is_older_left {
            self.file.save(sealer, &[&own]).map_err(|error| with_causes(&error))?;
        }
        self.show(Some(&own))
    }

    /// Whether the root was replaced, or is being replaced, since the certificate was signed.
    fn has_other_issuer(&self, own: &NodeCertificate) -> bool {
        let issuer = own_tls_info(&own.chain, &self.root());
        let wanted = self.authority.wanted_tls_info();
        wanted.is_some_and(|wanted| !issuer.is_ok_and(|issuer| is_same_issuer(&issuer, &wanted)))
    }

    /// Root certificate to trust. The replica has a new root a moment before the node, so the
    /// replica's root comes first.
    fn root(&self) -> String {
        let known = self.authority.wanted_tls_info().unwrap_or_else(|| self.credentials.tls_info());
        known.trust_root
    }

    /// Presents the key. An expired certificate is renewed in memory only: saving would seal the
    /// file with the newest store key, and hide that the manager's key is due for replacement.
    fn show(&self, own: Option<&NodeCertificate>) -> Result<(), String> {
        let renewed = match own {
            Some(own) if own.certificate.flaw(Timestamp::now()).is_some() => {
                let key = NodeKey::from_pem(&own.key.to_pem());
                Some(self.sign(key.map_err(|error| with_causes(&error))?)?)
            }
            _ => None,
        };
        let presented = self.credentials.show_own(renewed.as_ref().or(own), &self.root());
        presented.map_err(|error| with_causes(&error))
    }

    /// Signs a certificate even if the replica doesn't know the key, because the replica can only
    /// catch up once the manager presents it. Managers still refuse a key that was never committed.
    fn sign(&self, key: NodeKey) -> Result<NodeCertificate, String> {
        let csr = key.csr().map_err(|error| with_causes(&error))?;
        let chain = self.authority.sign_manager_key(&csr);
        let chain = chain.map_err(|refusal| refusal.message().to_owned())?;
        NodeCertificate::new(chain, key).map_err(|error| with_causes(&error))
    }
}

/// Loads the file. If autolock is off, also seals it with the newest store key, because a rotation in
/// progress will delete the older key. With autolock, `replace` rewrites the file.
fn reseal(
    file: &SealedCertificates,
    sealer: &Sealer,
    is_locked: bool,
) -> Result<Unsealed, FilesError> {
    let stored = file.load(sealer)?;
    if is_locked || stored.is_newest {
        return Ok(stored);
    }
    if !stored.certificates.is_empty() {
        file.save(sealer, &Vec::from_iter(&stored.certificates))?;
    }
    Ok(Unsealed { is_newest: true, ..stored })
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use swarm_crypto::ca::RootCa;
    use swarm_crypto::{Identity, KeyFile, UnlockKey};
    use swarm_raft::{Dial, Raft};
    use swarm_types::IdSource;
    use swarm_types::spec::cluster::ClusterSpec;
    use swarm_types::spec::node::Availability;

    use super::*;
    use crate::new_cluster::{Content, NetworkSettings, bootstrap_objects};

    /// The only manager of a cluster, with its first own key.
    struct World {
        own: OwnKey,
        raft: Raft,
        keys: KeyFile,
        dir: tempfile::TempDir,
    }

    impl World {
        async fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let ids = &mut IdSource::seeded(1);
            let spec = ClusterSpec::default();
            let network = NetworkSettings::default();
            let new =
                bootstrap_objects(Availability::Active, spec, &network, ids, Timestamp::now());
            let new = new.unwrap();
            let options = swarm_raft::Options {
                dial: Dial::nowhere(),
                ..swarm_raft::Options::new(dir.path().join("raft"), new.node, "a:1".into())
            };
            let keys = KeyFile::load_or_create(&dir.path().join("key")).unwrap();
            let Content::New(first) = new.content else { panic!("a new cluster") };
            let raft = Raft::bootstrap(options, keys.sealer(), first).await.unwrap();
            let mut own = OwnKey {
                committed: None,
                file: SealedCertificates::at(dir.path().join("own")),
                authority: Authority::new(new.node, raft.clone()),
                credentials: Credentials::node(&new.certificate, &new.root_pem).unwrap(),
            };
            own.replace(None, &keys.sealer()).await.unwrap();
            Self { own, raft, keys, dir }
        }

        async fn node(&self) -> Node {
            let id = self.own.credentials.certificate().unwrap().identity.node;
            let snapshot = self.raft.read(Instant::now() + LOOK).await.unwrap();
            Node::clone(snapshot.node(&id).unwrap())
        }

        fn stored(&self) -> Vec<NodeCertificate> {
            self.own.file.load(&self.keys.sealer()).unwrap().certificates
        }

        /// Restarts the manager with an unfinished key change and expired certificates. Returns the
        /// key that the replica knows, and then the next one.
        fn restart_expired_in_key_change(&mut self) -> [Fingerprint; 2] {
            let snapshot = self.raft.snapshot();
            let ca = &snapshot.cluster().unwrap().root_ca;
            let root = RootCa::from_pem(&ca.cert, &ca.key).unwrap();
            let current = self.stored().remove(0);
            let identity = current.certificate.identity;
            let life = swarm_types::defaults::NODE_CERT_EXPIRY;
            let signed_at = Timestamp::now().before(life * 2);
            let [current, next] = [current.key, NodeKey::generate().unwrap()].map(|key| {
                let chain = root.issue(&key.csr().unwrap(), &identity, life, signed_at).unwrap();
                NodeCertificate::new(chain, key).unwrap()
            });
            self.own.file.save(&self.keys.sealer(), &[&current, &next]).unwrap();
            self.own.credentials.show_own(Some(&current), &self.own.root()).unwrap();
            self.own.committed = None;
            [current.certificate.fingerprint, next.certificate.fingerprint]
        }

        fn assert_presents_valid(&self, key: Fingerprint) {
            let presented = self.own.credentials.certificate().unwrap();
            assert_eq!(presented.fingerprint, key);
            assert_eq!(presented.flaw(Timestamp::now()), None);
        }
    }

    #[tokio::test]
    async fn expired_keys_are_tried_in_turn_with_valid_certificates() {
        let mut world = World::new().await;
        let [current, next] = world.restart_expired_in_key_change();
        let sealer = world.keys.sealer();

        for key in [next, current] {
            world.own.follow(&sealer, true, None).await.unwrap();
            world.assert_presents_valid(key);
        }
        world.raft.shutdown().await;
    }

    #[tokio::test]
    async fn expired_key_is_committed_with_a_valid_certificate() {
        let mut world = World::new().await;
        let [current, _] = world.restart_expired_in_key_change();
        let node = world.node().await;
        let sealer = world.keys.sealer();
        // Without a store the commit fails, so the manager stays on the key that it commits with.
        world.raft.shutdown().await;

        world.own.follow(&sealer, true, Some(&node)).await.unwrap_err();

        world.assert_presents_valid(current);
    }

    #[tokio::test]
    async fn expired_key_is_renewed_before_the_replica_has_its_commit() {
        let mut world = World::new().await;
        let [_, next] = world.restart_expired_in_key_change();
        let node = Node { manager_key: next.0.to_vec(), ..world.node().await };
        let sealer = world.keys.sealer();

        world.own.follow(&sealer, true, Some(&node)).await.unwrap();

        world.assert_presents_valid(next);
        assert_eq!(world.stored()[0].certificate.flaw(Timestamp::now()), None);
        world.raft.shutdown().await;
    }

    #[tokio::test]
    async fn committed_key_outlives_a_rotation_before_the_session_reports_it() {
        let mut world = World::new().await;
        let outdated = world.node().await;
        let stored = world.stored();
        world.own.replace(stored.first(), &world.keys.sealer()).await.unwrap();
        let committed = world.stored()[1].certificate.fingerprint;
        // The manager restarts.
        world.own.committed = None;
        world.keys.rotate(&world.dir.path().join("key"), UnlockKey::generate()).unwrap();
        let sealer = world.keys.sealer();

        assert_eq!(world.own.follow(&sealer, true, Some(&outdated)).await, Ok(false));
        assert_eq!(world.stored()[1].certificate.fingerprint, committed);

        assert_eq!(world.own.follow(&sealer, true, Some(&outdated)).await, Ok(true));
        assert_ne!(world.node().await.manager_key, committed.0);
        world.raft.shutdown().await;
    }

    #[tokio::test]
    async fn revoked_key_is_not_presented_again() {
        let mut world = World::new().await;
        let outdated = world.node().await;
        let stored = world.stored();
        let sealer = world.keys.sealer();
        world.own.replace(stored.first(), &sealer).await.unwrap();
        let current = world.node().await;
        world.raft.shutdown().await;

        for node in [None, Some(&outdated)] {
            world.own.follow(&sealer, true, node).await.unwrap();
            assert_eq!(
                current.manager_key,
                world.own.credentials.certificate().unwrap().fingerprint.0
            );
        }
    }

    #[tokio::test]
    async fn interrupted_key_change_ends_without_autolock() {
        let mut world = World::new().await;
        let sealer = world.keys.sealer();
        let key = NodeKey::generate().unwrap();
        let next = world.own.sign(key).unwrap();
        world.own.file.save(&sealer, &[&world.stored()[0], &next]).unwrap();

        for _ in 0..2 {
            let node = world.node().await;
            world.own.follow(&sealer, false, Some(&node)).await.unwrap();
        }

        assert_eq!(world.node().await.manager_key, next.certificate.fingerprint.0);
        assert_eq!(world.stored().len(), 1);
        world.raft.shutdown().await;
    }

    #[test]
    fn key_outlives_a_rotation_that_ends_without_autolock() {
        let dir = tempfile::tempdir().unwrap();
        let mut ids = IdSource::seeded(1);
        let now = Timestamp::now();
        let identity = Identity { node: ids.draw(), role: NodeRole::Manager, cluster: ids.draw() };
        let root = RootCa::generate(now).unwrap();
        let key = NodeKey::generate().unwrap();
        let chain = root
            .issue(&key.csr().unwrap(), &identity, swarm_types::defaults::NODE_CERT_EXPIRY, now)
            .unwrap();
        let file = SealedCertificates::at(dir.path().join("own"));
        let path = dir.path().join("key");
        let mut keys = KeyFile::load_or_create(&path).unwrap();
        file.save(&keys.sealer(), &[&NodeCertificate::new(chain, key).unwrap()]).unwrap();
        keys.rotate(&path, UnlockKey::generate()).unwrap();
        assert!(!reseal(&file, &keys.sealer(), true).unwrap().is_newest);

        assert!(reseal(&file, &keys.sealer(), false).unwrap().is_newest);
        keys.finish(&path).unwrap();

        assert_eq!(file.load(&keys.sealer()).unwrap().certificates.len(), 1);
    }
}
