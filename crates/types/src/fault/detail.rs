//! How the fields of a typed fault are stored in a [`Fault`].

use std::time::Duration;

use super::Fault;
use crate::advice::Advice;
use crate::spec::service::DependencyCondition;
use crate::text::{format_duration, parse_duration};
use crate::{NodeId, TaskId};

/// A type that a field of a fault may have.
pub trait Detail: Sized {
    /// Stores the value of the field `name`.
    fn write(&self, name: &str, fault: &mut Fault);

    /// Reads the field `name`; `None` if it is missing or malformed.
    fn read(name: &str, fault: &Fault) -> Option<Self>;
}

/// Text that another program printed. Only that program's adapter may interpret it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Output(pub String);

impl Detail for Output {
    fn write(&self, _: &str, fault: &mut Fault) {
        fault.output.clone_from(&self.0);
    }

    fn read(_: &str, fault: &Fault) -> Option<Self> {
        Some(Self(fault.output.clone()))
    }
}

/// For a fault whose remedies depend on more than its other fields.
impl Detail for Advice {
    fn write(&self, _: &str, fault: &mut Fault) {
        fault.advice.clone_from(self);
    }

    fn read(_: &str, fault: &Fault) -> Option<Self> {
        Some(fault.advice.clone())
    }
}

/// A cause of any subject.
impl Detail for Box<Fault> {
    fn write(&self, _: &str, fault: &mut Fault) {
        fault.cause = Some(self.clone());
    }

    fn read(_: &str, fault: &Fault) -> Option<Self> {
        fault.cause.clone()
    }
}

macro_rules! stored_as_text {
    ($($type:ty),*) => {$(
        impl Detail for $type {
            fn write(&self, name: &str, fault: &mut Fault) {
                fault.details.insert(name.to_owned(), self.to_string());
            }

            fn read(name: &str, fault: &Fault) -> Option<Self> {
                fault.details.get(name)?.parse().ok()
            }
        }
    )*};
}

stored_as_text!(String, bool, i32, u16, u32, u64, NodeId, TaskId);

impl Detail for Duration {
    fn write(&self, name: &str, fault: &mut Fault) {
        format_duration(*self).write(name, fault);
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        parse_duration(fault.details.get(name)?).ok()
    }
}

/// Stored as the word of a compose file.
impl Detail for DependencyCondition {
    fn write(&self, name: &str, fault: &mut Fault) {
        fault.details.insert(name.to_owned(), self.as_str().to_owned());
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        let word = fault.details.get(name)?;
        [Self::Started, Self::Healthy, Self::Completed].into_iter().find(|it| it.as_str() == word)
    }
}

impl<T: Detail> Detail for Option<T> {
    fn write(&self, name: &str, fault: &mut Fault) {
        if let Some(value) = self {
            value.write(name, fault);
        }
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        Some(T::read(name, fault))
    }
}

/// The items are stored as `NAME.0`, `NAME.1`, and so on.
impl<T: Detail> Detail for Vec<T> {
    fn write(&self, name: &str, fault: &mut Fault) {
        for (index, item) in self.iter().enumerate() {
            item.write(&format!("{name}.{index}"), fault);
        }
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        let names = (0..fault.details.len()).map(|index| format!("{name}.{index}"));
        Some(names.map_while(|name| T::read(&name, fault)).collect())
    }
}
