//! The leader admits each write, so admission must not read the services that a write does not concern.

use std::time::{Duration, Instant};

use swarm_access::Caller;
use swarm_planner::{AdmissionContext, ConflictPolicy, ReplacedBinds, Submission, admit};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, IdSource, Service};

use crate::world::World;

fn spec(name: String) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    spec.annotations.name = name;
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        "web:1".clone_into(&mut container.image);
    }
    spec
}

#[test]
fn a_new_service_is_admitted_as_fast_beside_many_as_beside_few() {
    let mut world = World::new(1);
    let create =
        |n| Change::CreateService(Box::new(Service::new(world.id(), spec(format!("s{n}")))));
    let changes = Vec::from_iter((0..20_000).map(create));
    let views = [&changes[..200], &changes[..]]
        .map(|it| it.chunks(200).fold(world.view(), |view, changes| view.after(changes).unwrap()));
    let caller = &Caller::local_admin();
    let policy = &ConflictPolicy::default();
    let mut first_of_stack = spec("shop_new".to_owned());
    first_of_stack.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());

    for new in [spec("new".to_owned()), first_of_stack] {
        // The fastest of many tries does not depend on the load of the machine.
        let mut fastest = [Duration::MAX; 2];

        for _ in 0..200 {
            for (view, fastest) in views.iter().zip(&mut fastest) {
                let submission = Submission::CreateService(world.id(), new.clone());
                let images = &Default::default();
                let cx = AdmissionContext {
                    view,
                    caller,
                    policy,
                    images,
                    binds: &ReplacedBinds::new(),
                    now: world.now,
                };
                let start = Instant::now();
                admit(cx, submission, &mut IdSource::seeded(2)).unwrap();
                *fastest = start.elapsed().min(*fastest);
            }
        }

        let [few, many] = fastest;
        assert!(many < few * 4, "{few:?} beside 200 services, {many:?} beside 20,000");
    }
}
