//! What the labels of a volume ask for.
//!
//! A request's [`declaration`] gives a volume its labels and its stack, from its [`creation`] on, and a user can
//! override these [`labels`]. The other modules derive [`history`] and [`protection`] from them.

pub(crate) mod backup_hook;
pub(crate) mod backups;
pub(crate) mod creation;
pub(crate) mod declaration;
pub(crate) mod folders;
pub(crate) mod history;
pub(crate) mod history_status;
pub(crate) mod labels;
pub(crate) mod protection;
