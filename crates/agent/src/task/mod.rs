//! One task of this node. [`step`] decides the next step towards the [`target`], and [`runner`]
//! carries it out. [`watch`] runs the health probes, and [`health`] evaluates them. [`adoption`]
//! reports when a restarted agent has adopted all of its tasks. [`client`] waits for the client of a task that
//! needs one, and [`port`] for the port of a routed task.

pub(crate) mod adoption;
mod client;
mod ending;
pub(crate) mod health;
mod port;
pub(crate) mod runner;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod step;
pub(crate) mod target;
pub(crate) mod watch;
