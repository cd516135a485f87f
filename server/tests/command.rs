//! Runs the `pontoon` executable. With a test in this folder, `cargo test` builds that executable, which the
//! tests in `sqllogictest/tests` start too.

#![cfg(test)]

use std::process::Command;

#[test]
fn the_executable_names_its_version() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pontoon"));
    let output = command.arg("--version").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.contains(env!("CARGO_PKG_VERSION")), "{printed}");
}
