//! Secrets and configs.

use std::fmt::Display;

use super::Meta;
use crate::spec::secret::{ConfigSpec, PayloadSpec, SecretSpec};
use crate::{ConfigId, FreshId, SecretId};

/// A secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Secret {
    /// Its id.
    pub id: SecretId,
    /// Versions and times.
    pub meta: Meta,
    /// Its value and labels.
    pub spec: SecretSpec,
    /// Made by the system, hidden from users.
    pub internal: bool,
}

/// A config.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// Its id.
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
