//! Value parsers that tell clap which words they accept, so that shells can complete them.
//!
//! Most of these values have types of other crates, which cannot derive [`clap::ValueEnum`]. Their
//! help texts explain the words, so the arguments set `hide_possible_values`.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, Command};
use swarm_types::spec::node::{Availability, NodeRole};

use super::grammar;

/// Accepts the words of a table, in any letter case.
pub(crate) fn one_of<T>(table: &[(&'static str, T)]) -> impl TypedValueParser<Value = T> + use<T>
where
    T: Copy + Send + Sync + 'static,
{
    let words = table.iter().map(|(word, _)| *word).collect();
    let table = table.to_vec();
    Choices { parser: move |text: &str| grammar::word(text, &table), words }
}

/// Offers `words`, and leaves it to `parser` to accept or refuse a value.
pub(crate) fn offering<P: TypedValueParser>(words: &[&'static str], parser: P) -> Choices<P> {
    Choices { parser, words: words.to_vec() }
}

pub(crate) fn availability() -> impl TypedValueParser<Value = Availability> {
    let all = [Availability::Active, Availability::Pause, Availability::Drain];
    offering(&all.map(Availability::as_str), grammar::availability)
}

pub(crate) fn node_role() -> impl TypedValueParser<Value = NodeRole> {
    offering(&[NodeRole::Worker, NodeRole::Manager].map(NodeRole::as_str), grammar::role)
}

/// A parser with its possible values.
#[derive(Clone, Debug)]
pub(crate) struct Choices<P> {
    parser: P,
    words: Vec<&'static str>,
}

impl<P: TypedValueParser> TypedValueParser for Choices<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        self.parser.parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.words.iter().copied().map(PossibleValue::new)))
    }
}
