//! The top-level modules of each crate form no import cycle, and each library has one owner.

use std::collections::BTreeMap;
use std::fs;

use petgraph::algo::{astar, tarjan_scc};
use petgraph::graph::DiGraph;

use super::{FOLDERS, crates_in, product_code, root};

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// The names that follow `prefix` in `code`, alone or in braces.
fn names_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in code.split(prefix).skip(1) {
        let list = rest
            .strip_prefix('{')
            .and_then(|rest| rest.split(';').next());
        let paths = list.map_or(vec![rest], |list| list.split(',').collect());
        names.extend(
            paths
                .into_iter()
                .filter_map(|path| words(path.trim_start()).next()),
        );
    }
    names
}

/// The imports along a cycle, if there is one.
fn cycle(files: &[(String, String)]) -> Option<Vec<String>> {
    let mut graph = DiGraph::new();
    let mut modules = BTreeMap::new();
    for (path, _) in files {
        modules
            .entry(words(path).next()?)
            .or_insert_with(|| graph.add_node(()));
    }
    // A name that the crate's root re-exports stands for its module.
    let roots = files.iter().filter(|(path, _)| path == "lib.rs");
    for export in roots.flat_map(|(_, code)| code.split("pub use ").skip(1)) {
        let mut names = words(export.split(';').next()?);
        if let Some(module) = modules.get(names.next()?).copied() {
            for name in names {
                modules.entry(name).or_insert(module);
            }
        }
    }
    for (path, code) in files {
        let from = modules[words(path).next()?];
        let up_to_root = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        for name in [names_after(code, "crate::"), names_after(code, &up_to_root)].concat() {
            if let Some(to) = modules
                .get(name)
                .filter(|to| **to != from && !name.is_empty())
            {
                graph.update_edge(from, *to, format!("{path} imports {name}"));
            }
        }
    }
    let component = tarjan_scc(&graph)
        .into_iter()
        .find(|nodes| nodes.len() > 1)?;
    let next = graph
        .neighbors(component[0])
        .find(|next| component.contains(next))?;
    let (_, mut path) = astar(&graph, next, |node| node == component[0], |_| 1, |_| 0)?;
    path.push(next);
    path.windows(2)
        .map(|pair| Some(graph[graph.find_edge(pair[0], pair[1])?].clone()))
        .collect()
}

/// A package, and the only crates whose product code may depend on it.
const OWNERS: [(&str, &[&str]); 8] = [
    ("openraft", &["raft"]),
    ("fjall", &["kv"]),
    ("datafusion", &["sql/exec"]),
    ("pontoon-functions", &["sql"]),
    (
        "pontoon-exec",
        &[
            "sql",
            "sql/backup",
            "sql/ddl",
            "sql/engine",
            "sql/plpgsql",
            "sql/replication",
        ],
    ),
    ("pgwire", &["server", "server/client"]),
    ("sqllogictest", &["sqllogictest"]),
    ("pontoon-sqllogictest", &[]),
];

#[test]
fn only_its_owner_depends_on_a_package() {
    for (package, owners) in OWNERS {
        let users = FOLDERS.into_iter().flat_map(crates_in).filter(|path| {
            let manifest = fs::read_to_string(root().join(path).join("Cargo.toml")).unwrap();
            let (_, rest) = manifest.split_once("[dependencies]").unwrap();
            let mut lines = rest.lines().take_while(|line| !line.starts_with('['));
            lines.any(|line| line.split(['.', ' ']).next() == Some(package))
        });
        assert_eq!(Vec::from_iter(users), owners, "{package}");
    }
}

/// Each other crate is one layer, within which modules may recurse as SQL's grammar and values do.
#[test]
fn no_module_is_in_an_import_cycle() {
    for name in FOLDERS.into_iter().chain(["kv/api", "sql/base"]) {
        assert_eq!(cycle(&product_code(name)), None, "a cycle in {name}");
    }
}

#[test]
fn cycles_are_found_through_grouped_imports_super_and_re_exports() {
    let files = [
        ("lib.rs", "pub use a::{First, Second};"),
        ("a.rs", "use crate::{d, b::Item};"),
        ("b/x.rs", "use super::super::c;"),
        ("c/mod.rs", "fn f(_: crate::Second) {}"),
    ];
    let mut imports = cycle(&files.map(|(path, code)| (path.to_owned(), code.to_owned()))).unwrap();
    imports.sort();
    assert_eq!(
        imports,
        [
            "a.rs imports b",
            "b/x.rs imports c",
            "c/mod.rs imports Second"
        ]
    );
}
