//! What a route waits for.

use std::time::Duration;

use swarm_planner::route_statuses;
use swarm_types::fault::CertificateFault;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::certificate::{Attempts, Certificate, CertificateSource, Issued, KeyPair};
use swarm_types::object::task::ContainerStatus;
use swarm_types::route::{LABEL, PORT_LABEL, RouteNeed, RouteStatus};
use swarm_types::spec::Annotations;
use swarm_types::{Change, Meta, ServiceId, TaskState, TaskStatus, Timestamp};

use crate::world::World;

const NOW: Timestamp = Timestamp(1_000_000_000_000);

/// A routed service whose task runs an image that exposes these ports.
fn routed(exposed_ports: &[u16]) -> (World, ServiceId) {
    let mut world = World::new(1);
    world.set_history_limit(5);
    let web = world.service_of(1, |spec| {
        spec.annotations.labels.insert(LABEL.to_owned(), "shop.example/a".to_owned());
    });
    world.run();
    let container = Some(ContainerStatus {
        image_id: "sha256:1".to_owned(),
        image: Some(ImageMetadata { ports: exposed_ports.to_vec(), ..ImageMetadata::default() }),
        ..ContainerStatus::default()
    });
    let status =
        TaskStatus { state: TaskState::Running, container, revision: 9, ..TaskStatus::default() };
    world.observe(world.wanted_in(web, 1).id, status).expect("the report is taken");
    (world, web)
}

fn status(world: &World) -> RouteStatus {
    route_statuses(&world.view(), NOW).remove(0)
}

#[test]
fn port_is_that_of_the_label_or_the_only_one_of_the_image() {
    for (exposed, port, error) in
        [(&[80][..], 80, ""), (&[], 0, "exposes no port"), (&[80, 81], 0, "several ports [80, 81]")]
    {
        let (mut world, web) = routed(exposed);

        let unlabeled = status(&world);
        world.update(web, |it| drop(it.annotations.labels.insert(PORT_LABEL.into(), "81".into())));

        assert_eq!((unlabeled.port, unlabeled.is_stuck), (port, port == 0));
        assert!(unlabeled.error().contains(error), "{unlabeled:?}");
        assert_eq!((status(&world).port, status(&world).is_stuck), (81, false));
    }
}

#[test]
fn route_waits_for_a_valid_certificate_and_is_stuck_without_a_retry_soon() {
    let after = |seconds| Some(NOW.after(Duration::from_secs(seconds)));
    let expired = Some(NOW.before(Duration::from_secs(1)));
    for (not_after, retry_at, waits_for, is_stuck) in [
        (None, after(5), Some(RouteNeed::Certificate), false),
        (None, after(3600), Some(RouteNeed::Certificate), true),
        (None, None, Some(RouteNeed::Certificate), true),
        (expired, after(5), Some(RouteNeed::Certificate), false),
        (after(60), None, None, false),
    ] {
        let (mut world, web) = routed(&[80]);
        let issued = not_after.map(|not_after| Issued {
            pair: KeyPair::default(),
            names: vec!["shop.example".to_owned()],
            not_before: Timestamp::default(),
            not_after,
            source: CertificateSource::Acme,
            source_id: String::new(),
        });
        let certificate = Certificate {
            id: world.id(),
            meta: Meta::default(),
            annotations: Annotations { name: "shop.example".to_owned(), ..Annotations::default() },
            issued,
            attempts: Some(Attempts {
                retry_at,
                fault: Some(CertificateFault::NoEmail),
                ..Attempts::default()
            }),
            unused_since: None,
        };
        world.change(Change::SetCertificate(Box::new(certificate)));

        let route = status(&world);

        assert_eq!((route.waits_for, route.is_stuck), (waits_for, is_stuck), "{route:?}");
        assert_eq!(
            (route.faults, route.expires_at),
            (vec![CertificateFault::NoEmail.into()], not_after)
        );
        world.scale(web, 0);
        world.run();
        let without_tasks = waits_for.or(Some(RouteNeed::Task));
        assert_eq!(status(&world).waits_for, without_tasks);
    }
}

#[test]
fn failed_check_is_blamed_on_the_proxy_until_that_listens() {
    for (seconds, waits_for, faults) in [(1, RouteNeed::Proxy, 0), (10, RouteNeed::Certificate, 1)]
    {
        let (mut world, _) = routed(&[80]);
        let last_at = world.now.after(Duration::from_secs(seconds)).wall(Duration::ZERO);
        let attempts = Attempts {
            checks: 1,
            last_at,
            retry_at: Some(NOW),
            fault: Some(CertificateFault::Unresolved {
                host: "shop.example".into(),
                proxies: Vec::new(),
            }),
            ..Attempts::default()
        };
        let certificate = Certificate {
            id: world.id(),
            meta: Meta::default(),
            annotations: Annotations { name: "shop.example".to_owned(), ..Annotations::default() },
            issued: None,
            attempts: Some(attempts),
            unused_since: None,
        };
        world.change(Change::SetCertificate(Box::new(certificate)));

        let route = status(&world);

        assert_eq!((route.waits_for, route.faults.len()), (Some(waits_for), faults));
    }
}
