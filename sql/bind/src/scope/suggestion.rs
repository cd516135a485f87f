//! Suggests what a misspelled column name may mean.

use super::names::NamedTable;

/// The most edits between a suggestion and what was typed, as in PostgreSQL.
const EDITS_MAX: usize = 3;

/// The hint for a column `name` that does not exist, which names the one or two closest columns. Edits of the
/// `qualifier` count too.
pub(crate) fn suggest_column<'a>(
    tables: impl Iterator<Item = &'a NamedTable>,
    qualifier: Option<&str>,
    name: &str,
) -> Option<String> {
    let mut near = Vec::new();
    for table in tables.filter(|table| !table.alias.is_empty()) {
        let penalty = qualifier.map_or(0, |qualifier| edit_distance(qualifier, &table.alias));
        for column in &table.columns {
            let edits = edit_distance(name, &column.name);
            if edits <= name.len() / 2 && edits + penalty <= EDITS_MAX {
                near.push((
                    edits + penalty,
                    format!("the column \"{}.{}\"", table.alias, column.name),
                ));
            }
        }
    }
    let fewest = near.iter().map(|(edits, _)| *edits).min()?;
    near.retain(|(edits, _)| *edits == fewest);
    match near.as_slice() {
        [(_, one)] => Some(format!("Perhaps you meant to reference {one}.")),
        [(_, one), (_, other)] => Some(format!("Perhaps you meant to reference {one} or {other}.")),
        _ => None,
    }
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = i;
        let mut left = i + 1;
        if let Some(first) = row.first_mut() {
            *first = left;
        }
        for (cell, cb) in row.iter_mut().skip(1).zip(&b) {
            let substituted = diagonal + usize::from(ca != *cb);
            diagonal = *cell;
            left = substituted.min(left + 1).min(diagonal + 1);
            *cell = left;
        }
    }
    row.last().copied().unwrap_or(0)
}
