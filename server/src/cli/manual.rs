//! `pontoon manual` and `pontoon completions`, which the packages call. Both come from the definition of the flags.

use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use super::args::Arguments;
use super::contact::print_flushed;
use crate::node::Failure;

pub(super) fn write_pages(folder: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), folder));
    written.map_err(|error| {
        Failure::Message(format!("cannot write into {}: {error}", folder.display()))
    })?;
    print_flushed(&format!("The manual pages are in {}.\n", folder.display()));
    Ok(())
}

pub(super) fn print_completions(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "pontoon", &mut script);
    print_flushed(&String::from_utf8_lossy(&script));
}
