//! Tests the resolver's process with queries from the namespaces of tasks.

mod client;

use std::io::Read;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::world::{TIMEOUT, WAIT, World, eventually, host, nft_command, within};
use crate::dns::tests::{add_service, add_task, network};
use crate::dns::{
    ADDRESS, TaskResolver, ensure_running, keep_running, remove_network, remove_task,
    write_network, write_task,
};
use client::{
    Behaviour, ELSEWHERE, Transport, ask, ask_by, ask_here, ask_on, connect, flood, namespace,
    open_client, program, serve, task,
};

const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);

/// Starts a resolver that knows the service `web` with 200 tasks on the network `back`.
async fn start(world: &World) -> PathBuf {
    let run_dir = world.options().run_dir;
    let mut back = network("back", 1);
    add_service(&mut back, "web", Some(VIP.octets()), &[]);
    (10..210).for_each(|last| add_task(&mut back, "web", [10, 0, 1, last], true));
    write_network(&run_dir, &back).unwrap();
    ensure_running(&program(), &run_dir).await.unwrap();
    run_dir
}

/// Process id of the resolver.
fn process(run_dir: &Path) -> String {
    std::fs::read_to_string(run_dir.join("dns/lock")).unwrap()
}

fn runs(process: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    stat.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

#[test]
#[ignore = "needs root"]
fn a_task_resolves_names_over_udp_and_tcp() {
    host(|world| async move {
        let run_dir = start(&world).await;
        serve(None, Ipv4Addr::LOCALHOST, Behaviour::Answer);
        let netns = namespace(&world, "t1");

        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();

        for transport in [Transport::Udp, Transport::Tcp] {
            let ok = |addresses: &[Ipv4Addr]| (ResponseCode::NoError, addresses.to_vec());
            assert_eq!(ask(&netns, "web", transport).unwrap(), ok(&[VIP]));
            assert_eq!(ask(&netns, "example.com", transport).unwrap(), ok(&[ELSEWHERE]));
        }
        assert_eq!(ask(&netns, "tasks.web", Transport::Tcp).unwrap().1.len(), 200);

        // A container may run its own name server.
        let own = within(Some(&netns), || UdpSocket::bind(("0.0.0.0", 53)).unwrap());
        assert_eq!(ask(&netns, "web", Transport::Udp).unwrap().1, [VIP]);
        drop(own);

        remove_network(&run_dir, "id-back").unwrap();
        let web = || ask(&netns, "web", Transport::Udp).unwrap().1;
        eventually(web, |addresses| *addresses == [ELSEWHERE]).await;
    });
}

#[test]
#[ignore = "needs root"]
fn task_resolves_only_its_own_networks() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let mut front = network("front", 2);
        add_service(&mut front, "proxy", Some([10, 0, 2, 2]), &[]);
        write_network(&run_dir, &front).unwrap();
        let netns = namespace(&world, "t1");
        let mut task = task(&netns);
        task.internal_only = true;
        write_task(&run_dir, "t1", &task).await.unwrap();
        let proxy = || ask(&netns, "proxy", Transport::Udp).unwrap();
        assert_eq!(proxy(), (ResponseCode::ServFail, vec![]));

        task.networks.push("id-front".to_owned());
        write_task(&run_dir, "t1", &task).await.unwrap();

        eventually(proxy, |(_, addresses)| *addresses == [Ipv4Addr::new(10, 0, 2, 2)]).await;
    });
}

#[test]
#[ignore = "needs root"]
fn other_servers_are_asked_in_order_and_from_the_right_namespace() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let servers = [2, 3, 4].map(|last| Ipv4Addr::new(127, 0, 0, last));
        serve(None, servers[0], Behaviour::Fail);
        serve(None, servers[1], Behaviour::Silent);
        serve(None, servers[2], Behaviour::Answer);
        let netns = namespace(&world, "t1");
        let mut task = task(&netns);
        task.host_servers = servers.map(Into::into).to_vec();
        write_task(&run_dir, "t1", &task).await.unwrap();
        let other = || ask(&netns, "example.com", Transport::Udp).unwrap();
        let found = (ResponseCode::NoError, vec![ELSEWHERE]);
        let failed = (ResponseCode::ServFail, vec![]);

        let asked = Instant::now();
        assert_eq!(other(), found);
        assert!(asked.elapsed() < Duration::from_secs(4), "{:?}", asked.elapsed());

        // The task must not use the host's servers, and has no own ones.
        task.internal_only = true;
        write_task(&run_dir, "t1", &task).await.unwrap();
        eventually(other, |answer| *answer == failed).await;

        // The same address in the task's own namespace is a different server.
        serve(Some(&netns), servers[0], Behaviour::Answer);
        task.servers = vec![servers[0].into()];
        write_task(&run_dir, "t1", &task).await.unwrap();
        eventually(other, |answer| *answer == found).await;
    });
}

#[test]
#[ignore = "needs root"]
fn a_killed_resolver_answers_again_within_a_second() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        let program = program();
        let dir = run_dir.clone();
        let supervisor = tokio::spawn(async move { keep_running(&program, &dir).await });
        let first = process(&run_dir);

        let killed = Command::new("kill").args(["-9", &first]).status().unwrap();
        assert!(killed.success());
        eventually(|| runs(&first), |runs| !runs).await;

        let web = || ask(&netns, "web", Transport::Udp).map(|(_, addresses)| addresses).ok();
        let took = eventually(web, |addresses| *addresses == Some(vec![VIP])).await;
        assert!(took < Duration::from_secs(1), "{took:?}");
        assert_ne!(process(&run_dir), first);
        supervisor.abort();
    });
}

/// Processor time of a process in ticks, 100 for each second.
fn ticks(process: &str) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let fields = stat.rsplit(") ").next().unwrap().split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}

#[test]
#[ignore = "needs root"]
fn a_resolver_without_file_descriptors_waits_for_them() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        let resolver = process(&run_dir);
        let limit = |current| {
            let pid = Pid::from_raw(resolver.parse().unwrap());
            let maximum = getrlimit(Resource::Nofile).maximum;
            let new = Rlimit { current, maximum };
            prlimit(pid, Resource::Nofile, new).unwrap().current
        };
        let before = limit(Some(3));

        let _waiting = within(Some(&netns), || TcpStream::connect((ADDRESS, 53)).unwrap());
        let used = ticks(&resolver);
        tokio::time::sleep(Duration::from_secs(1)).await;

        let used = ticks(&resolver) - used;
        assert!(used < 30, "{used} ticks within a second");
        assert_eq!(ask(&netns, "web", Transport::Udp).unwrap().1, [VIP]);
        limit(before);
        assert_eq!(ask(&netns, "web", Transport::Tcp).unwrap().1, [VIP]);
    });
}

#[test]
#[ignore = "needs root"]
fn unanswered_queries_of_some_tasks_do_not_starve_others() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let silent = Ipv4Addr::new(127, 0, 0, 2);
        serve(None, silent, Behaviour::Silent);
        serve(None, Ipv4Addr::LOCALHOST, Behaviour::Answer);
        let mut greedy = Vec::new();
        for id in ["g1", "g2", "g3", "g4", "g5"] {
            let netns = namespace(&world, id);
            let task = TaskResolver { host_servers: vec![silent.into()], ..task(&netns) };
            write_task(&run_dir, id, &task).await.unwrap();
            greedy.push(netns);
        }
        let modest = namespace(&world, "modest");
        write_task(&run_dir, "modest", &task(&modest)).await.unwrap();

        let _waiting: Vec<_> =
            greedy.iter().map(|netns| within(Some(netns), || flood(300))).collect();

        for _ in 0..30 {
            let answer = ask(&modest, "example.com", Transport::Udp).unwrap();
            assert_eq!(answer, (ResponseCode::NoError, vec![ELSEWHERE]));
        }
    });
}

/// Starts a daemon's part, which keeps the resolver of `run_dir` running.
fn daemon(run_dir: &Path) -> Child {
    Command::new(program()).arg("keep").arg(run_dir).spawn().unwrap()
}

#[test]
#[ignore = "needs root"]
fn no_query_fails_while_the_daemon_is_killed_and_comes_back() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        // Use a process that a daemon started: the earlier one was a child of this test.
        let first = process(&run_dir);
        assert!(Command::new("kill").args(["-9", &first]).status().unwrap().success());
        let mut killed = daemon(&run_dir);
        eventually(|| process(&run_dir), |now| *now != first && runs(now)).await;
        let web = || ask(&netns, "web", Transport::Udp).map(|(_, addresses)| addresses).ok();
        eventually(web, |addresses| *addresses == Some(vec![VIP])).await;
        let resolver = process(&run_dir);
        let stop = AtomicBool::new(false);
        let answers = [AtomicU32::new(0), AtomicU32::new(0)];
        let begun = Instant::now();

        std::thread::scope(|scope| {
            for (transport, answers) in [Transport::Udp, Transport::Tcp].into_iter().zip(&answers) {
                let netns = &netns;
                let stop = &stop;
                let client = move || {
                    // Longer than all waits below together, in case one of them fails.
                    while !stop.load(Ordering::Relaxed) && begun.elapsed() < TIMEOUT * 5 {
                        assert_eq!(ask_here("web", transport).unwrap().1, [VIP]);
                        answers.fetch_add(1, Ordering::Relaxed);
                    }
                };
                scope.spawn(move || within(Some(netns), client));
            }
            let await_more = || {
                let now = answers.each_ref().map(|count| count.load(Ordering::Relaxed));
                let more =
                    |(count, now): (&AtomicU32, u32)| count.load(Ordering::Relaxed) > now + 5;
                WAIT.until("both clients get answers", || answers.iter().zip(now).all(more));
            };
            await_more();
            killed.kill().unwrap();
            killed.wait().unwrap();
            await_more();
            let mut next = daemon(&run_dir);
            await_more();
            next.kill().unwrap();
            next.wait().unwrap();
            await_more();
            stop.store(true, Ordering::Relaxed);
        });

        assert_eq!(process(&run_dir), resolver);
        crate::Net::purge(world.options()).await.unwrap();
        assert!(!runs(&resolver) && !run_dir.join("dns").exists());
    });
}

#[test]
#[ignore = "needs root"]
fn another_program_takes_over_without_a_failed_query() {
    host(|world| async move {
        let run_dir = start(&world).await;
        serve(None, Ipv4Addr::LOCALHOST, Behaviour::Answer);
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        let first = process(&run_dir);
        let newer = run_dir.join("newer");
        std::fs::copy(program(), &newer).unwrap();
        let stop = AtomicBool::new(false);
        let client = |name, transport| {
            let mut asked = 0;
            while !stop.load(Ordering::Relaxed) {
                let (code, addresses) = ask_here(name, transport).unwrap();
                assert_eq!((code, addresses.len()), (ResponseCode::NoError, 1));
                asked += 1;
            }
            asked
        };
        let stop = &stop;
        let client = &client;

        std::thread::scope(|scope| {
            let clients = [
                ("web", Transport::Udp),
                ("web", Transport::Tcp),
                ("example.com", Transport::Udp),
                ("example.com", Transport::Tcp),
            ]
            .map(|(name, transport)| {
                let netns = &netns;
                scope.spawn(move || within(Some(netns), || client(name, transport)))
            });
            let replaced = within(None, || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.unwrap().block_on(async {
                    ensure_running(&newer, &run_dir).await.unwrap();
                    eventually(|| runs(&first), |runs| !runs).await
                })
            });
            assert!(replaced < TIMEOUT);
            stop.store(true, Ordering::Relaxed);
            let asked = clients.map(|client| client.join().unwrap());
            assert!(asked.iter().all(|count| *count > 0), "{asked:?}");
        });

        let second = process(&run_dir);
        assert_ne!(second, first);
        let running = std::fs::read_link(format!("/proc/{second}/exe")).unwrap();
        assert_eq!(running.file_name(), newer.file_name());
    });
}

#[test]
#[ignore = "needs root"]
fn connection_from_before_a_hand_over_gets_its_first_answer() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        let newer = run_dir.join("newer");
        std::fs::copy(program(), &newer).unwrap();
        // The resolver accepts connections in this order.
        let [mut new, mut idle] = within(Some(&netns), || [(); 2].map(|()| connect().unwrap()));
        ask_on(&mut idle, "web").unwrap();

        ensure_running(&newer, &run_dir).await.unwrap();

        assert_eq!(idle.read(&mut [0]).unwrap(), 0);
        assert_eq!(ask_on(&mut new, "web").unwrap(), (ResponseCode::NoError, vec![VIP]));
    });
}

#[test]
#[ignore = "needs root"]
fn the_resolver_leaves_a_removed_task_and_ends_with_its_directory() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();

        remove_task(&run_dir, "t1").unwrap();
        let asked = || ask(&netns, "web", Transport::Tcp).map_err(|error| error.kind());
        let refused = std::io::ErrorKind::ConnectionRefused;
        eventually(asked, |answer| *answer == Err(refused)).await;

        let last = process(&run_dir);
        std::fs::remove_dir_all(run_dir.join("dns")).unwrap();
        eventually(|| runs(&last), |runs| !runs).await;
    });
}

#[test]
#[ignore = "needs root"]
fn names_come_back_after_the_rules_are_flushed() {
    host(|world| async move {
        let run_dir = start(&world).await;
        let netns = namespace(&world, "t1");
        write_task(&run_dir, "t1", &task(&netns)).await.unwrap();
        let client = within(Some(&netns), || open_client().unwrap());
        let signal = |name| {
            let sent = Command::new("kill").args([name, process(&run_dir).as_str()]).status();
            assert!(sent.unwrap().success());
        };

        // The chain has conntrack remember the query that comes before the resolver's rules are back.
        signal("-STOP");
        let other =
            "flush ruleset; table ip other { chain nat { type nat hook output priority 0; }; }";
        within(Some(&netns), || nft_command(other));
        let refused = ask_by(&client, "web").map_err(|error| error.kind());
        signal("-CONT");

        assert_eq!(refused, Err(std::io::ErrorKind::ConnectionRefused));
        let web = || ask_by(&client, "web").map(|(_, addresses)| addresses).ok();
        eventually(web, |addresses| *addresses == Some(vec![VIP])).await;
    });
}
