//! Finds the logs of a service, slot or task that the managers no longer know.

use swarm_client::{Client, LogFilter, LogQuery};

use super::Source;
use crate::cmd::{folder, task};
use crate::output::Printer;
use crate::view::moment;

/// The possible meanings of a name, the best one first.
pub(super) fn meanings(typed: &str) -> Vec<LogFilter> {
    let stack = folder::stack_that_defines(typed);
    let name = folder::past_name(typed);
    let of = |service: &str, slot| {
        let filter = LogFilter { stack: stack.clone(), slot, ..LogFilter::default() };
        // An empty name would select all services.
        (!service.is_empty()).then(|| LogFilter { service: service.to_owned(), ..filter })
    };
    let slot =
        name.rsplit_once('.').and_then(|(service, slot)| of(service, Some(slot.parse().ok()?)));
    let is_id = name.len() >= task::SHORT_ID && name.chars().all(|it| it.is_ascii_alphanumeric());
    let id = is_id.then(|| LogFilter { task_prefix: name.clone(), ..LogFilter::default() });
    [of(&name, None), slot, id].into_iter().flatten().collect()
}

/// The first meaning for which a node has logs. Without one, names the nodes that did not answer.
pub(crate) async fn find(
    meanings: Vec<LogFilter>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<Source>> {
    let mut notices = Vec::new();
    for filter in meanings {
        let stored = client.stored_logs(&filter, &LogQuery::default()).await?;
        if !stored.is_empty() {
            return Ok(Some(Source::Removed(filter)));
        }
        notices = stored.notices(&[], moment::local);
    }
    notices.iter().for_each(|notice| out.warn(notice));
    Ok(None)
}
