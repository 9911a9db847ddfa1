//! Makes the end of `docs/reference/docker-compatibility.md` from `on-purpose.txt`.

use std::fmt::Write;
use std::fs;

use crate::on_purpose::OnPurpose;

const PAGE: &str = "../../../../../docs/reference/docker-compatibility.md";
/// `crates/docker/src/documentation.rs` makes the page up to this heading.
const HEADING: &str = "\n## Differences on purpose\n";

const ON_PURPOSE: &str = "
The suite [`parity`](../../integration/suites/docker/tests/parity/README.md) sends the same calls to Swarm and to Docker
Engine 26.1, and some to 28.5. It compares the answers without their ids, times, addresses and paths. It fails for
any difference that this section does not have.

";

fn page() -> String {
    let written = crate::read(PAGE);
    let mut page = format!("{}{HEADING}{ON_PURPOSE}", written.split(HEADING).next().unwrap());
    for reason in OnPurpose::read().reasons {
        writeln!(page, "- {reason}").unwrap();
    }
    page
}

#[test]
fn the_documentation_has_the_differences_on_purpose() {
    if std::env::var_os("SWARM_WRITE_DOCS").is_some() {
        fs::write(crate::file(PAGE), page()).unwrap();
    }

    assert!(crate::read(PAGE) == page(), "run this test with SWARM_WRITE_DOCS=1");
}
