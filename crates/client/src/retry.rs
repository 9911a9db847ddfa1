//! Repeats a change if its outcome is unknown. Its request id makes that safe. Calls without a
//! request id are not repeated.

use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{COMMAND, is_final};
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Response, Status};

use crate::error::broken;
use crate::{CALL_DEADLINE, Client, ClientError, WriteMode};

/// How long a node may take for data that needs no manager. The slowest part is `runc --version`,
/// with a limit of 10 s.
const ANSWER_DEADLINE: Duration = Duration::from_secs(12);
/// Attempts of a call before its error is passed on.
const MAX_ATTEMPTS: u32 = 5;
/// Longest pause that a busy manager can request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long a call waits for a new leader, while managers report an election.
const ELECTION_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause after a broken connection.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// What a call does to the cluster or the node. It decides the advice after a lost answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// It leaves no change behind.
    Read,
    /// It may change something.
    Change,
}

impl Effect {
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::Read => "try again",
            Self::Change => "check whether the change was applied before you repeat it",
        }
    }
}

impl From<WriteMode> for Effect {
    fn from(mode: WriteMode) -> Self {
        if mode == WriteMode::DryRun { Self::Read } else { Self::Change }
    }
}

/// Makes a call such as `self.control().create_config(request)` through [`Client::call`]. This is a
/// macro because each method has its own types. The call is a change, unless an [`Effect`] follows.
macro_rules! call {
    ($client:ident.$service:ident().$method:ident($request:expr)) => {
        $crate::retry::call!($client.$service().$method($request), $crate::retry::Effect::Change)
    };
    ($client:ident.$service:ident().$method:ident($request:expr), $effect:expr) => {{
        let request = $request;
        let attempt = || {
            let mut service = $client.$service();
            let request = $client.request(request.clone());
            async move { service.$method(request).await }
        };
        $client.call($effect, attempt).await
    }};
}
pub(crate) use call;

/// As `call!`, for a call that changes nothing.
macro_rules! read {
    ($client:ident.$service:ident().$method:ident($request:expr)) => {
        $crate::retry::call!($client.$service().$method($request), $crate::retry::Effect::Read)
    };
}
pub(crate) use read;

/// The failed attempts of a call.
#[derive(Default)]
struct Failures {
    /// Number of failures that count against [`MAX_ATTEMPTS`].
    count: u32,
    /// The last failure whose outcome is unknown: it broke an open connection, or the manager timed out.
    interrupted: Option<Status>,
    /// When the call stops waiting for a new leader.
    election_deadline: Option<Instant>,
}

impl Client {
    /// Makes a call, with up to [`MAX_ATTEMPTS`] attempts if repeating it may help. During an
    /// election, attempts within [`ELECTION_WAIT_TIMEOUT`] do not count.
    pub(crate) async fn call<T: Send, F>(
        &self,
        effect: Effect,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let mut failures = Failures::default();
        loop {
            let status = match within(CALL_DEADLINE, attempt()).await {
                Some(Ok(answer)) => return Ok(answer.into_inner()),
                Some(Err(status)) => Some(status),
                None => None,
            };
            self.wait_for_retry(effect, &mut failures, status).await?;
        }
    }

    /// Waits until the next attempt is due, or returns the error of the call. `status` is `None`
    /// after a timeout.
    async fn wait_for_retry(
        &self,
        effect: Effect,
        failures: &mut Failures,
        status: Option<Status>,
    ) -> Result<(), ClientError> {
        if failures.count + 1 >= MAX_ATTEMPTS {
            let last = status.unwrap_or_else(|| unanswered(CALL_DEADLINE, effect));
            return Err(self.given_up(effect, last, failures.interrupted.take()));
        }
        // Do not retry after a timeout: the next call would time out too.
        let Some(status) = status else {
            return Err(ClientError::of(&self.target, unanswered(CALL_DEADLINE, effect)));
        };
        let gone = failures.interrupted.is_some() && broken(&status).is_some();
        let Some(pause) = pause(&status).or(gone.then_some(RECONNECT_DELAY)) else {
            return Err(self.given_up(effect, status, failures.interrupted.take()));
        };
        if nobody_took(&status) {
            let now = Instant::now();
            if now + pause >= *failures.election_deadline.get_or_insert(now + ELECTION_WAIT_TIMEOUT)
            {
                return Err(self.given_up(effect, status, failures.interrupted.take()));
            }
        } else {
            failures.count += 1;
        }
        tokio::time::sleep(pause).await;
        let has_timed_out = status.code() == Code::DeadlineExceeded;
        if has_timed_out || broken(&status).is_some_and(|broken| broken.connected) {
            failures.interrupted = Some(status);
        }
        Ok(())
    }

    /// Requests data that the node has without a manager. Such a call is fast and changes nothing
    /// on the node.
    pub(crate) async fn ask<T: Send, F>(
        &self,
        attempt: impl FnMut() -> F + Send,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        within(ANSWER_DEADLINE, self.call(Effect::Read, attempt)).await.unwrap_or_else(|| {
            let text = format!(
                "{} has not answered within {} s: it hangs, or the host is overloaded",
                self.target,
                ANSWER_DEADLINE.as_secs()
            );
            Err(ClientError::of(&self.target, Status::deadline_exceeded(text)))
        })
    }

    /// Returns the error of an interrupted attempt, if there was one, because that attempt may have
    /// succeeded. Otherwise returns the last error.
    fn given_up(&self, effect: Effect, last: Status, interrupted: Option<Status>) -> ClientError {
        let status = match interrupted {
            Some(earlier) if nobody_took(&last) && earlier.code() == Code::DeadlineExceeded => {
                let last = last.message();
                let earlier = earlier.message();
                Status::unavailable(format!("{last}; an earlier attempt: {earlier}"))
            }
            Some(earlier) if nobody_took(&last) || broken(&last).is_some() => earlier,
            Some(_)
                if effect == Effect::Change
                    && !is_final(&last)
                    && last.code() != Code::DeadlineExceeded =>
            {
                let text = format!(
                    "{}; an earlier attempt got no answer: if it was a change, it may have been applied",
                    last.message()
                );
                Status::with_metadata(last.code(), text, last.metadata().clone())
            }
            _ => last,
        };
        ClientError::of_call(&self.target, status, effect)
    }

    /// Makes a call that must not be repeated.
    pub(crate) async fn call_once<T: Send>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>> + Send,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        let late = || Err(unanswered(deadline, Effect::Change));
        let answer = within(deadline, call).await.unwrap_or_else(late);
        answer.map(Response::into_inner).map_err(|status| ClientError::of(&self.target, status))
    }

    /// As [`Self::call_once`], for a call that changes nothing.
    pub(crate) async fn read_once<T: Send>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>> + Send,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        let late = || Err(unanswered(deadline, Effect::Read));
        let answer = within(deadline, call).await.unwrap_or_else(late);
        answer
            .map(Response::into_inner)
            .map_err(|status| ClientError::of_read(&self.target, status))
    }

    /// A request with the command that it is part of.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(command) = &self.command {
            request.metadata_mut().insert(COMMAND, command.clone());
        }
        request
    }

    pub(crate) fn unreadable(&self, source: swarm_proto::DecodeError) -> ClientError {
        ClientError::Unreadable { target: self.target.clone(), source }
    }
}

/// The output of `work`; `None` if it takes longer than `deadline`.
async fn within<T: Send>(deadline: Duration, work: impl Future<Output = T> + Send) -> Option<T> {
    let mut output = None;
    run_for(deadline, Box::pin(async { output = Some(work.await) })).await;
    output
}

/// Runs `work` until it ends or `deadline` has passed. This function is not generic, so all calls
/// share one copy of the timer's code.
async fn run_for(deadline: Duration, work: BoxFuture<'_, ()>) {
    let _ = timeout(deadline, work).await;
}

fn unanswered(deadline: Duration, effect: Effect) -> Status {
    let seconds = deadline.as_secs();
    Status::deadline_exceeded(format!("no answer within {seconds} s; {}", effect.advice()))
}

/// Whether the answer means that no manager can handle the call now.
fn nobody_took(status: &Status) -> bool {
    status.code() == Code::Unavailable && broken(status).is_none()
}

/// Pause before the next attempt; `None` if repeating the call cannot help.
fn pause(status: &Status) -> Option<Duration> {
    if broken(status).is_some_and(|broken| broken.connected) {
        return Some(RECONNECT_DELAY);
    }
    let retry_after = status.metadata().get("retry-after-ms").and_then(|value| value.to_str().ok());
    match status.code() {
        // The manager did not process the call. It names the time for the next attempt.
        Code::ResourceExhausted | Code::Unavailable => {
            let retry_after =
                retry_after.and_then(|text| text.parse().ok()).map(Duration::from_millis);
            retry_after.map(|pause| pause.min(MAX_RETRY_AFTER))
        }
        Code::DeadlineExceeded => Some(Duration::from_millis(100)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long the call took, how many attempts it needed, and whether it succeeded.
    async fn made(mut answer: impl FnMut(u32) -> Result<(), Status>) -> (Duration, u32, bool) {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let began = Instant::now();
        let mut made = 0;
        let done = client.call(Effect::Change, || {
            made += 1;
            std::future::ready(answer(made).map(Response::new))
        });
        let done = done.await.is_ok();
        (began.elapsed(), made, done)
    }

    fn nobody_leads() -> Status {
        let mut status = Status::unavailable("no leader");
        status.metadata_mut().insert("retry-after-ms", 600.into());
        status
    }

    #[tokio::test(start_paused = true)]
    async fn an_election_is_waited_for_but_not_for_ever() {
        let elected = made(|attempt| if attempt < 8 { Err(nobody_leads()) } else { Ok(()) }).await;
        let never = made(|_| Err(nobody_leads())).await;

        assert_eq!(elected, (Duration::from_millis(7 * 600), 8, true));
        assert_eq!(never, (Duration::from_millis(99 * 600), 100, false));
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_outcome_is_reported_if_no_manager_takes_the_retry() {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let mut first = Some(Status::deadline_exceeded("the change may still happen"));

        let call = client.call(Effect::Change, || {
            let status = first.take().unwrap_or_else(|| Status::unavailable("no quorum"));
            std::future::ready(Err::<Response<()>, _>(status))
        });

        let error = call.await.unwrap_err().to_string();
        assert!(error.contains("no quorum") && error.contains("may still happen"), "{error}");
    }

    #[tokio::test]
    async fn only_a_final_error_holds_for_an_interrupted_attempt() {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let is_unknown = |last| {
            let error =
                client.given_up(Effect::Change, last, Some(Status::deadline_exceeded("late")));
            error.to_string().contains("may have been applied")
        };

        assert!(is_unknown(Status::permission_denied("no")));
        assert!(is_unknown(Status::resource_exhausted("busy")));
        assert!(is_unknown(
            swarm_proto::RefusalCode::DiskFull.on(Status::failed_precondition("full"))
        ));
        assert!(!is_unknown(Status::already_exists("web")));
    }

    #[tokio::test(start_paused = true)]
    async fn busy_manager_is_retried_a_few_times() {
        let busy = || {
            let mut status = Status::resource_exhausted("busy");
            status.metadata_mut().insert("retry-after-ms", 50.into());
            status
        };

        assert_eq!(made(|_| Err(busy())).await, (Duration::from_millis(200), MAX_ATTEMPTS, false));
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_daemon_times_out_without_retry() {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let began = Instant::now();

        let retry_after =
            client.call(Effect::Change, std::future::pending::<Result<Response<()>, Status>>);
        let error = retry_after.await.unwrap_err();

        assert_eq!(began.elapsed(), CALL_DEADLINE);
        assert!(error.to_string().contains("no answer within 30 s"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn read_times_out_sooner_and_changes_nothing() {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let began = Instant::now();

        let retry_after = client.ask(std::future::pending::<Result<Response<()>, Status>>);
        let error = retry_after.await.unwrap_err().to_string();

        assert_eq!(began.elapsed(), ANSWER_DEADLINE);
        assert!(error.contains("within 12 s") && !error.contains("change"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_is_called_a_change_if_its_answer_is_lost() {
        let client = Client::unix(std::path::Path::new("/nowhere"));
        let silent = std::future::pending::<Result<Response<()>, Status>>;
        let reset = || Status::from_error(Box::new(std::io::Error::other("reset")));

        for effect in [Effect::Read, Effect::Change] {
            let once = match effect {
                Effect::Read => client.read_once(silent(), CALL_DEADLINE).await,
                Effect::Change => client.call_once(silent(), CALL_DEADLINE).await,
            };
            let late = Some(Status::deadline_exceeded("late"));
            for error in [
                once.unwrap_err(),
                client.call(effect, silent).await.unwrap_err(),
                client.given_up(effect, reset(), None),
                client.given_up(effect, Status::permission_denied("no"), late),
            ] {
                let text = error.to_string();
                assert_eq!(text.contains("change"), effect == Effect::Change, "{text}");
            }
        }
    }

    #[test]
    fn only_transient_errors_are_retried() {
        let mut busy = Status::resource_exhausted("busy");
        assert_eq!(pause(&busy), None);
        busy.metadata_mut().insert("retry-after-ms", 50.into());
        assert_eq!(pause(&busy), Some(Duration::from_millis(50)));
        assert_eq!(pause(&nobody_leads()), Some(Duration::from_millis(600)));
        busy.metadata_mut().insert("retry-after-ms", 3_600_000.into());
        assert_eq!(pause(&busy), Some(MAX_RETRY_AFTER));
        assert!(pause(&Status::deadline_exceeded("?")).is_some());
        for status in
            [Status::invalid_argument("x"), Status::not_found("x"), Status::unavailable("x")]
        {
            assert_eq!(pause(&status), None);
        }
    }
}
