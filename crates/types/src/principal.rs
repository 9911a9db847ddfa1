//! The identity on whose authority a change is made.

/// The identity on whose authority a change is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Principal {
    /// A user with access to the socket of a manager.
    #[default]
    LocalAdmin,
}
