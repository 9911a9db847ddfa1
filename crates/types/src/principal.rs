//! Who makes a call, and the rights that can be granted. The crate `swarm-access` decides what they
//! allow.

use std::collections::BTreeSet;

use crate::UserId;
use crate::route::HostName;

/// The identity of a caller. The socket or the certificate of a connection settles it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Principal {
    /// A process with access to a socket of the host.
    #[default]
    LocalAdmin,
    /// A user with a certificate. Its rights are looked up for each call.
    User(UserId),
    /// A container with a socket of its own.
    Container(Box<ContainerPrincipal>),
}

/// A container that mounts the API's socket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContainerPrincipal {
    /// Name of the task or container.
    pub name: String,
    /// The rights that its spec asks for.
    pub rights: Rights,
}

/// A role with its stacks and grants. The role `Admin` ignores the other fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rights {
    /// The role.
    pub role: Role,
    /// The stacks that the role applies to.
    pub stacks: Stacks,
    /// Names of networks outside of these stacks that a deployer's services may join.
    pub networks: BTreeSet<String>,
    /// Ports that a deployer's services may publish on the routing mesh.
    pub ports: BTreeSet<u16>,
    /// Host names that a deployer's services may have routes for: `NAME`, or `*.DOMAIN` for all
    /// names below a domain.
    pub hostnames: BTreeSet<String>,
    /// Whether a deployer may build the images of its stacks on a node.
    pub may_build: bool,
}

impl Rights {
    /// The role for these stacks, without further grants.
    #[must_use]
    pub const fn new(role: Role, stacks: Stacks) -> Self {
        Self {
            role,
            stacks,
            networks: BTreeSet::new(),
            ports: BTreeSet::new(),
            hostnames: BTreeSet::new(),
            may_build: false,
        }
    }

    /// Whether a grant includes the host name.
    #[must_use]
    pub fn has_hostname(&self, host: &HostName) -> bool {
        self.hostnames.iter().any(|pattern| host.matches(pattern))
    }

    /// The rights of an admin.
    #[must_use]
    pub const fn admin() -> Self {
        Self::new(Role::Admin, Stacks::All)
    }
}

/// What a principal may do. Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Role {
    /// Lists and inspects objects, and reads logs.
    #[default]
    Viewer,
    /// Creates, changes, enters and removes the objects of its stacks.
    Deployer,
    /// Does everything.
    Admin,
}

impl Role {
    /// The word of `--role`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
        }
    }
}

/// The stacks that a role applies to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stacks {
    /// All stacks. Objects without a stack can be read, but not changed.
    All,
    /// The stacks with these names, and those that match a [`StackPattern`] among them.
    Only(BTreeSet<String>),
}

impl Default for Stacks {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl Stacks {
    /// Whether the stack is among them. The empty name stands for objects without a stack.
    #[must_use]
    pub fn contains(&self, stack: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => {
                names.contains(stack) && !stack.contains('*')
                    || self.patterns().any(|it| it.matches(stack))
            }
        }
    }

    /// The patterns among the names.
    pub fn patterns(&self) -> impl Iterator<Item = StackPattern<'_>> {
        let names = if let Self::Only(names) = self { Some(names) } else { None };
        names.into_iter().flatten().filter_map(|it| StackPattern::parse(it))
    }
}

/// A grant for all stacks with one prefix, such as `shop-pr-*`.
///
/// No matching stack has `_` in its name. The objects of a stack `shop_db` begin with `shop_`, so its
/// deployer could take names of the stack `shop`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StackPattern<'a> {
    /// Ends with `-`.
    prefix: &'a str,
}

impl<'a> StackPattern<'a> {
    /// Reads `PREFIX-*`. The prefix consists of lower-case letters, digits and `-`.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let prefix = text.strip_suffix('*')?;
        (prefix.ends_with('-') && !prefix.starts_with('-') && is_plain_name(prefix))
            .then_some(Self { prefix })
    }

    /// Whether the prefix is followed by lower-case letters, digits and `-`.
    #[must_use]
    pub fn matches(self, stack: &str) -> bool {
        stack.strip_prefix(self.prefix).is_some_and(is_plain_name)
    }
}

impl std::fmt::Display for StackPattern<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}*", self.prefix)
    }
}

/// Upper case is left out, because names of objects that differ only in case collide.
fn is_plain_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_only_plain_names_with_its_prefix() {
        let stacks = Stacks::Only(["blog", "shop-pr-*", "bank*"].map(String::from).into());

        for stack in ["blog", "shop-pr-1", "shop-pr-new-cart"] {
            assert!(stacks.contains(stack), "{stack}");
        }
        for stack in [
            "",
            "shop",
            "shop-pr-",
            "shop-prod",
            "shop-pr-*",
            "shop-pr-1_db",
            "shop-pr-1.2",
            "shop-pr-A",
            "blog-1",
            "bank",
            "bank1",
            "bank*",
        ] {
            assert!(!stacks.contains(stack), "{stack}");
        }
    }
}
