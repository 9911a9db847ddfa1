//! The macro that declares the faults of a subject.

/// A row of the fault reference.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// As in [`Fault`](super::Fault).
    pub code: &'static str,
    /// The lines of the variant's doc comment.
    pub meaning: &'static [&'static str],
    /// The names of its fields.
    pub fields: &'static [&'static str],
    /// The source of its text and advice.
    #[cfg(test)]
    pub(super) wording: &'static str,
}

/// Declares an enum of faults, with its conversions to and from [`Fault`](super::Fault).
///
/// A row is `Variant "code" { field: Type } => text, advice;`. The advice is optional, and both expressions
/// see references to the fields. A field of the type `Output` or `Box<…Fault>` is printed after the text, so the
/// text must not repeat it.
///
/// The state hash covers the wording of a stored fault. So a released row that needs other words needs a new code.
///
/// `Name includes Variant(OtherFault) { … }` also admits the faults of another table, under their own codes.
macro_rules! faults {
    ($(#[doc = $enum_doc:literal])* $name:ident $(includes $($part:ident($table:ident)),+)? {$(
        $(#[doc = $doc:literal])*
        $variant:ident $code:literal $({ $($field:ident: $type:ty),* $(,)? })?
            => $text:expr $(, $advice:expr)?;
    )*}) => {
        $(#[doc = $enum_doc])*
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "a variant's comment explains its fields")]
        pub enum $name {
            $($(#[doc = $doc])* $variant $({ $($field: $type),* })?,)*
            $($(
            /// A fault of another table.
            $part($table),
            )+)?
            /// A fault of a newer version.
            Unknown(Box<$crate::fault::Fault>),
        }

        impl $name {
            /// All faults that this version knows, without those of included tables.
            pub const ENTRIES: &[$crate::fault::Entry] = &[$($crate::fault::Entry {
                code: $code,
                meaning: &[$($doc),*],
                fields: &[$($(stringify!($field)),*)?],
                #[cfg(test)]
                wording: stringify!($text $($advice)?),
            }),*];

            /// The untyped form, with the text and the advice.
            #[must_use]
            pub fn to_fault(&self) -> $crate::fault::Fault {
                let mut fault = $crate::fault::Fault::default();
                match self {
                    $(Self::$variant $({ $($field),* })? => {
                        fault.code = $code.into();
                        fault.text = $text.into();
                        $(fault.advice = $advice.into();)?
                        $($($crate::fault::Detail::write($field, stringify!($field), &mut fault);)*)?
                    })*
                    $($(Self::$part(included) => fault = included.to_fault(),)+)?
                    Self::Unknown(unknown) => fault.clone_from(unknown),
                }
                fault
            }

            /// The whole message on one line: `what failed: why; what to do`.
            #[must_use]
            pub fn with_advice(&self) -> String {
                self.to_fault().with_advice()
            }

            pub(super) fn parse(fault: &$crate::fault::Fault) -> Option<Self> {
                match fault.code.as_str() {
                    $($code => Some(Self::$variant $({
                        $($field: $crate::fault::Detail::read(stringify!($field), fault)?),*
                    })?),)*
                    _ => None$($(.or_else(|| $table::parse(fault).map(Self::$part)))+)?,
                }
            }
        }

        $($(impl From<$table> for $name {
            fn from(included: $table) -> Self {
                Self::$part(included)
            }
        })+)?

        impl From<&$name> for $crate::fault::Fault {
            fn from(typed: &$name) -> Self {
                typed.to_fault()
            }
        }

        impl From<$crate::fault::Fault> for $name {
            fn from(fault: $crate::fault::Fault) -> Self {
                Self::parse(&fault).unwrap_or_else(|| Self::Unknown(Box::new(fault)))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(&self.to_fault(), f)
            }
        }

        impl $crate::fault::Detail for Box<$name> {
            fn write(&self, _: &str, fault: &mut $crate::fault::Fault) {
                fault.cause = Some(Box::new(self.to_fault()));
            }

            fn read(_: &str, fault: &$crate::fault::Fault) -> Option<Self> {
                fault.cause.as_deref().map(|cause| Self::new(cause.clone().into()))
            }
        }
    };
}

pub(super) use faults;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::advice::Loss;
    use crate::fault::{CopyFault, FailoverFault, Fault, OperationFault, Output};

    faults! {
        /// An example.
        Example {
            /// The check failed.
            Sick "sick" { after: Duration, ports: Vec<u16>, node: Option<String>, output: Output }
                => format!("unhealthy on {} ports", ports.len()), "read the log";
            /// The update stopped.
            Stopped "stopped" { cause: Box<Example> } => "update paused";
            /// Nothing else is known.
            Plain "plain" => "failed";
        }
    }

    fn stopped() -> Example {
        let after = Duration::from_millis(1500);
        let output = Output("exit 1: no".to_owned());
        let cause = Box::new(Example::Sick { after, ports: vec![80, 443], node: None, output });
        Example::Stopped { cause }
    }

    #[test]
    fn typed_fault_survives_its_untyped_form() {
        for typed in [stopped(), Example::Plain] {
            assert_eq!(Example::from(typed.to_fault()), typed);
        }
        assert_eq!(Example::ENTRIES[0].fields, ["after", "ports", "node", "output"]);
    }

    #[test]
    fn included_fault_keeps_its_own_code_and_remedy() {
        let remedy = "give more digits".into();
        let inner = CopyFault::NoSnapshot { reason: "several match".to_owned(), remedy };
        let outer = FailoverFault::from(OperationFault::from(inner.clone()));

        assert_eq!(outer.to_fault(), inner.to_fault());
        assert_eq!(outer.to_fault().advice, "give more digits");
        assert_eq!(FailoverFault::from(inner.to_fault()), outer);
    }

    #[test]
    fn faults_of_a_lost_host_lead_with_its_return() {
        let node = || "w1".to_owned();
        let cause = Box::new(FailoverFault::from(OperationFault::NodeDown { node: node() }));
        for fault in [
            OperationFault::WriterUnfenced { service: "db".to_owned(), node: node() },
            OperationFault::StandbyUnusable { node: node(), cause },
        ] {
            let advice = fault.to_fault().advice;

            let losses = Vec::from_iter(advice.remedies().iter().map(|remedy| remedy.loss));
            assert_eq!(losses, [Loss::Nothing, Loss::RecentWrites], "{advice}");
        }
    }

    #[test]
    fn message_has_causes_then_output_then_advice() {
        let message = stopped().with_advice();

        assert_eq!(message, "update paused: unhealthy on 2 ports: exit 1: no; read the log");
    }

    #[test]
    fn unknown_or_malformed_fault_keeps_its_message() {
        for code in ["from_the_future", "sick"] {
            let fault = Fault { code: code.into(), text: "it broke".into(), ..Fault::default() };

            let typed = Example::from(fault.clone());

            assert_eq!(typed.to_string(), "it broke");
            assert_eq!(typed.to_fault(), fault);
        }
    }
}
