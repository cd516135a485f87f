//! Checks of the source tree itself: the length of files, the absence of import cycles (`layers`), and that the
//! definitions of stored and transmitted types have not changed (`formats`). `golden` compares a text with a
//! file of the repository.

#![cfg(test)]

mod formats;
mod golden;
mod layers;
mod tables;

use std::fs;
use std::path::{Path, PathBuf};

const FOLDERS: [&str; 5] = ["raft", "kv", "sql", "server", "sqllogictest"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The paths of the workspace's crates in a top-level folder.
fn crates_in(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder)).unwrap();
    let mut crates: Vec<_> = entries
        .map(|entry| format!("{folder}/{}", entry.unwrap().file_name().display()))
        .chain([folder.to_owned()])
        .filter(|path| root().join(path).join("Cargo.toml").exists())
        .collect();
    crates.sort();
    crates
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// The files of a crate by their paths below `src`, without tests, the simulator and comment lines. Relies on
/// rustfmt's layout.
fn product_code(name: &str) -> Vec<(String, String)> {
    let folder = root().join(name).join("src");
    let mut files = Vec::new();
    for file in rust_files(&folder) {
        let path = file.strip_prefix(&folder).unwrap().to_str().unwrap();
        if path.starts_with("sim/")
            || path
                .split(['/', '_', '.'])
                .any(|word| word.starts_with("test"))
        {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let lines = text
            .lines()
            .take_while(|line| !line.ends_with("mod tests {"));
        let lines: Vec<_> = lines
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect();
        files.push((path.to_owned(), lines.join("\n")));
    }
    files
}

#[test]
fn files_stay_below_900_lines() {
    for file in FOLDERS
        .iter()
        .flat_map(|name| rust_files(&root().join(name)))
    {
        let lines = fs::read_to_string(&file).unwrap().lines().count();
        assert!(lines < 900, "{} has {lines} lines", file.display());
    }
}
