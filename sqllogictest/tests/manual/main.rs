//! Checks that the links and source paths in the manual exist, and that its reference pages are current.

#![cfg(test)]

#[path = "../source/golden.rs"]
mod golden;
mod reference;
mod unsupported;

use std::fs;
use std::path::{Path, PathBuf};

/// A word in backquotes that starts with one of these is a path from the repository's root.
const ROOTS: [&str; 6] = [
    "raft/",
    "kv/",
    "sql/",
    "server/",
    "sqllogictest/",
    "scripts/",
];

fn collect_pages(folder: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_pages(&path, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).unwrap();
    text.lines()
        .filter(|line| line.starts_with('#'))
        .any(|line| {
            let mut title = line.trim_start_matches(['#', ' ']).to_lowercase();
            title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
            title.replace(' ', "-") == anchor
        })
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        file => page.with_file_name(file),
    };
    target.exists() && (anchor.is_empty() || has_heading(&target, anchor))
}

#[test]
fn links_and_source_paths_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut pages = vec![root.join("README.md")];
    collect_pages(&root.join("docs"), &mut pages);
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            assert!(resolves(&page, link), "{}: {link}", page.display());
        }
        let words = text.split('`').filter_map(|code| code.split(' ').next());
        for path in words.filter(|word| ROOTS.iter().any(|of| word.starts_with(of))) {
            assert!(root.join(path).exists(), "{}: {path}", page.display());
        }
    }
}
