//! Secrets and configs.

use std::fmt::Display;

use super::Meta;
use crate::spec::secret::{ConfigSpec, PayloadSpec, SecretSpec};
use crate::{ConfigId, FreshId, SecretId};

/// Confidential data that containers read as a file, such as a password or a private key.
///
/// The value is immutable: a rotation creates another secret and passes the name on to it. A secret
/// cannot be removed while a service refers to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Secret {
    /// Identifies one value. The name can pass to a newer version; the id cannot.
    pub id: SecretId,
    /// Versions and times.
    pub meta: Meta,
    /// Its value and labels.
    pub spec: SecretSpec,
    /// Made by the system, hidden from users.
    pub internal: bool,
}

/// Non-confidential data that containers read as a file. It is immutable and versioned like a
/// [`Secret`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// Identifies one version of the contents. The name can pass to a newer version; the id cannot.
    pub id: ConfigId,
    /// Versions and times.
    pub meta: Meta,
    /// Its contents and labels.
    pub spec: ConfigSpec,
}

/// A secret or config. Code that treats both alike is generic over this trait.
pub trait Payload: Clone + Send + Sync + 'static {
    /// `secret` or `config`.
    const KIND: &'static str;
    /// The type of its id.
    type Id: Copy + Eq + Display + FreshId + Send + Sync;
    /// The type of its spec.
    type Spec: PayloadSpec;

    /// Its id.
    fn id(&self) -> Self::Id;
    /// Its spec.
    fn spec(&self) -> &Self::Spec;
    /// Its spec, to change it.
    fn spec_mut(&mut self) -> &mut Self::Spec;
    /// Whether the system has made it. Users never see such an object.
    fn is_internal(&self) -> bool {
        false
    }
}

macro_rules! payload {
    ($kind:ident $name:literal $id:ident $spec:ident $($more:item)?) => {
        impl Payload for $kind {
            const KIND: &'static str = $name;
            type Id = $id;
            type Spec = $spec;

            fn id(&self) -> $id {
                self.id
            }
            fn spec(&self) -> &$spec {
                &self.spec
            }
            fn spec_mut(&mut self) -> &mut $spec {
                &mut self.spec
            }
            $($more)?
        }
    };
}

payload! { Config "config" ConfigId ConfigSpec }
payload! { Secret "secret" SecretId SecretSpec fn is_internal(&self) -> bool { self.internal } }
