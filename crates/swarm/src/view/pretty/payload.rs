//! Formats secrets and configs for `--pretty`.

use swarm_types::spec::Annotations;
use swarm_types::{Config, Meta, Secret};

use super::{Lines, time};

/// Formats a config with its data.
pub(crate) fn config(config: &Config) -> String {
    let mut lines = lines(config.id.as_str(), &config.spec.annotations, &config.meta);
    lines.line("Data:").line(String::from_utf8_lossy(&config.spec.data));
    lines.finish()
}

/// Formats a secret without its data.
pub(crate) fn secret(secret: &Secret) -> String {
    let mut lines = lines(secret.id.as_str(), &secret.spec.annotations, &secret.meta);
    if let Some(driver) = &secret.spec.driver {
        lines.line(format_args!("Driver:\t\t\t{}", driver.name));
    }
    lines.finish()
}

fn lines(id: &str, annotations: &Annotations, meta: &Meta) -> Lines {
    let mut lines = Lines::default();
    lines.line(format_args!("ID:\t\t\t{id}"));
    lines.line(format_args!("Name:\t\t\t{}", annotations.name));
    lines.labels("Labels:", " - ", &annotations.labels);
    lines.line(format_args!("Created at:\t\t{}", time(meta.wall_created_at())));
    lines.line(format_args!("Updated at:\t\t{}", time(meta.wall_updated_at())));
    lines
}
