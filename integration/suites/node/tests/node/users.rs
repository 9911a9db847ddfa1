//! Users on other machines: contexts, ssh and OIDC, against one cluster of three managers.

mod backups;
mod canary;
mod external;
mod host_access;
mod isolation;
mod logs;
mod mounts;
mod oidc;
mod previews;
mod roles;
mod ssh;

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use node_test::{DEADLINE, Netns, Node, Ran, Stream, program, until};
use swarm_crypto::Credentials;
use swarm_crypto::ca::{NodeKey, UserCertificate};
use swarm_proto::{field, v1};
use swarm_types::Sensitive;
use tempfile::{NamedTempFile, TempDir};
use testbed::Format;
use tonic::Code;

/// The manager that the laptops dial.
const FIRST: &str = "10.77.0.1:2377";

/// A machine with a home folder and no socket.
struct Laptop<'a> {
    netns: &'a Netns,
    home: TempDir,
}

impl<'a> Laptop<'a> {
    fn new(netns: &'a Netns) -> Self {
        Self { netns, home: tempfile::tempdir().unwrap() }
    }

    /// A laptop whose current context is that of a new user.
    fn of_user(manager: &Node, netns: &'a Netns, name_and_flags: &str) -> Self {
        Self::of_user_at(manager, netns, name_and_flags, FIRST)
    }

    fn of_user_at(manager: &Node, netns: &'a Netns, name_and_flags: &str, address: &str) -> Self {
        let laptop = Self::new(netns);
        let token = manager.swarm(&words(&format!("user create -q {name_and_flags}")));
        let _ = laptop.swarm(&format!("context create prod --token {} {address}", token.ok())).ok();
        let _ = laptop.swarm("context use prod").ok();
        laptop
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        let home = self.home.path();
        command.args(words(line)).stdin(Stdio::null()).current_dir(home).env_clear();
        let path = format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap());
        command.env("HOME", home).env("PATH", path);
        command
    }

    fn run(&self, command: &mut Command) -> Ran {
        let output = self.netns.run(|| command.output()).unwrap();
        Ran::new(format!("{command:?}"), &output)
    }

    fn swarm(&self, line: &str) -> Ran {
        self.run(&mut self.command(&program(), line))
    }

    fn with_input(&self, line: &str, input: &str) -> Ran {
        let file = self.home.path().join("input");
        fs::write(&file, input).unwrap();
        self.run(self.command(&program(), line).stdin(fs::File::open(file).unwrap()))
    }

    fn stream(&self, line: &str) -> Stream {
        self.netns.run(|| Stream::start(self.command(&program(), line)))
    }

    /// Starts a command that listens on this machine. Also returns the file with its errors.
    fn server(&self, line: &str) -> (Stream, NamedTempFile) {
        let mut command = self.command(&program(), line);
        let errors = NamedTempFile::new().unwrap();
        command.stderr(errors.reopen().unwrap());
        let server = self.netns.run(|| Stream::start(command));
        let _ = server.until(&["127.0.0.1:"]);
        (server, errors)
    }

    /// The stored context `prod`.
    fn context(&self) -> serde_json::Value {
        let file = self.home.path().join(".config/swarm/contexts/prod.json");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
    }

    #[track_caller]
    fn is_refused(&self, line: &str, why: &str) {
        let ran = self.swarm(line);
        assert!(ran.refusal().contains(why), "{ran}");
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
#[ignore = "needs root"]
fn story_users_work_from_other_machines() {
    let ([first, second, third], _switch) = crate::roles::managers();
    let ann = Laptop::of_user(&first, second.netns(), "ann --role admin");

    commands_reach_other_nodes(&ann, &third);
    deployer_has_its_rights_on_both_apis(&first, second.netns());
    ssh::reaches_the_sockets(&first);
    oidc::jobs_log_in(&first);
}

#[test]
#[ignore = "needs root"]
fn remote_users_stay_within_their_rights_and_survive_a_lost_manager() {
    let ([first, second, third], _switch) = crate::roles::managers();
    let ann = Laptop::of_user(&first, second.netns(), "ann --role admin");
    let temporary = Laptop::of_user(&first, second.netns(), "tom --role admin --expires 3s");

    commands_reach_other_nodes(&ann, &third);
    local_files_and_host_commands_are_refused(&ann);
    certificate_reaches_no_service_of_nodes(&ann);
    old_keys_are_locked_out(&first, second.netns());
    deployer_has_its_rights_on_both_apis(&first, second.netns());
    roles::limit_deployers_and_viewers(&first, second.netns());
    access_expires(&first, &temporary);
    context_survives_a_rotation_and_a_lost_manager(&first, &ann);
}

fn commands_reach_other_nodes(ann: &Laptop<'_>, node: &Node) {
    let load = format!("image load -i {}", node.archive(Format::Oci));
    let first = ann.swarm(&load);
    let second = ann.swarm(&load);
    assert!(first.ok() == second.ok() && second.stderr.contains("Skipped"), "{first} {second}");
    let id = node.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
    let compose = format!(
        "services:
  echo:
    image: busybox:test
    command: [sh, -c, 'echo started; exec busybox nc -ll -p 7 -e cat']
    network_mode: none
    volumes: [data:/data]
    deploy: {{placement: {{constraints: [node.id=={id}]}}}}
volumes: {{data: }}"
    );
    fs::write(ann.home.path().join("compose.yaml"), compose).unwrap();

    let _ = ann.swarm("up --project-name shop").ok();

    let _ = ann.stream("logs -f shop_echo").until(&["started"]);
    assert_eq!(ann.with_input("exec -i shop_echo tee /data/note", "typed").ok(), "typed");
    let mut in_terminal = ann.command(Path::new("script"), "/dev/null -qec");
    in_terminal.arg(format!("{} exec -it shop_echo busybox tty", program().display()));
    assert!(ann.run(&mut in_terminal).ok().contains("/dev/pts/"));
    assert_eq!(ann.swarm("run --like shop_echo cat /data/note").ok(), "typed");
    assert!(ann.swarm("volume export shop_data").ok().contains("typed"));
    let checked = ann.swarm("doctor").to_string();
    assert!(checked.contains("3 nodes checked"), "{checked}");
    assert!(ann.swarm("ui --print").ok().starts_with("https://10.77.0."));
    port_is_forwarded(ann);
}

fn port_is_forwarded(ann: &Laptop<'_>) {
    let forward = ann.stream("port-forward shop_echo 7007:7");
    let _ = forward.until(&["Forwarding 127.0.0.1:7007"]);
    let mut stream = ann.netns.run(|| TcpStream::connect("127.0.0.1:7007")).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    // More than the windows on the way hold.
    let sent = "0123456789".repeat(30_000);
    let mut echoed = String::new();

    std::thread::scope(|scope| {
        let mut writer = stream.try_clone().unwrap();
        let sent = &sent;
        scope.spawn(move || {
            writer.write_all(sent.as_bytes()).unwrap();
            writer.shutdown(Shutdown::Write).unwrap();
        });
        stream.read_to_string(&mut echoed).unwrap();
    });

    assert!(echoed == sent, "{} of {} bytes came back", echoed.len(), sent.len());
}

fn local_files_and_host_commands_are_refused(ann: &Laptop<'_>) {
    let compose = "services: {web: {image: busybox:test, volumes: [./html:/html]}}";
    fs::write(ann.home.path().join("local.yaml"), compose).unwrap();
    for line in [
        "up --file local.yaml --project-name web",
        "stack deploy -c local.yaml web",
        "run -v ./html:/html busybox:test",
        "service create --mount type=bind,source=./html,target=/html busybox:test",
        "service update --mount-add type=bind,source=./html,target=/html shop_echo",
    ] {
        ann.is_refused(line, "/html: the path is on this machine");
    }
    ann.is_refused("leave --force", "acts on one node");
}

/// Even an admin's certificate is no node's certificate, and opens no peer connection.
fn certificate_reaches_no_service_of_nodes(ann: &Laptop<'_>) {
    let context = ann.context();
    let [chain, key, root] = ["chain", "key", "root"].map(|it| context[it].as_str().unwrap());
    let key = NodeKey::from_pem(&Sensitive::new(key.into())).unwrap();
    let cluster = UserCertificate::from_chain(chain).unwrap().cluster;
    let credentials = Credentials::user(cluster, chain, &key, root).unwrap();
    let calls = async {
        let channel = swarm_crypto::tls::connected(FIRST, &credentials).await.unwrap();
        let mut control = v1::control_client::ControlClient::new(channel.clone());
        let users = control.list_users(v1::ListUsersRequest::default()).await.unwrap().into_inner();
        let mut tokens = users.users.iter().flat_map(|it| &it.keys).map(|it| it.token.as_ref());
        assert!(tokens.all(|it| it.unwrap().hash.is_empty()));
        let services = ["Ca/", "Dispatcher/", "Managers/", "Peers/", "Raft/", "Relay/"];
        for call in
            swarm_proto::CALLS.iter().filter(|it| services.iter().any(|of| it.starts_with(of)))
        {
            let mut service = tonic::client::Grpc::new(channel.clone());
            service.ready().await.unwrap();
            let codec = tonic_prost::ProstCodec::<(), ()>::default();
            let path = format!("/swarm.v1.{call}").parse().unwrap();
            let refusal = service.unary(tonic::Request::new(()), path, codec).await.unwrap_err();
            assert!(
                matches!(refusal.code(), Code::Unimplemented | Code::PermissionDenied),
                "{call}: {refusal}"
            );
        }
        let nodes = control.list_nodes(v1::ListNodesRequest::default()).await.unwrap().into_inner();
        let node =
            nodes.nodes.iter().find(|it| it.status.as_ref().unwrap().addr == "10.77.0.1").unwrap();
        let keys = vec![node.key_fingerprint.clone(), node.manager_key.clone()];
        let id = field::id(&node.id, "id").unwrap();
        let peer = swarm_crypto::tls::channel_to_node(FIRST, &credentials, id, keys).unwrap();
        let mut control = v1::control_client::ControlClient::new(peer);
        let broken = control.list_users(v1::ListUsersRequest::default()).await.unwrap_err();
        assert!(std::error::Error::source(&broken).is_some(), "a server has answered: {broken}");
    };
    ann.netns.run(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(calls);
    });
}

fn old_keys_are_locked_out(manager: &Node, netns: &Netns) {
    let old = Laptop::of_user(manager, netns, "bob --role admin");
    let exported = old.swarm("context export prod").ok().to_owned();
    let runner = Laptop::new(netns);
    let _ = runner.run(runner.command(&program(), "node ls").env("SWARM_CONTEXT", exported)).ok();
    let logs = old.stream("logs -f shop_echo");
    let _ = logs.until(&["started"]);

    let token = manager.swarm(&words("user update -q --rotate bob")).ok().to_owned();

    assert!(!logs.ended().success());
    old.is_refused("node ls", "the key was replaced");
    old.is_refused("context export prod", "the key was replaced");
    let new = Laptop::new(netns);
    let create = format!("context create prod --token {token} {FIRST}");
    let _ = new.swarm(&create).ok();
    runner.is_refused(&create, "the token is unknown, used or expired");
    let logs = new.stream("--context prod logs -f shop_echo");
    let _ = logs.until(&["started"]);

    let (server, errors) = new.server("--context prod port-forward shop_echo 7009:7");

    let _ = manager.swarm(&words("user rm bob")).ok();
    let _ = manager.swarm(&words("user create bob --role admin")).ok();

    assert!(!logs.ended().success());
    new.is_refused("--context prod node ls", "the user was removed");
    assert!(!server.ended().success());
    let errors = fs::read_to_string(errors).unwrap();
    assert!(errors.contains(": the user was removed"), "{errors}");
}

fn deployer_has_its_rights_on_both_apis(manager: &Node, netns: &Netns) {
    let dan = Laptop::of_user(manager, netns, "dan --role deployer --stack shop");
    let variables = dan.swarm("context export --docker prod").ok().to_owned();
    let docker = |line: &str| {
        let mut shell = dan.command(Path::new("sh"), "-c");
        dan.run(shell.arg(format!("{variables}\ndocker {line}")))
    };

    assert_eq!(dan.swarm("exec shop_echo cat /data/note").ok(), "typed");
    dan.is_refused("user ls", "admin");
    let checked = dan.swarm("doctor").to_string();
    assert!(checked.contains("need an admin") && checked.contains("no nodes checked"), "{checked}");
    let _ = dan.swarm("info").ok();
    assert_eq!(docker("service ls --format {{.Name}}").ok(), "shop_echo");
    let _ = docker("service update -d --label-add by=docker shop_echo").ok();
    assert!(manager.swarm(&["history"]).ok().contains("user dan"));
    assert!(docker("swarm leave --force").refusal().contains("admin"));
    let logs = dan.stream("logs -f shop_echo");
    let _ = logs.until(&["started"]);

    let _ = manager.swarm(&words("user update dan --stack blog --network-add edge")).ok();

    assert!(!logs.ended().success());
    assert!(manager.swarm(&words("user ls")).ok().contains("edge"));
    assert_eq!(docker("service ls -q").ok(), "");
    let _ = manager.swarm(&words("user rm dan")).ok();
    assert!(docker("service ls").refusal().contains("the user was removed"));
}

fn access_expires(manager: &Node, tom: &Laptop<'_>) {
    let expired = until("the user expires", || {
        let ran = tom.swarm("node ls");
        if ran.stderr.contains("user tom has expired") { Ok(ran) } else { Err(ran.to_string()) }
    });

    let _ = expired.follow("user update", |words| manager.swarm(words)).ok();

    // The expired certificate is renewed.
    let _ = tom.swarm("node ls").ok();
}

/// The laptop makes no call during the rotation.
fn context_survives_a_rotation_and_a_lost_manager(first: &Node, ann: &Laptop<'_>) {
    let before = ann.context();

    let _ = first.swarm(&words("ca --rotate -q")).ok();
    until("the laptop has the new root", || {
        let _ = ann.swarm("node ls").ok();
        if ann.context()["root"] == before["root"] {
            Err("the old root".to_owned())
        } else {
            Ok(())
        }
    });
    let _ = first.stop_daemon();

    assert_eq!(ann.swarm("service ls --format {{.Name}}").ok(), "shop_echo");
}
