//! Reports a test that cannot run on this machine.
//!
//! Rust's test harness counts a test that returns early as passed. The tiers therefore set
//! `PONTOON_FORBID_SKIPS`, and start only the tests whose needs are met.

use std::io::Write;
use std::process::Command;

/// Prints that the current test, or a part of it, is skipped; the harness does not capture the line.
///
/// # Panics
/// If `PONTOON_FORBID_SKIPS` is set.
pub fn report_skip(reason: &str) {
    let is_allowed = std::env::var_os("PONTOON_FORBID_SKIPS").is_none();
    assert!(is_allowed, "PONTOON_FORBID_SKIPS is set, but {reason}");
    let thread = std::thread::current();
    let line = format!("skipped {}: {reason}\n", thread.name().unwrap_or("a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Whether the program `openssl` is missing, so that a test that needs it must return. Reports the skip.
pub fn skips_without_openssl() -> bool {
    let is_missing = Command::new("openssl").arg("version").output().is_err();
    if is_missing {
        report_skip("there is no openssl");
    }
    is_missing
}

/// Sets this process's soft limit of open files to `count`. Returns whether that fails, and reports the skip.
pub fn skips_without_open_files(count: u64) -> bool {
    let arguments = [
        format!("--pid={}", std::process::id()),
        format!("--nofile={count}:"),
    ];
    let status = Command::new("prlimit").args(arguments).status();
    let is_set = status.is_ok_and(|status| status.success());
    if !is_set {
        report_skip(&format!("prlimit cannot allow {count} open files"));
    }
    !is_set
}
