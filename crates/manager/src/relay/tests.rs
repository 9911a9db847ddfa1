//! Tests calls to a node's `Tasks` through every manager, over real ports. The node is a fake.

use swarm_proto::v1::dispatcher_client::DispatcherClient;
use swarm_proto::v1::relay_client::RelayClient;
use swarm_proto::v1::tasks_client::TasksClient;
use swarm_proto::v1::tasks_server::{Tasks, TasksServer};
use swarm_types::Change;
use swarm_types::object::node::NodeDescription;
use swarm_types::spec::node::NodeRole;
use testkit::eventually;
use tokio::sync::{Notify, watch};
use tokio_stream::StreamExt;
use tonic::Code;
use tonic::transport::Server;
use v1::exec_request::Part as Ask;

use super::*;
use crate::testing::many::{Many, Seat, patiently};

const SOON: Duration = Duration::from_secs(20);

type Messages<T> = ReceiverStream<Result<T, Status>>;

/// Size of a line of [`Fake`].
const LINE: usize = 16 << 10;

/// Returns one sample or an endless stream of samples, commands that echo their input, and a number
/// of log lines or a log that never starts.
#[derive(Clone, Default)]
struct Fake {
    /// Number of running endless calls.
    callers: Arc<watch::Sender<usize>>,
    /// Number of lines that it has sent.
    sent: Arc<watch::Sender<u64>>,
    /// Ends the removal of a volume.
    volume_removed: Arc<Notify>,
}

impl Tasks for Fake {
    type LogsStream = Messages<v1::LogsResponse>;
    type ExecStream = Messages<v1::ExecResponse>;
    type StatsStream = Messages<v1::StatsResponse>;

    async fn list(
        &self,
        _: Request<v1::ListLocalTasksRequest>,
    ) -> Result<Response<v1::ListLocalTasksResponse>, Status> {
        Err(Status::unimplemented("nobody lists here"))
    }

    async fn signal(
        &self,
        _: Request<v1::SignalRequest>,
    ) -> Result<Response<v1::SignalResponse>, Status> {
        Err(Status::unimplemented("nobody listens here"))
    }

    async fn check_binds(
        &self,
        _: Request<v1::CheckBindsRequest>,
    ) -> Result<Response<v1::CheckBindsResponse>, Status> {
        Err(Status::unimplemented("nothing is mounted here"))
    }

    async fn find_image(
        &self,
        _: Request<v1::FindImageRequest>,
    ) -> Result<Response<v1::FindImageResponse>, Status> {
        Err(Status::unimplemented("nobody has images here"))
    }

    async fn list_volumes(
        &self,
        _: Request<v1::ListNodeVolumesRequest>,
    ) -> Result<Response<v1::ListLocalVolumesResponse>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    async fn list_volume_history(
        &self,
        _: Request<v1::ListVolumeHistoryRequest>,
    ) -> Result<Response<v1::ListVolumeHistoryResponse>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    async fn purge_history(
        &self,
        _: Request<v1::PurgeHistoryRequest>,
    ) -> Result<Response<v1::PurgeHistoryResponse>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    async fn remove_volume(
        &self,
        _: Request<v1::RemoveNodeVolumeRequest>,
    ) -> Result<Response<v1::RemoveLocalVolumeResponse>, Status> {
        self.callers.send_modify(|callers| *callers += 1);
        self.volume_removed.notified().await;
        self.callers.send_modify(|callers| *callers -= 1);
        Ok(Response::new(v1::RemoveLocalVolumeResponse::default()))
    }

    type ExportVolumeStream = Messages<v1::ExportVolumeResponse>;

    async fn export_volume(
        &self,
        _: Request<v1::ExportVolumeRequest>,
    ) -> Result<Response<Self::ExportVolumeStream>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    type ImportVolumeStream = Messages<v1::ImportVolumeResponse>;

    async fn import_volume(
        &self,
        _: Request<Streaming<v1::ImportVolumeRequest>>,
    ) -> Result<Response<Self::ImportVolumeStream>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    type ListSnapshotsStream = Messages<v1::ListSnapshotsResponse>;

    async fn list_snapshots(
        &self,
        _: Request<v1::ListSnapshotsRequest>,
    ) -> Result<Response<Self::ListSnapshotsStream>, Status> {
        Err(Status::unimplemented("this node has no volumes"))
    }

    async fn check_node(
        &self,
        _: Request<v1::CheckNodeRequest>,
    ) -> Result<Response<v1::CheckNodeResponse>, Status> {
        Err(Status::unimplemented("nobody checks here"))
    }

    async fn logs(
        &self,
        request: Request<v1::LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let Some(count) = request.get_ref().tail else { return std::future::pending().await };
        let (sender, receiver) = mpsc::channel(1);
        let sent = self.sent.clone();
        tokio::spawn(async move {
            for number in 0..count {
                let place = number.to_le_bytes().to_vec();
                let data = vec![b'x'; LINE];
                let lines = vec![v1::LogLine { data, ..Default::default() }];
                let lines = v1::LogLines { place, lines, ..Default::default() };
                let what = Some(v1::logs_response::What::Lines(lines));
                if sender.send(Ok(v1::LogsResponse { what })).await.is_err() {
                    return;
                }
                sent.send_modify(|sent| *sent += 1);
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn exec(
        &self,
        request: Request<Streaming<v1::ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let (sender, receiver) = mpsc::channel(1);
        let mut requests = request.into_inner();
        let callers = self.callers.clone();
        callers.send_modify(|callers| *callers += 1);
        tokio::spawn(async move {
            while let Ok(Some(v1::ExecRequest { part: Some(Ask::Input(bytes)) })) =
                requests.message().await
            {
                let part = Some(v1::exec_response::Part::Stdout(bytes));
                let _ = sender.send(Ok(v1::ExecResponse { part })).await;
            }
            callers.send_modify(|callers| *callers -= 1);
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn list_logs(
        &self,
        _: Request<v1::ListLogsRequest>,
    ) -> Result<Response<v1::ListLogsResponse>, Status> {
        Err(Status::unimplemented("no log is stored here"))
    }

    async fn usage(
        &self,
        _: Request<v1::UsageRequest>,
    ) -> Result<Response<v1::UsageResponse>, Status> {
        Err(Status::unimplemented("nothing is measured here"))
    }

    type AuditLogStream = tokio_stream::Empty<Result<v1::AuditLogResponse, Status>>;

    async fn audit_log(
        &self,
        _: Request<v1::AuditLogRequest>,
    ) -> Result<Response<Self::AuditLogStream>, Status> {
        Err(Status::unimplemented("no user calls here"))
    }

    type AccessLogStream = tokio_stream::Empty<Result<v1::AccessLogResponse, Status>>;

    async fn access_log(
        &self,
        _: Request<v1::AccessLogRequest>,
    ) -> Result<Response<Self::AccessLogStream>, Status> {
        Err(Status::unimplemented("no proxy runs here"))
    }

    async fn stats(
        &self,
        request: Request<v1::StatsRequest>,
    ) -> Result<Response<Self::StatsStream>, Status> {
        let (sender, receiver) = mpsc::channel(1);
        sender.send(Ok(v1::StatsResponse::default())).await.unwrap();
        if request.get_ref().follow {
            let callers = self.callers.clone();
            callers.send_modify(|callers| *callers += 1);
            tokio::spawn(async move {
                sender.closed().await;
                callers.send_modify(|callers| *callers -= 1);
            });
        }
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Three managers, and a worker with a session and a connection to the last of them.
struct World {
    many: Many,
    worker: NodeId,
    session: Streaming<v1::SessionMessage>,
    /// Channel to the manager with the session.
    channel: Channel,
    session_id: Vec<u8>,
    callers: watch::Receiver<usize>,
    sent: watch::Receiver<u64>,
    volume_removed: Arc<Notify>,
}

impl World {
    async fn new() -> Self {
        let mut many = Many::of(3).await;
        let worker = many.node(NodeRole::Worker).await;
        let seat = &many.seats[2];
        eventually("it is fit", || seat.manager.core.is_fit()).await;
        eventually("it knows the node", || seat.snapshot().node(&worker).map(|_| ())).await;
        let channel = seat.to(&many.credentials(worker, NodeRole::Worker));
        let description = Some((&NodeDescription::default()).into());
        let opening = v1::SessionRequest { description, epoch: 1, ..Default::default() };
        let opened = patiently(|| {
            let channel = channel.clone();
            let opening = opening.clone();
            async move { DispatcherClient::new(channel).session(opening).await }
        });
        let mut session = opened.await.unwrap().into_inner();
        let first = session.message().await.unwrap().unwrap();
        let fake = Fake::default();
        let callers = fake.callers.subscribe();
        let sent = fake.sent.subscribe();
        let volume_removed = fake.volume_removed.clone();
        let session_id = first.session_id;
        serve(channel.clone(), session_id.clone(), fake).await;
        let knows = |seat: &Seat| seat.snapshot().node(&worker)?.session.as_ref().map(|_| ());
        for seat in &many.seats {
            eventually("it knows the session", || knows(seat)).await;
        }
        Self { many, worker, session, channel, session_id, callers, sent, volume_removed }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(FOR_NODE, self.worker.as_str().parse().unwrap());
        request
    }

    fn client(&self, seat: &Seat) -> TasksClient<Channel> {
        TasksClient::new(seat.manager.handle().reach(self.worker).unwrap())
    }

    async fn samples(&self, seat: &Seat, follow: bool) -> Streaming<v1::StatsResponse> {
        let request = self.request(v1::StatsRequest { follow, ..Default::default() });
        self.client(seat).stats(request).await.unwrap().into_inner()
    }

    /// A log with that number of lines.
    async fn lines(&self, seat: &Seat, count: u64) -> Streaming<v1::LogsResponse> {
        let request = v1::LogsRequest { tail: Some(count), ..Default::default() };
        self.client(seat).logs(self.request(request)).await.unwrap().into_inner()
    }

    /// Waits until the node cannot send more lines, and returns their number.
    async fn held_up(&mut self) -> u64 {
        let still = Duration::from_millis(500);
        while let Ok(sent) = timeout(still, self.sent.changed()).await {
            sent.unwrap();
        }
        *self.sent.borrow_and_update()
    }

    async fn called_by(&mut self, many: usize) {
        let called = self.callers.wait_for(|callers| *callers == many);
        timeout(SOON, called).await.unwrap().unwrap();
    }
}

type Connection = (mpsc::Sender<v1::RelayUp>, Streaming<v1::RelayDown>);

/// Opens a connection from the node to the manager.
async fn connect(channel: Channel, session_id: Vec<u8>) -> Result<Connection, Status> {
    let (up, receiver) = mpsc::channel(IN_FLIGHT);
    let open = v1::RelayOpen { session_id, epoch: 1 };
    up.send(v1::RelayUp { part: Some(Part::Open(open)) }).await.unwrap();
    let call = RelayClient::new(channel).serve(ReceiverStream::new(receiver)).await;
    Ok((up, call?.into_inner()))
}

/// Serves `fake` on a connection to the manager.
async fn serve(channel: Channel, session_id: Vec<u8>, fake: Fake) {
    let (up, mut down) = connect(channel, session_id).await.unwrap();
    let (ours, theirs) = duplex(WINDOW);
    let one = tokio_stream::once(Ok::<_, io::Error>(theirs)).chain(tokio_stream::pending());
    tokio::spawn(Server::builder().add_service(TasksServer::new(fake)).serve_with_incoming(one));
    let (mut reader, mut writer) = split(ours);
    tokio::spawn(async move {
        while let Ok(Some(message)) = down.message().await {
            writer.write_all(&message.data).await.unwrap();
        }
        writer.shutdown().await.unwrap();
    });
    tokio::spawn(async move {
        let mut piece = vec![0; PIECE];
        while let Ok(read @ 1..) = reader.read(&mut piece).await {
            let part = Some(Part::Data(piece[..read].to_vec()));
            if up.send(v1::RelayUp { part }).await.is_err() {
                return;
            }
        }
    });
}

#[tokio::test]
async fn every_manager_reaches_a_node_and_a_dropped_call_ends_there() {
    let mut world = World::new().await;

    for seat in [0, 1, 2] {
        let mut once = world.samples(&world.many.seats[seat], false).await;
        assert!(once.message().await.unwrap().is_some());
        let endless = world.samples(&world.many.seats[seat], true).await;
        world.called_by(1).await;
        drop(endless);
        world.called_by(0).await;
    }
    world.many.end().await;
}

#[tokio::test]
async fn calls_end_with_the_session() {
    let world = World::new().await;
    let mut endless = Vec::new();
    for seat in &world.many.seats {
        let mut samples = world.samples(seat, true).await;
        assert!(samples.message().await.unwrap().is_some());
        endless.push(samples);
    }

    drop(world.session);

    for mut samples in endless {
        let ended = timeout(SOON, samples.message()).await.unwrap();
        assert!(ended.is_err(), "{ended:?}");
    }
    let gone = || world.many.seats[2].manager.handle().reach(world.worker).err();
    assert_eq!(eventually("the way there is gone", gone).await.code(), Code::Unavailable);
    world.many.end().await;
}

#[tokio::test]
async fn a_session_has_a_bounded_number_of_connections() {
    let world = World::new().await;
    let connect = || connect(world.channel.clone(), world.session_id.clone());
    // A replaced connection continues until its calls have ended.
    let mut calls = Vec::new();
    for _ in 1..MAX_CONNECTIONS {
        let mut samples = world.samples(&world.many.seats[2], true).await;
        assert!(samples.message().await.unwrap().is_some());
        calls.push(samples);
        serve(world.channel.clone(), world.session_id.clone(), Fake::default()).await;
    }

    let refused = connect().await.unwrap_err();

    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(refused.message().contains("4 connections already"), "{refused}");
    drop(calls.pop());
    let freed = async {
        while let Err(refused) = connect().await {
            assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        }
    };
    timeout(SOON, freed).await.unwrap();
    world.many.end().await;
}

#[tokio::test]
async fn a_slow_reader_holds_the_node_up_and_misses_nothing() {
    let mut world = World::new().await;
    for seat in [0, 2] {
        let before = world.held_up().await;
        let mut lines = world.lines(&world.many.seats[seat], 1500).await;

        let sent = world.held_up().await - before;

        assert!(sent * (LINE as u64) < 8 << 20, "{sent} lines wait somewhere");
        for number in 0..1500_u64 {
            let line = timeout(SOON, lines.message()).await.unwrap().unwrap().unwrap();
            let Some(v1::logs_response::What::Lines(lines)) = line.what else { panic!("{line:?}") };
            assert_eq!(lines.place, number.to_le_bytes());
        }
        assert!(lines.message().await.unwrap().is_none());
    }
    world.many.end().await;
}

#[tokio::test]
async fn stalled_readers_do_not_block_other_calls() {
    let mut world = World::new().await;
    let mut slow = Vec::new();
    for _ in 0..40 {
        slow.push(world.lines(&world.many.seats[2], 1500).await);
    }
    let _ = world.held_up().await;

    for seat in [0, 2] {
        let mut once = world.samples(&world.many.seats[seat], false).await;
        assert!(timeout(SOON, once.message()).await.unwrap().unwrap().is_some());
    }
    drop(slow);
    world.many.end().await;
}

#[tokio::test]
async fn a_manager_that_is_demoted_is_cut_off() {
    let mut world = World::new().await;
    let manager = world.many.node(NodeRole::Manager).await;
    let credentials = world.many.credentials(manager, NodeRole::Manager);
    let knows = |seat: &Seat| seat.snapshot().node(&manager).map(|_| ());
    eventually("it knows the manager", || knows(&world.many.seats[2])).await;
    let mut client = TasksClient::new(world.many.seats[2].to(&credentials));
    let request = world.request(v1::StatsRequest { follow: true, ..Default::default() });
    let mut samples = client.stats(request).await.unwrap().into_inner();
    assert!(samples.message().await.unwrap().is_some());
    let (input, asked) = mpsc::channel(1);
    let ask = || v1::ExecRequest { part: Some(Ask::Input(b"x".to_vec())) };
    input.send(ask()).await.unwrap();
    let call = client.exec(world.request(ReceiverStream::new(asked)));
    let mut command = call.await.unwrap().into_inner();
    assert!(command.message().await.unwrap().is_some());
    world.called_by(2).await;

    world.many.change(Change::SetNodeRole(manager, NodeRole::Worker)).await;

    // The command's input is still open on this side.
    world.called_by(0).await;
    let refusals = [
        timeout(SOON, samples.message()).await.unwrap().unwrap_err(),
        timeout(SOON, command.message()).await.unwrap().unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal}");
        assert!(refusal.message().contains("no longer a manager"), "{refusal}");
    }
    drop(input);
    world.many.end().await;
}

#[tokio::test]
async fn silent_node_is_named_in_time_but_a_volume_removal_may_take_longer() {
    let mut world = World::new().await;
    let mut remover = world.client(&world.many.seats[0]);
    let request = world.request(v1::RemoveNodeVolumeRequest::default());
    let removal = tokio::spawn(async move { remover.remove_volume(request).await });
    world.called_by(1).await;
    let began = tokio::time::Instant::now();

    let mut client = world.client(&world.many.seats[0]);
    let silent = client.logs(world.request(v1::LogsRequest::default())).await.unwrap_err();

    assert_eq!(silent.code(), Code::DeadlineExceeded);
    assert!(silent.message().contains(world.worker.as_str()) && began.elapsed() < SOON);
    // The removal began first, so it has outlasted the timeout of other calls.
    world.volume_removed.notify_one();
    timeout(SOON, removal).await.unwrap().unwrap().unwrap();
    world.many.end().await;
}

#[tokio::test]
async fn workers_may_not_call_nodes() {
    let world = World::new().await;
    let worker = world.many.credentials(world.worker, NodeRole::Worker);
    let mut asking = TasksClient::new(world.many.seats[2].to(&worker));
    let refused = asking.stats(world.request(v1::StatsRequest::default())).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    world.many.end().await;
}
