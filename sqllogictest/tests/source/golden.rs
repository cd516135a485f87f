//! Compares text with a committed file. The tests of several crates include this module.

#![allow(
    clippy::disallowed_methods,
    dead_code,
    reason = "each including crate has its own lints and uses a part"
)]

use std::path::Path;
use std::{env, fs};

/// Fails at the first line in which `actual` differs from the file at `path`, relative to the repository.
/// `PONTOON_REWRITE=1` writes the file instead.
pub(crate) fn assert_file(path: &str, actual: &str) {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let root = folders.find(|folder| folder.join("Cargo.lock").exists());
    let file = root.unwrap().join(path);
    if env::var_os("PONTOON_REWRITE").is_some() {
        fs::write(&file, actual).unwrap();
    }
    let committed = fs::read_to_string(&file).unwrap();
    for (line, (committed, actual)) in (1..).zip(committed.lines().zip(actual.lines())) {
        assert_eq!(
            committed, actual,
            "{path}:{line}: see docs/internals/formats.md"
        );
    }
    assert_eq!(committed.len(), actual.len(), "the length of {path}");
}

/// Named byte strings, one per line.
#[derive(Default)]
pub(crate) struct Samples(String);

impl Samples {
    pub(crate) fn add(&mut self, name: &str, bytes: impl AsRef<[u8]>) {
        let hex: Vec<_> = bytes
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        self.0 += &format!("{name}: {}\n", hex.concat());
    }

    pub(crate) fn assert_file(&self, path: &str) {
        assert_file(path, &self.0);
    }
}
