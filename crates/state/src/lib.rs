//! The replicated tables of Swarm, and the one function that changes them.
//!
//! [`State::apply`] applies an entry of the log. Every replica must get the same result, also from
//! old logs. So the function uses only the tables: no clock, random numbers, floats, hash order or
//! settings. It applies a group of changes completely or not at all. The texts and rules in this
//! crate change only with a new level.
//!
//! A [`Snapshot`] is a view of the tables. Creating it takes constant time, and readers may keep
//! it. A [`Batch`] lists the changes of one entry. `swarm-planner` decides which changes to
//! propose, and `swarm-raft` replicates the entries. Start reading at [`State`].
//!
//! # Example
//!
//! Two users update a service that both read at the same version. The second update is refused.
//!
//! ```
//! use std::sync::Arc;
//!
//! use swarm_state::State;
//! use swarm_types::spec::service::{ServiceMode, ServiceSpec};
//! use swarm_types::{Change, ClusterTime, Entry, Expect, Expected, Group, IdSource};
//! use swarm_types::{LEVEL, ObjectId, Refusal, Service};
//!
//! fn web(replicas: u64) -> ServiceSpec {
//!     let mut spec = ServiceSpec::default();
//!     spec.annotations.name = "web".into();
//!     spec.mode = ServiceMode::Replicated { replicas };
//!     spec
//! }
//!
//! fn entry(expect: Vec<Expect>, change: Change) -> Entry {
//!     let group = Group { request: IdSource::system().draw(), expect, changes: vec![change] };
//!     let groups = vec![Arc::new(group)];
//!     Entry { level: LEVEL, at: ClusterTime(0), clock_ahead: Default::default(), groups, check: None }
//! }
//!
//! let mut state = State::new();
//! let id = IdSource::system().draw();
//! let create = Change::CreateService(Box::new(Service::new(id, web(1))));
//! state.apply(1, &entry(Vec::new(), create))?;
//! let before = state.snapshot();
//!
//! let object = ObjectId::Service(id);
//! let scale = |replicas| {
//!     let unchanged = Expect { object, what: Expected::SpecVersion(1) };
//!     entry(vec![unchanged], Change::UpdateService(id, Box::new(web(replicas))))
//! };
//! let first = state.apply(2, &scale(3))?;
//! let second = state.apply(3, &scale(5))?;
//!
//! assert!(first.results[0].is_ok());
//! assert_eq!(second.results, [Err(Refusal::Stale { object, expected: 1, found: 2 })]);
//! assert_eq!(state.snapshot().service(&id).unwrap().spec, web(3));
//! // A snapshot never changes.
//! assert_eq!(before.service(&id).unwrap().spec, web(1));
//! # Ok::<(), swarm_state::Halt>(())
//! ```

#![warn(missing_docs)]
#![warn(clippy::float_arithmetic)]

#[cfg(panic = "abort")]
compile_error!("a panic while applying a group must refuse the group: panic=abort is not allowed");

mod apply;
mod attributes;
mod changelog;
mod claims;
mod event;
mod folders;
mod hash;
mod host_access;
mod index;
mod kind;
mod map;
mod quota;
mod references;
mod request;
mod restore;
mod route_auth;
mod routes;
mod side_tables;
mod snapshot;
mod state;
mod task_table;

pub use changelog::entries::ChangelogEntry;
pub use changelog::{CHANGELOG_AGE, CHANGELOG_MEMORY, CHANGELOG_MIN_ENTRIES};
pub use event::{Batch, Event};
pub use references::{Referrer, Removal};
pub use request::{REQUEST_LIMIT, REQUEST_MEMORY, REQUEST_MIN_ENTRIES};
pub use restore::RestoreError;
pub use route_auth::RouteAuth;
pub use snapshot::Snapshot;
pub use state::{Accepted, Applied, CHECK_EVERY, Halt, State};
