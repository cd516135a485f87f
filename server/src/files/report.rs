//! [`Report`]: progress bars and notes on standard error. A bar is drawn only on a terminal.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// The amount of work in a phase.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Amount {
    Bytes(u64),
    Rows(u64),
    UnknownRows,
    Objects(u64),
}

/// What a command tells the user while it runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report {
    pub(crate) is_quiet: bool,
}

impl Report {
    /// States an assumption or an omission.
    pub(crate) fn note(self, text: &str) {
        if !self.is_quiet {
            eprintln!("note: {text}");
        }
    }

    /// The bar of a phase, which disappears when it is dropped.
    pub(crate) fn bar(self, phase: &'static str, amount: Amount) -> ProgressBar {
        let (bar, template) = match amount {
            _ if self.is_quiet => return ProgressBar::hidden(),
            Amount::Bytes(bytes) => (
                ProgressBar::new(bytes),
                "{msg} [{wide_bar}] {bytes} of {total_bytes}, {eta} left",
            ),
            Amount::Rows(rows) => (
                ProgressBar::new(rows),
                "{msg} [{wide_bar}] {human_pos} of {human_len} rows, {eta} left",
            ),
            Amount::Objects(count) => (
                ProgressBar::new(count),
                "{msg} [{wide_bar}] {human_pos} of {human_len}",
            ),
            Amount::UnknownRows => (
                ProgressBar::no_length(),
                "{msg} {human_pos} rows in {elapsed}",
            ),
        };
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        bar.with_style(style.progress_chars("=> "))
            .with_message(phase)
            .with_finish(ProgressFinish::AndClear)
    }
}
