//! The tasks of a renamed service serve until its successor is ready.

use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::{FailureAction, PortConfig};

use super::writers::writer;
use super::*;

fn routed(mut it: StackServiceSpec) -> StackServiceSpec {
    let labels = [("swarm.https", "shop.internal"), ("swarm.https.port", "80")];
    it.spec.annotations.labels.extend(labels.map(|(key, value)| (key.into(), value.into())));
    it
}

fn published(mut it: StackServiceSpec) -> StackServiceSpec {
    it.spec.endpoint.ports = vec![PortConfig { target: 80, published: 8080, ..Default::default() }];
    it
}

fn pruning() -> DeployOptions {
    DeployOptions { prune: true, progress_deadline: 30 * SECOND, ..DeployOptions::default() }
}

impl Rig {
    /// Runs `service` on a node with an ingress network.
    fn serving(service: StackServiceSpec) -> Self {
        let mut rig = Self::new(1);
        rig.world.set_history_limit(5);
        rig.world.network(|it: &mut NetworkSpec| it.ingress = true);
        assert_eq!(rig.deploy(&stack([service])), Completed);
        rig
    }

    /// The images of the stack's tasks that get requests.
    fn answering(&self) -> Vec<String> {
        let view = self.world.view();
        let serving = view.tasks().filter(|it| it.wanted() && it.status.is_healthy());
        let mut images = Vec::from_iter(serving.map(|it| image(it)));
        images.retain(|it| it.starts_with("app:"));
        images.sort();
        images.dedup();
        images
    }

    /// As [`Self::finish`], but fails if no task answers at some time.
    fn finish_without_gap(&mut self) -> DeploymentState {
        while self.newest().state.is_active() {
            self.world.settle();
            assert!(!self.answering().is_empty(), "{:#?}", self.newest());
            self.pass(1);
        }
        self.newest().state
    }
}

#[test]
fn rename_and_its_rollback_leave_no_gap() {
    for expose in [routed, published] {
        // The rollback creates a service whose name sorts before that of the port's holder.
        let mut rig = Rig::serving(expose(service("site", "app:1")));
        let old = rig.service("site").id;

        rig.submit(&stack([expose(service("web", "app:2"))]), pruning());
        assert_eq!(rig.finish_without_gap(), Completed);
        assert_eq!(rig.service("web").predecessors, [old]);
        assert_eq!(rig.answering(), ["app:2"]);

        let plan = rig.plan_rollback(RollbackTarget::Previous).unwrap();
        rig.propose(&plan);
        assert_eq!(rig.finish_without_gap(), Completed);
        assert_eq!(rig.answering(), ["app:1"]);
    }
}

#[test]
fn failed_rename_rolls_back_without_a_gap() {
    for image in ["app:crash", "app:missing"] {
        let mut rig = Rig::serving(routed(service("site", "app:1")));
        let old = rig.service("site").id;

        rig.submit(&stack([routed(service("web", image))]), pruning());

        assert_eq!(rig.finish_without_gap(), RolledBack, "{image}");
        assert!(rig.service("site").predecessors.contains(&old), "{image}");
        assert!(rig.world.wanted(old).is_empty(), "{image}");
    }
}

#[test]
fn old_tasks_outlast_a_paused_rename_but_not_their_successor() {
    let mut rig = Rig::serving(routed(service("site", "app:1")));
    let options = DeployOptions { failure_action: FailureAction::Pause, ..pruning() };

    rig.submit(&stack([routed(service("web", "app:missing"))]), options);
    assert_eq!(rig.finish_without_gap(), Failed);
    rig.pass(60);
    assert_eq!(rig.answering(), ["app:1"]);

    rig.world.change(Change::RemoveService(rig.service("web").id));
    rig.pass(2);
    assert!(rig.answering().is_empty());
}

#[test]
fn old_tasks_stop_at_once_if_they_must_or_have_no_successor() {
    let on_host = |mut it: StackServiceSpec| {
        it.spec.endpoint = crate::world::host_port(9000);
        it.spec.mode = ServiceMode::Replicated { replicas: 1 };
        routed(it)
    };
    let mut protected = routed(service("site", "app:1"));
    protected.spec.annotations.labels.insert("swarm.https.allow".into(), "10.0.0.0/8".into());
    for (case, old, new) in [
        ("volume", routed(writer("site", "app:1", "pg")), routed(writer("web", "app:2", "pg"))),
        (
            "other data",
            published(writer("site", "app:1", "pg")),
            published(service("web", "app:2")),
        ),
        ("host port", on_host(service("site", "app:1")), on_host(service("web", "app:2"))),
        ("opened route", protected, routed(service("web", "app:2"))),
        ("unrelated", routed(service("site", "app:1")), service("web", "app:2")),
    ] {
        let mut rig = Rig::serving(old);
        let old = rig.service("site").id;

        rig.submit(&stack([new]), pruning());
        rig.world.settle();
        rig.world.pass(SECOND);
        rig.world.settle();

        assert!(rig.world.wanted(old).is_empty(), "{case}");
        assert_eq!(rig.finish(), Completed, "{case}");
    }
}
