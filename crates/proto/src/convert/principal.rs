//! Principals and their rights.

use swarm_types::{ContainerPrincipal, Principal, Rights, Role, Stacks};

use crate::codec::{id, mirror, smalls, word, words};
use crate::v1::principal::Kind;
use crate::{DecodeError, v1};

words! {
    Role { Viewer, Deployer, Admin }
}

mirror!(ContainerPrincipal { name: same, rights: need });

impl From<&Principal> for v1::Principal {
    fn from(it: &Principal) -> Self {
        let kind = match it {
            Principal::LocalAdmin => Kind::LocalAdmin(v1::principal::LocalAdmin {}),
            Principal::User(user) => Kind::User(id::enc(user)),
            Principal::Container(container) => Kind::Container(container.as_ref().into()),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::Principal> for Principal {
    type Error = DecodeError;

    fn try_from(it: v1::Principal) -> Result<Self, DecodeError> {
        Ok(match it.kind.ok_or_else(|| DecodeError::missing("kind"))? {
            Kind::LocalAdmin(_) => Self::LocalAdmin,
            Kind::User(user) => Self::User(id::dec(user, "user")?),
            Kind::Container(container) => Self::Container(Box::new(container.try_into()?)),
        })
    }
}

impl From<&Rights> for v1::Rights {
    fn from(it: &Rights) -> Self {
        let stacks = match &it.stacks {
            Stacks::All => Vec::new(),
            Stacks::Only(names) => names.iter().cloned().collect(),
        };
        Self {
            role: word::enc(&it.role),
            all_stacks: it.stacks == Stacks::All,
            stacks,
            networks: it.networks.iter().cloned().collect(),
            ports: it.ports.iter().copied().map(u32::from).collect(),
            hostnames: it.hostnames.iter().cloned().collect(),
            may_build: it.may_build,
        }
    }
}

impl TryFrom<v1::Rights> for Rights {
    type Error = DecodeError;

    fn try_from(it: v1::Rights) -> Result<Self, DecodeError> {
        let ports: Vec<u16> = smalls::dec(it.ports, "ports")?;
        Ok(Self {
            role: word::dec(it.role, "role")?,
            stacks: if it.all_stacks {
                Stacks::All
            } else {
                Stacks::Only(it.stacks.into_iter().collect())
            },
            networks: it.networks.into_iter().collect(),
            ports: ports.into_iter().collect(),
            hostnames: it.hostnames.into_iter().collect(),
            may_build: it.may_build,
        })
    }
}
