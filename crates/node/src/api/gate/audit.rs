//! Starts the audit record of a call, as the call's row in the table says.

use std::net::IpAddr;

use swarm_access::{Action, Audit, Call, Caller, Describe, Names, Subject, authorize};
use swarm_audit::{Actor, Record};
use swarm_types::Principal;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::server::UdsConnectInfo;

use super::Gate;
use super::first_message::Opened;
use crate::api::MAX_REQUEST;

/// Largest message that is read only to name the object of a refused call.
const MAX_REFUSED_REQUEST: usize = 64 << 10;

/// Where a connection comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    /// The API that the client uses.
    pub(crate) api: &'static str,
    /// The address of a client on another host.
    pub(crate) address: Option<IpAddr>,
    /// The account of a process on this host.
    pub(crate) uid: Option<u32>,
}

impl Default for Source {
    fn default() -> Self {
        Self { api: "swarm", address: None, uid: None }
    }
}

impl Source {
    /// The same client, with Docker's API.
    pub(crate) const fn docker(self) -> Self {
        Self { api: "docker", ..self }
    }
}

impl Gate {
    /// The record of a call, which is not written yet. Also returns the request, unless its first message
    /// cannot be read.
    pub(super) async fn record(
        &self,
        caller: &Caller,
        call: &Call,
        request: Request<Body>,
    ) -> (Record, Result<Request<Body>, Status>) {
        let actor = self.actor(caller, call, &request);
        // Made only after the wait for the message: a client that leaves before then has not made a call.
        let record = || self.api.daemon.audit.record(actor, call.name);
        let describe = match call.audit {
            Audit::IfRefused => return (record().only_if_refused(), Ok(request)),
            Audit::Always => return (record(), Ok(request)),
            Audit::Described(describe) => describe,
        };
        let is_allowed = authorize(caller, Action::Call(call)).is_ok();
        let max_bytes = if is_allowed { MAX_REQUEST } else { MAX_REFUSED_REQUEST };
        let opened = match Opened::read(request, max_bytes).await {
            Ok(opened) => opened,
            Err(status) => return (record(), Err(status)),
        };
        let subject = self.describe(describe, &opened.message);
        let record = record().object(&subject.object).detail(&subject.full_detail());
        let record = if subject.is_harmless { record.only_if_refused() } else { record };
        (record, Ok(opened.close()))
    }

    fn actor(&self, caller: &Caller, call: &Call, request: &Request<Body>) -> Actor {
        let Source { api, address, uid } = self.source;
        // Most calls are reads by the local admin, which need no look at `/etc/passwd`.
        if caller.principal != Principal::LocalAdmin || matches!(call.audit, Audit::IfRefused) {
            return swarm_manager::actor(caller, address, api);
        }
        let peer = request.extensions().get::<UdsConnectInfo>().and_then(|it| it.peer_cred);
        let account = peer.map(|it| it.uid()).or(uid).map(swarm_manager::account_name);
        let name = self.account.as_deref().map(str::to_owned).or(account).unwrap_or_default();
        swarm_manager::actor(&Caller { name, ..Caller::local_admin() }, address, api)
    }

    fn describe(&self, describe: Describe, message: &[u8]) -> Subject {
        let state = self.manager().map(|manager| manager.raft().snapshot());
        let member =
            self.api.view.borrow().as_ref().and_then(|it| Some(it.member.as_ref()?.parts.clone()));
        let local_container = |id| {
            let task = member.as_ref().and_then(|it| Some(it.tasks.borrow().get(&id)?.task.name()));
            task.or_else(|| self.api.daemon.containers.name(id))
        };
        describe(&Names { state: state.as_ref(), local_container: &local_container }, message)
    }
}
