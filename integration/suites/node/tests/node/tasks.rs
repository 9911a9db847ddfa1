//! Calls on a task's container over the daemon's socket.

use hyper_util::rt::TokioIo;
use node_test::{DEADLINE, Node, until};
use swarm_proto::v1;
use swarm_proto::v1::exec_request::Part as Ask;
use swarm_proto::v1::exec_response::Part as ResponsePart;
use swarm_proto::v1::tasks_client::TasksClient;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

/// A node with one task that runs, and its id.
fn node() -> (Node, String) {
    let node = Node::ready();
    let line = ["service", "create", "-d", "--name", "web", "--network", "host", "busybox:test"];
    let _ = node.swarm(&[&line[..], &["sleep", "100000"]].concat()).ok();
    let task = node.running("web", 1)[0].id.clone();
    (node, task)
}

pub(crate) fn client(node: &Node) -> TasksClient<Channel> {
    TasksClient::new(channel(node))
}

pub(crate) fn channel(node: &Node) -> Channel {
    let socket = node.socket();
    let connector = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://swarm").connect_with_connector_lazy(connector)
}

/// A command's call: what is asked of it, and what it tells.
struct Command {
    sender: mpsc::Sender<v1::ExecRequest>,
    responses: Streaming<v1::ExecResponse>,
}

impl Command {
    async fn start(node: &Node, start: v1::ExecStart) -> Result<Self, Status> {
        let (sender, requests) = mpsc::channel(8);
        let part = Some(Ask::Start(start));
        sender.send(v1::ExecRequest { part }).await.unwrap();
        let responses = client(node).exec(ReceiverStream::new(requests)).await?.into_inner();
        Ok(Self { sender, responses })
    }

    async fn ask(&self, part: Ask) {
        self.sender.send(v1::ExecRequest { part: Some(part) }).await.unwrap();
    }

    async fn next(&mut self) -> Result<ResponsePart, Status> {
        let response = timeout(DEADLINE, self.responses.message()).await.unwrap()?;
        Ok(response.unwrap().part.unwrap())
    }

    /// Everything it tells, and its exit.
    async fn rest(mut self) -> (String, v1::ExecExit) {
        // Close the request stream, which ends the command's input.
        drop(self.sender);
        let mut output = Vec::new();
        loop {
            let response =
                timeout(DEADLINE, self.responses.message()).await.unwrap().unwrap().unwrap();
            match response.part.unwrap() {
                ResponsePart::Started(started) => assert!(started.pid > 0),
                ResponsePart::Stdout(bytes) | ResponsePart::Stderr(bytes) => output.extend(bytes),
                ResponsePart::Exit(exit) => return (String::from_utf8(output).unwrap(), exit),
                ResponsePart::Done(count) => panic!("{count} is for managers"),
            }
        }
    }
}

fn sh(task: &str, script: &str) -> v1::ExecStart {
    v1::ExecStart {
        task: task.as_bytes().to_vec(),
        args: ["sh", "-c", script].map(String::from).into(),
        ..v1::ExecStart::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_command_runs_beside_a_task() {
    let (node, task) = node();

    let plain = Command::start(&node, sh(&task, "echo out; exit 6")).await.unwrap().rest().await;
    assert_eq!((plain.0.as_str(), plain.1.code), ("out\n", 6));

    let start = v1::ExecStart { stdin: true, ..sh(&task, "cat; echo end") };
    let fed = Command::start(&node, start).await.unwrap();
    fed.ask(Ask::Input(b"some input\n".to_vec())).await;
    assert_eq!(fed.rest().await.0, "some input\nend\n");

    let size = Some(v1::TerminalSize { rows: 20, columns: 70 });
    let start = v1::ExecStart { tty: true, size, ..sh(&task, "tty; read x; stty size; exit 2") };
    let mut session = Command::start(&node, v1::ExecStart { stdin: true, ..start }).await.unwrap();
    while !matches!(session.next().await.unwrap(), ResponsePart::Stdout(_)) {}
    session.ask(Ask::Resize(v1::TerminalSize { rows: 21, columns: 71 })).await;
    session.ask(Ask::Input(b"\n".to_vec())).await;
    let (output, exit) = session.rest().await;
    assert!(output.contains("21 71"), "{output:?}");
    assert_eq!(exit.code, 2);

    let mut missing = sh(&task, "");
    missing.args = vec!["no-such-command".into()];
    let (_, exit) = Command::start(&node, missing).await.unwrap().rest().await;
    assert_eq!(exit.code, 127);
    assert!(exit.why.contains("no-such-command"), "{}", exit.why);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn abandoned_exec_keeps_running_and_is_cleaned_up() {
    let (node, task) = node();
    // More output than pipes hold, and that with nobody left to read it.
    let script = "read x; yes | head -c 2000000; until [ -e /tmp/go ]; do usleep 50000; done; \
                  echo done >/tmp/left";
    let start = v1::ExecStart { stdin: true, ..sh(&task, script) };
    let mut left = Command::start(&node, start).await.unwrap();
    assert!(matches!(left.next().await.unwrap(), ResponsePart::Started(_)));

    left.ask(Ask::Input(b"\n".to_vec())).await;
    left.ask(Ask::Detach(v1::ExecDetach::default())).await;
    while let Some(response) = timeout(DEADLINE, left.responses.message()).await.unwrap().unwrap() {
        assert!(matches!(response.part, Some(ResponsePart::Stdout(_))), "{response:?}");
    }
    drop(left);

    let exec = node.dir().join("run/exec").join(&task);
    assert!(exec.exists(), "it does not run on");
    let _ = node.inside("web.1", "touch /tmp/go").ok();
    until("the command has ended", || {
        if exec.exists() { Err("its pipes are there".into()) } else { Ok(()) }
    });
    let written = Command::start(&node, sh(&task, "cat /tmp/left")).await.unwrap().rest().await;
    assert_eq!(written.0, "done\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_cancelled_call_ends_its_command() {
    let (node, task) = node();
    let start = sh(&task, "echo begun; exec sleep 4801");
    let mut command = Command::start(&node, start).await.unwrap();
    while !matches!(command.next().await.unwrap(), ResponsePart::Stdout(_)) {}

    drop(command);

    let exec = node.dir().join("run/exec").join(&task);
    until("the command is gone", || {
        if exec.exists() { Err("its pipes are there".into()) } else { Ok(()) }
    });
    assert!(node.running("web", 1)[0].id == task);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn invalid_requests_return_errors() {
    let (node, task) = node();
    let code = async |start| match Command::start(&node, start).await {
        Err(status) => status.code(),
        Ok(mut begun) => begun.next().await.unwrap_err().code(),
    };
    let nobody = "0000000000000000000000000";

    assert_eq!(code(sh("x", "true")).await, Code::InvalidArgument);
    assert_eq!(code(sh(nobody, "true")).await, Code::NotFound);
    assert_eq!(
        code(v1::ExecStart { args: Vec::new(), ..sh(&task, "") }).await,
        Code::InvalidArgument
    );
    let mut fed = Command::start(&node, sh(&task, "exec sleep 100")).await.unwrap();
    fed.ask(Ask::Input(b"x".to_vec())).await;
    let refusal = async {
        loop {
            if let Err(refusal) = fed.next().await {
                return refusal.code();
            }
        }
    };
    assert_eq!(refusal.await, Code::InvalidArgument);

    let tasks = vec![nobody.as_bytes().to_vec()];
    let request = v1::LogsRequest { tasks, stdout: true, stderr: true, ..Default::default() };
    let mut logs = client(&node).logs(request).await.unwrap().into_inner();
    let first = logs.message().await.unwrap().unwrap().what.unwrap();
    assert!(matches!(first, v1::logs_response::What::Failure(_)), "{first:?}");
    assert!(logs.message().await.unwrap().is_none());
}
