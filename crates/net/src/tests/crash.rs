//! If the daemon dies after any step, the next daemon completes or removes the result.

use swarm_types::spec::service::Protocol;

use super::world::{gateway, host, port};
use crate::apply::{Scope, apply};
use crate::diff::{self, DesiredHost, DesiredTask, Op};
use crate::lease::Ipam;
use crate::observe::{self, Kernel};
use crate::{Options, names, netns, ruleset};

/// Creates the shared objects and one task, or removes the task. Stops after `steps`.
///
/// Returns whether all steps were done.
fn run_until(options: &Options, steps: usize, goes: bool) -> bool {
    let options = options.clone();
    let work = move || {
        let state = options.state_dir.join("net");
        let file = options.run_dir.join("netns").join(names::netns("task"));
        netns::prepare(file.parent().unwrap()).unwrap();
        let mut leases = Ipam::open(&state, options.subnet).unwrap();
        let request = gateway(&[port(Protocol::Tcp, 80, 8080)]);
        let lease = leases.lease("task", &request, |_, _| true).unwrap();
        let address = ipnetwork::Ipv4Network::new(leases.gateway(), 16).unwrap();
        let mut left = steps;
        let mut kernel = Kernel::open().unwrap();
        let mut go = |kernel: &mut Kernel, id: &str, ops: Vec<Op>| {
            let some = &ops[..left.min(ops.len())];
            left -= some.len();
            apply(kernel, Scope { bridge: "swarm0", id, netns: &file, inside: "eth0" }, some)
                .unwrap();
            some.len() == ops.len()
        };
        let settings = diff::settings("swarm0").into_iter().map(|(name, _)| name);
        let seen = observe::host(&mut kernel, "swarm0", settings).unwrap();
        let held = leases.all();
        let host = DesiredHost {
            bridge: "swarm0",
            subnet: options.subnet,
            gateway: address,
            leases: held,
        };
        if !go(&mut kernel, "", diff::host(&host, &seen)) {
            return false;
        }
        let keys = || ruleset::elements(&lease).into_iter().map(|(key, _)| key);
        if goes {
            let seen = observe::outside(&mut kernel, "task", "swarm0", keys()).unwrap();
            return go(
                &mut kernel,
                "task",
                diff::gone("task", Some(&lease), &seen, diff::Ending::Delete),
            );
        }
        let seen = observe::task(&mut kernel, "task", &file, "eth0", "swarm0", keys()).unwrap();
        let task =
            DesiredTask { id: "task", lease: &lease, gateway: address, mtu: None, dropped: &[] };
        go(&mut kernel, "task", diff::task(&task, &seen))
    };
    std::thread::spawn(work).join().unwrap()
}

#[test]
#[ignore = "needs root"]
fn interrupted_attach_is_finished_after_restart() {
    for steps in 0..40 {
        let (send, receive) = std::sync::mpsc::sync_channel(1);
        host(move |world| async move {
            let done = run_until(&world.options(), steps, false);

            let net = world.net().await;
            let request = gateway(&[port(Protocol::Tcp, 80, 8080)]);
            let attached = net.attach("task", &request).await.unwrap();

            assert_eq!(attached.ports, request.ports);
            assert!(run_until(&world.options(), 0, false), "something is left after {steps}");
            net.detach("task").await.unwrap();
            assert_eq!(net.attached().await.unwrap(), [""; 0], "after {steps} steps");
            send.send(done).unwrap();
        });
        if receive.recv().unwrap() {
            assert!(steps > 10, "only {steps} steps");
            return;
        }
    }
    panic!("the steps never end");
}

#[test]
#[ignore = "needs root"]
fn interrupted_detach_is_finished_after_restart() {
    for steps in 0..5 {
        host(move |world| async move {
            run_until(&world.options(), 100, false);
            run_until(&world.options(), steps, true);

            let net = world.net().await;
            assert_eq!(net.attached().await.unwrap(), ["task"]);
            net.detach("task").await.unwrap();

            assert_eq!(net.attached().await.unwrap(), [""; 0], "after {steps} steps");
            let netns = world.options().run_dir.join("netns");
            assert_eq!(netns::list(&netns).unwrap(), [""; 0]);
        });
    }
}

#[test]
#[ignore = "needs root"]
fn objects_without_lease_are_removed() {
    host(|world| async move {
        run_until(&world.options(), 100, false);
        std::fs::remove_file(world.options().state_dir.join("net/leases/task")).unwrap();

        let net = world.net().await;

        assert_eq!(net.attached().await.unwrap(), ["task"]);
        net.detach("task").await.unwrap();
        assert_eq!(net.attached().await.unwrap(), [""; 0]);
    });
}
