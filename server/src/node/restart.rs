//! Replaces the process with a new run of itself, which the store asks for when it finds damage.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, Command};

/// Keeps the process id, the arguments and the output, so a service manager notices nothing. All other files close,
/// as after a kill.
pub(super) fn restart_process() -> ! {
    // An upgrade may have replaced the file. The link then still leads to this release.
    let program = env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| PathBuf::from("/proc/self/exe")));
    let mut arguments = env::args_os();
    command.arg0(arguments.next().unwrap_or_default());
    let error = command.args(arguments).exec();
    tracing::error!("exiting because the node could not start itself again; start it: {error}");
    process::abort()
}
