//! `--show-values`, for commands that print how specs differ.

use crate::view::differences::Difference;

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct ShowValues {
    /// Show the values of changed environment variables, not only their names
    #[arg(long)]
    pub(crate) show_values: bool,
}

impl ShowValues {
    pub(crate) fn line(self, difference: &Difference) -> String {
        if self.show_values { format!("{difference:#}") } else { difference.to_string() }
    }
}
