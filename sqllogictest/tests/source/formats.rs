//! Pins what determines the bytes on disk and between nodes, in each top-level folder's `formats.txt`.
//!
//! postcard encodes fields and variants by position, so the definition of a serialized type is its format. The
//! hand-written encodings keep their tags in `u8` constants. `docs/internals/formats.md` says what may change.

use super::{crates_in, golden, product_code};

/// Files whose `u8` constants belong to no format of Pontoon.
const NO_TAGS: [&str; 3] = ["threads.rs", "expressions/expr.rs", "pgwire/startup.rs"];

fn without_visibility(line: &str) -> String {
    line.replace("pub ", "")
        .replace("pub(crate) ", "")
        .replace("pub(super) ", "")
}

/// The definitions of the types in `code` that derive `Serialize`.
fn serialized_types(code: &str) -> Vec<String> {
    let mut types = Vec::new();
    for item in code.split("#[derive(").skip(1) {
        let (derived, rest) = item.split_once(")]\n").unwrap();
        if !derived.contains("Serialize") {
            continue;
        }
        let (mut definition, mut depth) = (String::new(), 0);
        for line in rest.lines() {
            definition += &without_visibility(line);
            definition.push('\n');
            depth = depth + line.matches('{').count() - line.matches('}').count();
            if depth == 0 && line.ends_with(['}', ';']) {
                break;
            }
        }
        types.push(definition);
    }
    types
}

fn formats(name: &str) -> String {
    let mut text = String::new();
    for (path, code) in product_code(name) {
        let lines = code
            .lines()
            .map(|line| without_visibility(line.trim()) + "\n");
        let tags = lines.filter(|line| {
            line.starts_with("const ")
                && line.contains(": u8 = ")
                && !NO_TAGS.contains(&path.as_str())
        });
        let items: String = tags.chain(serialized_types(&code)).collect();
        if !items.is_empty() {
            text += &format!("# {name}/src/{path}\n{items}");
        }
    }
    text
}

#[test]
fn serialized_types_and_tags_match_the_golden_files() {
    for name in ["raft", "kv", "sql", "server"] {
        let text: String = crates_in(name).iter().map(|path| formats(path)).collect();
        golden::assert_file(&format!("{name}/formats.txt"), &text);
    }
}
