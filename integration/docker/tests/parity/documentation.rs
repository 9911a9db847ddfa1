//! Makes the end of `docs/reference/docker-compatibility.md` from the two lists.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;

use crate::lists::Lists;

const PAGE: &str = "../../../../docs/reference/docker-compatibility.md";
/// `crates/docker/src/documentation.rs` makes the page up to this heading.
const HEADING: &str = "\n## Differences on purpose\n";

const ON_PURPOSE: &str = "
The suite [`parity`](../../integration/docker/tests/parity/README.md) sends the same calls to Swarm and to Docker
Engine 26.1, and some to 28.5. It compares the answers without their ids, times, addresses and paths. It fails for
any difference that this section or the next one does not have.

";
const FAULTS: &str = "
## Known faults

These answers differ from Docker's, and should not.
[`known-faults.txt`](../../integration/docker/tests/parity/known-faults.txt) has both values of each.

| call or case | what differs |
|---|---|
";

fn page(lists: &Lists) -> String {
    let written = crate::read(PAGE);
    let mut page = format!("{}{HEADING}{ON_PURPOSE}", written.split(HEADING).next().unwrap());
    for reason in &lists.reasons {
        writeln!(page, "- {reason}").unwrap();
    }
    let mut calls = BTreeMap::<&str, BTreeSet<String>>::new();
    for fault in &lists.faults {
        let (call, path) =
            fault.place().split_once(" .").or(fault.place().rsplit_once(' ')).unwrap();
        let path = if path.is_empty() { "body".to_owned() } else { path.replace("#.", "") };
        calls.entry(call.trim_start_matches("shell ")).or_default().insert(format!("`{path}`"));
    }
    page += FAULTS;
    for (call, paths) in calls {
        writeln!(page, "| `{call}` | {} |", Vec::from_iter(paths).join(", ")).unwrap();
    }
    page
}

pub(crate) fn write(lists: &Lists) {
    fs::write(crate::file(PAGE), page(lists)).unwrap();
}

#[test]
fn the_documentation_has_both_lists() {
    let lists = Lists::read();
    if std::env::var_os("SWARM_WRITE_DOCS").is_some() {
        write(&lists);
    }

    assert!(crate::read(PAGE) == page(&lists), "run this test with SWARM_WRITE_DOCS=1");
}
