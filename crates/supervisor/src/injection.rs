//! Makes parts panic, for tests. Only a build with debug assertions has this module.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::lock;

const INTERVAL: Duration = Duration::from_millis(500);

/// The content of the file `panic`.
static VICTIM: LazyLock<watch::Sender<String>> = LazyLock::new(watch::Sender::default);
/// Each run of a part holds a clone of its counter.
static RUNS: Mutex<BTreeMap<&'static str, Arc<()>>> = Mutex::new(BTreeMap::new());

/// While the file `panic` in `dir` has the name of a part, that part panics whenever it runs. With `hang NAME`,
/// the part blocks its thread permanently. While the file exists, `parts` beside it lists the running parts.
pub async fn follow(dir: PathBuf) -> Infallible {
    loop {
        let victim = fs::read_to_string(dir.join("panic"));
        if victim.is_ok() {
            let staged = dir.join("parts.new");
            // The next round tries again.
            let _ =
                fs::write(&staged, running()).and_then(|()| fs::rename(&staged, dir.join("parts")));
        }
        let victim = victim.unwrap_or_default().trim().to_owned();
        if *VICTIM.borrow() != victim {
            VICTIM.send_replace(victim);
        }
        sleep(INTERVAL).await;
    }
}

fn running() -> String {
    let runs = lock(&RUNS);
    let running = runs.iter().filter(|(_, runs)| Arc::strong_count(runs) > 1);
    running.flat_map(|(name, _)| [*name, "\n"]).collect()
}

/// Runs the work of a part until that part is the victim.
pub(crate) async fn armed<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let _run = Arc::clone(lock(&RUNS).entry(name).or_default());
    let chosen = async {
        let _ = VICTIM.subscribe().wait_for(|it| it.trim_start_matches("hang ") == name).await;
    };
    tokio::select! {
        biased;
        () = chosen => {}
        output = work => return output,
    }
    while *VICTIM.borrow() == format!("hang {name}") {
        std::thread::park();
    }
    panic!("a test has injected a panic")
}
