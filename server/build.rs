//! Sets `PONTOON_COMMIT` for `pontoon --version`: the commit that the source comes from, or `unknown`.
//!
//! Uncommitted changes are not reported, because detecting them would run this script after every edit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The number of hexadecimal digits shown.
const DIGITS_MAX: usize = 12;

fn main() {
    let mut inputs = vec![PathBuf::from("build.rs")];
    let package = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let commit = package.and_then(|package| commit(&package, &mut inputs));
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=PONTOON_COMMIT={commit}");
    for input in inputs {
        println!("cargo::rerun-if-changed={}", input.display());
    }
}

/// The commit of the package in the folder `package`. Adds the paths that change with it to `inputs`; all
/// exist, since Cargo regards a missing one as always changed.
pub(crate) fn commit(package: &Path, inputs: &mut Vec<PathBuf>) -> Option<String> {
    let recorded = package.join(".cargo_vcs_info.json");
    let id = if let Ok(json) = fs::read_to_string(&recorded) {
        inputs.push(recorded);
        json.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned()
    } else if package.ends_with("server") && !package.join("Cargo.toml.orig").exists() {
        let workspace = package.parent()?;
        checked_out(workspace, inputs).or_else(|| fetched_by_cargo(workspace))?
    } else {
        return None;
    };
    let is_id = !id.is_empty() && id.chars().all(|digit| digit.is_ascii_hexdigit());
    is_id.then(|| id.chars().take(DIGITS_MAX).collect())
}

/// The head of the repository whose root is `workspace`, if that commit contains this package.
fn checked_out(workspace: &Path, inputs: &mut Vec<PathBuf>) -> Option<String> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        // Naming the directory keeps git from searching the folders above.
        git.current_dir(workspace).arg("--git-dir=.git");
        let output = git.args(arguments).output().ok()?;
        let printed = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| printed.trim().to_owned())
    };
    let path = |name: &str| Some(workspace.join(git(&["rev-parse", "--git-path", name])?));
    inputs.push(path("HEAD")?);
    if let Some(tables) = path("reftable").filter(|tables| tables.exists()) {
        inputs.push(tables);
    } else if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next commit creates one in the folder.
        let file = path(&branch)?;
        inputs.push(file.ancestors().find(|path| path.exists())?.to_owned());
    }
    let manifest = git(&["cat-file", "blob", "HEAD:server/Cargo.toml"])?;
    git(&["rev-parse", "HEAD"]).filter(|_| manifest.contains(env!("CARGO_PKG_NAME")))
}

/// `cargo install --git` works without the program `git`. It names its checkout after the commit.
fn fetched_by_cargo(workspace: &Path) -> Option<String> {
    let name = workspace.file_name()?.to_str()?;
    workspace
        .join(".cargo-ok")
        .exists()
        .then(|| name.to_owned())
}
