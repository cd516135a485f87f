//! Gives the first superuser the password without which no client on another machine can log in.

use std::fmt;
use std::io::{IsTerminal, stderr, stdin};
use std::process::Command;
use std::sync::Arc;

use pontoon_sql::SqlError;
use pontoon_sql::engine::Engine;
use pontoon_sql::session::SessionSource;
use tokio::sync::oneshot;

/// A password, which `Debug` does not show.
#[derive(Clone)]
pub(crate) struct Password(pub(crate) String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// Sets the password unless there is one.
pub(super) async fn set_once(engine: &Arc<Engine>, password: &Password) -> Result<(), SqlError> {
    if !engine.has_first_password().await? {
        engine.set_first_password(&password.0).await?;
        tracing::info!("the role postgres has its first password");
    }
    Ok(())
}

/// If there is no password, asks for one on the terminal, or else logs how to set one. The node serves meanwhile.
pub(super) async fn ask(engine: Arc<Engine>) {
    if engine.has_first_password().await.unwrap_or(true) {
        return;
    }
    match typed().await {
        Some(password) => {
            if let Err(error) = set_once(&engine, &password).await {
                tracing::error!("cannot set the password: {error}");
            }
        }
        None => tracing::warn!(
            "the role postgres has no password, so it cannot connect from other machines: set one with \\password \
             in psql on this machine, or start the node with --password-file"
        ),
    }
}

/// A password that the user types twice; `None` if there is no user, or if the line is empty.
async fn typed() -> Option<Password> {
    let _echo = is_in_foreground().then(EchoOff::new)??;
    loop {
        let password = line("Password for the role postgres (empty to set none): ").await?;
        if line("Again: ").await? == password {
            return Some(Password(password));
        }
        eprintln!("The passwords differ.");
    }
}

async fn line(prompt: &str) -> Option<String> {
    eprint!("{prompt}");
    let (sender, receiver) = oneshot::channel();
    // Not a blocking task, for which the runtime would wait at shutdown.
    std::thread::spawn(move || sender.send(stdin().lines().next().and_then(Result::ok)));
    let line = receiver.await.ok()?;
    eprintln!();
    line.filter(|line| !line.is_empty())
}

/// Whether the process may read its terminal; one in the background would be stopped.
fn is_in_foreground() -> bool {
    let status = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> = status
        .rsplit(')')
        .next()
        .unwrap_or("")
        .split_whitespace()
        .collect();
    let (own_group, foreground_group) = (fields.get(2), fields.get(5));
    stdin().is_terminal()
        && stderr().is_terminal()
        && own_group.is_some()
        && own_group == foreground_group
}

/// The terminal does not show what is typed while this exists.
struct EchoOff;

impl EchoOff {
    fn new() -> Option<Self> {
        Command::new("stty")
            .arg("-echo")
            .status()
            .ok()?
            .success()
            .then(|| Self)
    }
}

impl Drop for EchoOff {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = Command::new("stty").arg("echo").status();
    }
}
