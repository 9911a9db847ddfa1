//! Rehearsals: a release or a backup is tried on a fork, which is then removed.
//!
//! ```text
//! release   Starting -> Ready -> Releasing -> Checking -> Cleaning -> Ended
//! backup    Starting ----------------------> Checking -> Cleaning -> Ended
//! ```
//!
//! [`start`] makes the fork and sends it the release, both as ordinary deploys of the [`specs`] that the stack
//! has before and after that release. [`drive`] follows the fork's deployments and checks to a verdict, and
//! [`cleanup`] removes the fork. All of it is decided from the replicated record, so no step needs the client or
//! the leader that began it. [`room`] and [`standby`] keep the fork from taking what production needs.
//! [`verification`] schedules the rehearsals of backups, and chooses their data.

mod cleanup;
pub(crate) mod drive;
pub(crate) mod refusal;
mod room;
mod specs;
mod standby;
pub(crate) mod start;
pub(crate) mod verification;
