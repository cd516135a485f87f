//! Minimizes a statement and its tables as long as Pontoon and PostgreSQL still answer differently.

use std::time::{Duration, Instant};

use super::difference::{Kind, Verdict};
use super::pair::{ComparisonFailure, Pair};
use super::statement::Statement;
use super::table::{NAMES, Table};
use super::tree::{Part, Role, Tree};

/// Smaller candidates that are tried for one case.
const TRIALS_MAX: usize = 1_500;
/// Time that one case may take: each of its statements can run for seconds.
const TIME_MAX: Duration = Duration::from_secs(60);
/// The search for descendants to try in a node's place goes no deeper once it has this many candidates.
const INNER_MAX: usize = 10;

/// Tables and a statement over them that the servers answer differently.
#[derive(Debug, Clone)]
pub(super) struct Case {
    pub(super) tables: Vec<Table>,
    pub(super) statement: Statement,
}

impl Case {
    /// A psql script that reproduces the case.
    pub(super) fn script(&self) -> String {
        let tables: String = self.tables.iter().map(Table::script).collect();
        tables + &self.statement.script()
    }
}

/// Shrinks cases of one kind of difference.
pub(super) struct Shrinker<'a> {
    pub(super) pair: &'a mut Pair,
    pub(super) kind: Kind,
    trials: usize,
    began: Instant,
    /// Each trial recreates the tables: the statement changes them, or may crash the server, whose
    /// replacement is empty, or the difference does not repeat on the same tables.
    needs_new_tables: bool,
}

impl<'a> Shrinker<'a> {
    pub(super) fn new(pair: &'a mut Pair, kind: Kind) -> Self {
        Self {
            pair,
            kind,
            trials: 0,
            began: Instant::now(),
            needs_new_tables: false,
        }
    }

    /// Shrinks the case until no step makes it shorter, or its trials or time run out.
    pub(super) fn shrink(&mut self, mut case: Case) -> Result<Case, ComparisonFailure> {
        self.needs_new_tables = case.statement.is_script()
            || self.kind == Kind::SessionLost
            || !(self.differs(&case.tables, &case.statement)?
                && self.differs(&case.tables, &case.statement)?);
        loop {
            let before = case.script().len();
            self.statement(&mut case)?;
            self.tables(&mut case)?;
            self.pair.recreate_tables(&case.tables)?.ok();
            if case.script().len() >= before || self.is_exhausted() {
                return Ok(case);
            }
        }
    }

    fn is_exhausted(&self) -> bool {
        self.trials >= TRIALS_MAX || self.began.elapsed() >= TIME_MAX
    }

    /// Runs one trial: whether the servers' answers differ in the way that `kind` describes.
    fn differs(
        &mut self,
        tables: &[Table],
        statement: &Statement,
    ) -> Result<bool, ComparisonFailure> {
        self.trials += 1;
        if self.needs_new_tables && self.pair.recreate_tables(tables)?.is_err() {
            return Ok(false);
        }
        let answers = self.pair.run_on_both(statement)?;
        Ok(answers.verdict == Verdict::Different(self.kind.clone()))
    }

    /// Minimizes the case's statement: first how it is sent, then each node of its tree.
    fn statement(&mut self, case: &mut Case) -> Result<(), ComparisonFailure> {
        'simpler: loop {
            for simpler in case.statement.simpler() {
                if self.differs(&case.tables, &simpler)? {
                    case.statement = simpler;
                    continue 'simpler;
                }
            }
            break;
        }
        let mut index = 0;
        'nodes: while index < case.statement.tree.size() && !self.is_exhausted() {
            let node = case.statement.tree.at_mut(index).cloned();
            for smaller in node.iter().flat_map(smaller) {
                let mut candidate = case.statement.clone();
                if let Some(place) = candidate.tree.at_mut(index) {
                    *place = smaller;
                }
                if self.differs(&case.tables, &candidate)? {
                    case.statement = candidate;
                    continue 'nodes;
                }
            }
            index += 1;
        }
        Ok(())
    }

    /// Removes each table that the difference does not need, and minimizes the rows and columns of the others.
    fn tables(&mut self, case: &mut Case) -> Result<(), ComparisonFailure> {
        for index in (0..case.tables.len()).rev() {
            let mut tables = case.tables.clone();
            tables.remove(index);
            if self.try_tables(case, tables)? {
                continue;
            }
            self.rows(case, index)?;
            self.columns(case, index)?;
        }
        Ok(())
    }

    /// Replaces the case's tables if the difference persists with `tables`; returns whether it did.
    fn try_tables(
        &mut self,
        case: &mut Case,
        tables: Vec<Table>,
    ) -> Result<bool, ComparisonFailure> {
        if self.is_exhausted() || self.pair.recreate_tables(&tables)?.is_err() {
            return Ok(false);
        }
        let is_kept = self.differs(&tables, &case.statement)?;
        if is_kept {
            case.tables = tables;
        }
        Ok(is_kept)
    }

    /// Drops rows: first half of them, then less and less.
    fn rows(&mut self, case: &mut Case, index: usize) -> Result<(), ComparisonFailure> {
        let mut count = case.tables[index].rows.len().div_ceil(2);
        while count > 0 {
            let mut from = 0;
            while from < case.tables[index].rows.len() {
                let mut tables = case.tables.clone();
                let rows = &mut tables[index].rows;
                let end = rows.len().min(from + count);
                rows.drain(from..end);
                if !self.try_tables(case, tables)? {
                    from += count;
                }
            }
            count /= 2;
        }
        Ok(())
    }

    /// Drops columns, their constraints and the indexes.
    fn columns(&mut self, case: &mut Case, index: usize) -> Result<(), ComparisonFailure> {
        if !case.tables[index].indexes.is_empty() {
            let mut tables = case.tables.clone();
            tables[index].indexes.clear();
            self.try_tables(case, tables)?;
        }
        for column in (0..case.tables[index].columns.len()).rev() {
            let mut tables = case.tables.clone();
            let table = &mut tables[index];
            table.columns.remove(column);
            table.rows.iter_mut().for_each(|row| {
                row.remove(column);
            });
            if table.columns.is_empty() || self.try_tables(case, tables)? {
                continue;
            }
            if !case.tables[index].columns[column].constraints.is_empty() {
                let mut tables = case.tables.clone();
                tables[index].columns[column].constraints.clear();
                self.try_tables(case, tables)?;
            }
        }
        Ok(())
    }
}

/// The possible replacements of a node, in the order in which they are tried.
fn smaller(node: &Tree) -> Vec<Tree> {
    let mut found = Vec::new();
    match &node.role {
        Role::Plain | Role::Order(_) | Role::Ordered => {}
        Role::Optional if node.parts.is_empty() => {}
        Role::Optional => found.push(Tree::empty()),
        Role::List { least, .. } => found.extend(shorter(node, *least)),
        Role::Outputs | Role::Script => found.extend(shorter(node, 1)),
        Role::Value(ty) => {
            let constant = Tree {
                role: Role::Plain,
                parts: vec![Part::Text(ty.constant().into())],
            };
            found.push(constant);
            inner(node, &node.role, &mut found);
        }
        Role::Query => inner(node, &node.role, &mut found),
        Role::Relation => {
            inner(node, &node.role, &mut found);
            found.extend(tables_for(node));
        }
    }
    found
}

/// A list without one of its elements.
fn shorter(node: &Tree, least: usize) -> Vec<Tree> {
    if node.parts.len() <= least {
        return Vec::new();
    }
    let without = |index: usize| {
        let mut tree = node.clone();
        tree.parts.remove(index);
        tree
    };
    (0..node.parts.len()).map(without).collect()
}

/// Nodes of this role below a node, the nearest first.
fn inner(node: &Tree, role: &Role, found: &mut Vec<Tree>) {
    let mut level: Vec<&Tree> = node.children().collect();
    while !level.is_empty() && found.len() < INNER_MAX {
        found.extend(
            level
                .iter()
                .filter(|tree| tree.role == *role)
                .map(|tree| (*tree).clone()),
        );
        level = level.iter().flat_map(|tree| tree.children()).collect();
    }
}

/// For a FROM item `(subquery) AS alias`: each base table under that alias.
fn tables_for(node: &Tree) -> Vec<Tree> {
    let [Part::Tree(member), Part::Text(alias)] = node.parts.as_slice() else {
        return Vec::new();
    };
    if !alias.starts_with(" AS ") || member.size() == 1 {
        return Vec::new();
    }
    let under_alias = |name: &'static str| Tree {
        role: Role::Relation,
        parts: vec![Part::Tree(Tree::text(name)), Part::Text(alias.clone())],
    };
    NAMES.into_iter().map(under_alias).collect()
}

#[cfg(test)]
mod tests {
    use super::super::types::Type;
    use super::*;

    #[test]
    fn an_expression_shrinks_to_a_constant_or_a_subexpression_of_the_same_type() {
        let value = |ty, form, parts| Tree::form(Role::Value(ty), form, parts);
        let number = value(Type::Int4, "k", Vec::new());
        let truth = value(Type::Bool, "({} = 2)", vec![number]);
        let whole = value(Type::Bool, "(NOT {})", vec![truth]);
        let texts: Vec<String> = smaller(&whole).iter().map(Tree::sql).collect();
        assert_eq!(texts, ["true", "(k = 2)"]);
    }

    #[test]
    fn a_list_keeps_its_minimum_length() {
        let elements = vec![Tree::text("1"), Tree::text("2")];
        assert_eq!(smaller(&Tree::list(", ", 1, elements.clone())).len(), 2);
        assert!(smaller(&Tree::list(", ", 2, elements)).is_empty());
    }
}
