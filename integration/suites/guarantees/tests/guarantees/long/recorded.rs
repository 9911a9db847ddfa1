//! One test for each script in `scripts/long`.
//!
//! Together they take about as long as the time limit of a test, and a failure repeats only its own script.

use std::path::{Path, PathBuf};

use crate::replay;

/// The script of a test. Its name has `-` where the test's has `_`.
pub(crate) fn path(test: &str) -> PathBuf {
    let file = format!("{}.txt", test.replace('_', "-"));
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/long").join(file)
}

macro_rules! tests {
    ($($name:ident)*) => {
        pub(crate) const TESTS: &[&str] = &[$(stringify!($name)),*];

        $(
            #[test]
            #[ignore = "needs root"]
            fn $name() {
                replay([path(stringify!($name))]);
            }
        )*
    };
}

tests! {
    auto_failover commands draining drill failover_alerts folder_restores folders forecast former
    hardships hidden_copy images interrupted_rollback log members moved old_copy order outcomes plans
    pool postgres promotion readiness registry rehearsals rejoin releases remedies request_labels
    restores servers shutdown snapshots space stops travel undo writers
}
