//! Runs the `pontoon` executable, and checks the commit that it names. With a test in this folder, `cargo test`
//! builds that executable, which the tests in `sqllogictest/tests` start too.

#![cfg(test)]

#[path = "../build.rs"]
#[expect(dead_code, reason = "only Cargo calls its `main`")]
mod build;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn commit(package: &Path) -> Option<String> {
    let mut inputs = Vec::new();
    let commit = build::commit(package, &mut inputs);
    assert!(inputs.iter().all(|input| input.exists()), "{inputs:?}");
    commit
}

fn git(folder: &Path, arguments: &str) -> String {
    let mut git = Command::new("git");
    git.env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap());
    git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
    let output = git
        .current_dir(folder)
        .args(arguments.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn commit_all(repository: &Path) -> Option<String> {
    git(repository, "add --all");
    git(repository, "commit --allow-empty -m test");
    Some(git(repository, "rev-parse --short=12 HEAD"))
}

fn package_at(folder: PathBuf) -> PathBuf {
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("Cargo.toml"), include_str!("../Cargo.toml")).unwrap();
    folder
}

#[test]
fn the_executable_names_its_version() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pontoon"));
    let output = command.arg("--version").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("PONTOON_COMMIT"));
    assert_eq!(printed, format!("pontoon {version} (commit {commit})\n"));
}

#[test]
fn a_checkout_has_the_commit_of_its_head() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let package = package_at(root.join("server"));
    git(root, "init -b main");
    let first = commit_all(root);
    let mut inputs = Vec::new();
    assert_eq!(build::commit(&package, &mut inputs), first);
    assert_eq!(inputs.len(), 2, "the head and its branch: {inputs:?}");
    let second = commit_all(root);
    git(root, "pack-refs --all");
    assert_eq!(commit(&package), second);
    git(root, "worktree add --detach linked HEAD~");
    assert_eq!(commit(&root.join("linked/server")), first);
}

#[test]
fn an_enclosing_repository_does_not_supply_the_commit() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    git(root, "init");
    let copied = package_at(root.join("0123abc/server"));
    let packaged = package_at(root.join("pontoon-server-1.0.0"));
    commit_all(root);
    let untracked = package_at(root.join("server"));
    for package in [&copied, &packaged, &untracked] {
        assert_eq!(commit(package), None, "{package:?}");
    }
    let recorded = r#"{ "git": { "sha1": "0123456789abcdef" }, "path_in_vcs": "server" }"#;
    fs::write(packaged.join(".cargo_vcs_info.json"), recorded).unwrap();
    assert_eq!(commit(&packaged).unwrap(), "0123456789ab");
    fs::write(root.join("0123abc/.cargo-ok"), "").unwrap();
    assert_eq!(commit(&copied).unwrap(), "0123abc");
}
