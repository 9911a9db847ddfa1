//! `swarm-log-writer --dir DIR`: writes a container's output into a directory.
//!
//! It is in this package because `cargo install` takes the programs of one package. Only the crates that
//! it names are linked, and each container pays for them, so it must name no other crate.

fn main() -> std::process::ExitCode {
    swarm_log_writer::run()
}
