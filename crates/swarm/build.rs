//! Sets `SWARM_VERSION` to the version and the commit, such as `0.9.0+4f1c9a02be`. Outside of a Git
//! checkout it is only the version.
//!
//! No crate depends on this one, so a new commit rebuilds nothing else.

use std::env;
use std::path::Path;
use std::process::Command;

/// Fixed, because Git's own abbreviation differs between clones.
const COMMIT_DIGITS: usize = 10;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The log of HEAD grows with each commit. A missing file would make Cargo build each time.
    let files = ["HEAD", "logs/HEAD"].map(|name| git(&["rev-parse", "--git-path", name]));
    for file in files.iter().flatten().filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    let commit = git(&["rev-parse", "HEAD"]);
    let suffix = commit.map(|commit| format!("+{commit:.COMMIT_DIGITS$}")).unwrap_or_default();
    println!("cargo::rustc-env=SWARM_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
    // Otherwise relocations take half the CPU time of each start. Optimized programs keep ASLR.
    if is_debug_build_by_cc() {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// True for a debug build for Linux with glibc and the default linker.
fn is_debug_build_by_cc() -> bool {
    env::var("PROFILE").is_ok_and(|profile| profile == "debug")
        && env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu"))
        && env::var_os("RUSTC_LINKER").is_none()
}

/// Returns the output of a Git command, or `None` if it fails. `--git-dir` keeps Git from finding
/// another repository around an unpacked source archive.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../../.git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
