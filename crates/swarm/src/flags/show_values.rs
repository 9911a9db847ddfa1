//! `--show-values`, for commands that print how specs differ.

use crate::view::differences::Difference;

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct ShowValues {
    /// Also show values that may hold passwords, such as variables, commands and labels
    #[arg(long)]
    pub(crate) show_values: bool,
}

impl ShowValues {
    pub(crate) fn line(self, difference: &Difference) -> String {
        if self.show_values { format!("{difference:#}") } else { difference.to_string() }
    }
}
