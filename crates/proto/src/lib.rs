//! Messages and services of Swarm, and the encoding of the state in log, snapshots and calls.
//!
//! [`v1`] is generated from `/proto`. Every type of `swarm-types` that is stored or sent has a
//! message of the same name there, with `From<&types::X> for v1::X` and `TryFrom<v1::X> for
//! types::X`. Encoding never fails. Decoding fails with a [`DecodeError`] that names the field, and
//! never fills in a default.
//!
//! - [`records`]: what is stored. Decoding is even stricter there.
//! - [`migration`]: converts what versions before 0.9.0 have stored.
//! - [`shared`]: many tasks that share templates.
//! - [`canonical`]: the input of the state hash.
//! - [`field`]: single fields of requests.
//! - [`levels`]: the fields that older versions know.
//! - [`version`]: the version in each call, and the refusal of unknown fields.
//!
//! Whether a value makes sense is checked in `swarm-types` and `swarm-state`.

pub mod canonical;
mod codec;
mod convert;
mod error;
pub mod field;
pub mod levels;
pub mod migration;
pub mod records;
mod refusal_code;
mod schema;
mod sensitive;
pub mod shared;
pub mod version;

pub use error::{DecodeError, Why};
pub use refusal_code::{RefusalCode, abort_reason, abort_status, is_final};

/// Trailer of a refused call. It means the node was permanently removed. Without this trailer, the manager
/// may simply not know the node yet.
pub const NODE_REMOVED: &str = "swarm-removed";

/// Metadata of a request: the command that it is part of, as `RUN NAME`. All requests of one run of the
/// command have the same id `RUN`.
pub const COMMAND: &str = "swarm-command";

/// All calls in `/proto`, as `Service/Method`. Used to check that the authorization tables are complete.
pub const CALLS: &[&str] = include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// The messages of all specs, as an encoded `google.protobuf.FileDescriptorSet`.
pub const SPEC_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/specs.binpb"));

/// All messages and services, in the same form. Far larger, so only a node with viewers decodes them.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/all.binpb"));

/// Generated from `/proto`: messages, clients and servers.
#[allow(clippy::large_enum_variant, clippy::missing_errors_doc)]
pub mod v1 {
    tonic::include_proto!("swarm.v1");
}
