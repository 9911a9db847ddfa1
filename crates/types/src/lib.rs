//! Swarm's core types: ids, specs, objects, task states, and the changes that can happen to them.
//!
//! This crate decides nothing and does no I/O. Specs ([`spec`]) are what users ask for; objects
//! ([`object`]) are what the cluster holds; a [`Group`] of [`Change`]s turns one into the other.
//! [`validate()`] turns what a user typed into a [`Validated`] spec, complete and allowed, or says
//! which rules it breaks; [`unsupported`] names what this version does not serve yet.
//!
//! # Where to start
//!
//! - [`ServiceSpec`](spec::service::ServiceSpec) is what a user writes, and [`Service`] stores it.
//! - [`Task`] is one container of a service on one [`Node`]. [`TaskState`] is its life cycle.
//! - [`Change`] lists every write to the replicated state, and [`Refusal`] the ways a write can
//!   fail.
//! - [`Meta`] explains the versions that make concurrent writes safe.
//!
//! # Example
//!
//! Validation fills in the defaults, or reports every broken rule at once.
//!
//! ```
//! use swarm_types::spec::container::ContainerSpec;
//! use swarm_types::spec::service::ServiceSpec;
//! use swarm_types::spec::task::TaskRuntime;
//! use swarm_types::{IdSource, validate};
//!
//! fn service(name: &str, image: &str) -> ServiceSpec {
//!     let container = ContainerSpec { image: image.into(), ..ContainerSpec::default() };
//!     let mut spec = ServiceSpec::default();
//!     spec.annotations.name = name.into();
//!     spec.task.runtime = TaskRuntime::Container(Box::new(container));
//!     spec
//! }
//!
//! let mut ids = IdSource::system();
//!
//! let web = validate(service("web", "nginx:1.27"), &mut ids)?.into_inner();
//! assert_eq!(web.update.map(|update| update.parallelism), Some(1));
//!
//! let invalid = validate(service("my web", "Nginx"), &mut ids).unwrap_err();
//! let fields: Vec<_> = invalid.violations.iter().map(|violation| violation.field).collect();
//! assert_eq!(fields, ["Name", "TaskTemplate.ContainerSpec.Image"]);
//! # Ok::<(), swarm_types::Invalid>(())
//! ```

#![warn(missing_docs)]

pub mod address;
pub mod advice;
pub mod apparmor;
pub mod archive;
pub mod backup_snapshot;
pub mod cdi;
mod change;
pub mod component;
pub mod compose_labels;
pub mod constraint;
pub mod container_api;
pub mod convergence;
pub mod crash_loop;
pub mod database;
pub mod defaults;
pub mod disruption;
pub mod drill;
pub mod fault;
pub mod forecast;
pub mod fork;
pub mod health;
pub mod history;
pub mod host;
pub mod host_access;
mod id;
pub mod image;
pub mod image_metadata;
pub mod isolation;
pub mod labels;
pub mod log;
pub mod lookup;
pub mod names;
pub mod notice;
pub mod object;
pub mod oom_score;
mod past_change;
mod principal;
pub mod problem;
pub mod provenance;
pub mod proxy;
pub mod readiness;
mod reason;
mod record;
pub mod rehearsal;
mod rotation;
pub mod route;
pub mod schedule;
mod sensitive;
pub mod signal;
pub mod spec;
pub mod spec_warnings;
mod start_failure;
mod task_state;
pub mod text;
mod time;
pub mod timeline;
pub mod unsupported;
pub mod update;
pub mod validate;
pub mod verdict;
pub mod volume_names;
pub mod volume_policy;

pub use change::{
    AbortReason, AssignTask, Change, CreateTask, ELAPSED_TIME_LEVEL, Entry, Expect, Expected,
    Group, HashCheck, LEVEL, NewTemplate, ObserveTask, OpenSession, Refusal, act_as_level,
    known_level,
};
pub use id::{
    CertificateId, ClusterId, ConfigId, CopyId, DeploymentId, FreshId, ID_LEN, IdSource, InvalidId,
    NetworkId, NodeId, ObjectId, OperationId, RequestId, SecretId, ServiceId, SessionId, TaskId,
    UserId, VolumeId,
};
pub use object::Meta;
pub use object::any::Object;
pub use object::certificate::Certificate;
pub use object::cluster::Cluster;
pub use object::deployment::Deployment;
pub use object::kind::ServiceKind;
pub use object::network::Network;
pub use object::node::{Node, StopNotice};
pub use object::page_session::PageSession;
pub use object::secret::{Config, Payload, Secret};
pub use object::service::Service;
pub use object::task::{Task, TaskStatus, Template};
pub use object::user::User;
pub use object::volume::Volume;
pub use past_change::{Origin, PastChange};
pub use principal::{ContainerPrincipal, Principal, Rights, Role, StackPattern, Stacks};
pub use reason::Reason;
pub use record::{Record, RememberedRequest, SnapshotHeader};
pub use sensitive::Sensitive;
pub use spec::task::ContainerRef;
pub use start_failure::StartFailure;
pub use task_state::TaskState;
pub use time::{ClockOffset, ClockReading, ClusterTime, Timestamp};
pub use validate::{Invalid, Validated, validate};
