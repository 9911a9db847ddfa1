//! How objects are shown as text and as JSON.

pub(crate) mod deployment;
pub(crate) mod drain;
pub(crate) mod filter;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod incidents;
pub(crate) mod node_list;
pub(crate) mod ports;
pub(crate) mod pretty;
pub(crate) mod revisions;
pub(crate) mod schedule;
pub(crate) mod service_list;
pub(crate) mod task_filter;
pub(crate) mod task_table;
pub(crate) mod timeline;
pub(crate) mod user;
pub(crate) mod volumes;

use serde_json::Value;
use swarm_client::{Answer, Consistency};
pub(crate) use swarm_docker_json::view::{
    differences, json, moment, short_name, spec, with_defaults,
};
use swarm_template::structure;
use swarm_types::Timestamp;
use swarm_types::fault::Fault;
pub(crate) use swarm_types::image::familiar;
use swarm_types::text::human_duration;

use crate::output::Printer;

/// The option `--stale` of all commands that read the cluster's state.
#[derive(clap::Args, Debug, Clone, Copy)]
pub(crate) struct ReadArgs {
    /// Read the data of this manager, even if no leader is reachable; it may be out of date
    #[arg(long)]
    stale: bool,
}

impl ReadArgs {
    pub(crate) const fn consistency(self) -> Consistency {
        if self.stale { Consistency::Stale } else { Consistency::Linearizable }
    }

    /// Returns the answer's value. Prints a warning with the age of a stale answer.
    pub(crate) fn unwrap<T>(self, answer: Answer<T>, out: &mut Printer) -> T {
        if let Some(age) = answer.age {
            // A manager that never had contact with a leader does not know the age.
            let age = match u64::try_from(age.as_millis()) {
                Ok(millis) if millis < u64::MAX => format!("{millis} ms ago"),
                _ => "of unknown age".to_owned(),
            };
            out.warn(format_args!("stale: as of log index {}, {age}", answer.applied_index));
        }
        answer.value
    }
}

/// The stable parts of a fault, without its text, its advice and the output of other programs.
pub(crate) fn fault(it: &Fault) -> Value {
    let cause = it.cause.as_deref().map(fault);
    structure(serde_json::json!({ "Code": it.code, "Details": it.details, "Cause": cause }))
}

/// Returns how long ago that was, in the words of Docker's tables.
pub(crate) fn ago(at: Timestamp, now: Timestamp) -> String {
    format!("{} ago", human_duration(now.since(at)).to_lowercase())
}

/// Makes the first letter upper-case, as Docker shows states.
pub(crate) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters.flat_map(char::to_lowercase)).collect()
    })
}
