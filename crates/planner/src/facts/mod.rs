//! What the stages read from a snapshot or a spec. Nothing here proposes a change.
//!
//! | subject | modules |
//! |---|---|
//! | nodes | [`constraint`], [`platform`], [`node_names`] |
//! | specs | [`mounts`], [`known_image`], [`exposure`], [`isolation`], [`size_limits`] |
//! | tasks | [`slots`], [`one_shot`], [`timing`] |
//! | links between services | [`sidecars`], [`required_services`], [`stack`] |

pub(crate) mod constraint;
pub(crate) mod exposure;
pub(crate) mod isolation;
pub(crate) mod known_image;
pub(crate) mod mounts;
pub(crate) mod node_names;
pub(crate) mod one_shot;
pub(crate) mod platform;
pub(crate) mod required_services;
pub(crate) mod sidecar_refusal;
pub(crate) mod sidecars;
pub(crate) mod size_error;
pub(crate) mod size_limits;
pub(crate) mod slots;
pub(crate) mod stack;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod timing;
