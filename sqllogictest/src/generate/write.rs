//! Generates scripts of writes, with transactions and savepoints. A read of the table follows each write.
//!
//! A *key* is a value of `k`, the first column of every table; only some tables declare it unique. New keys
//! avoid those of earlier statements, unless a statement conflicts on purpose. Other values fit their
//! column's type and NOT NULL: if a statement could fail in two ways, the servers might report different
//! errors.

use super::from::scope;
use super::generator::{Field, Generator, Relation};
use super::table::{Column, Table};
use super::tree::{Part, Role, Tree};
use super::types::{Expression, Type};

/// A plain INSERT that is the n-th write of a script (n >= 1) offsets its keys by this times 4^n.
const FIRST_KEY: usize = 10_000;
/// An UPDATE of `k` adds this, so that the new keys do not collide with inserted ones.
const KEY_STEP: usize = 100_000_000;
/// After the writes of a script, keys are below two to this power.
pub(super) const LARGE_KEY_BITS: u32 = 29;

impl Generator<'_> {
    /// Several statements in a row, in a transaction or not, with queries of the tables in between.
    pub(super) fn script(&mut self) -> Tree {
        self.has_large_keys = true;
        let mut steps = Vec::new();
        let is_transaction = self.random.chance(45);
        if is_transaction {
            steps.push(Tree::text("BEGIN"));
        }
        for number in 1..=1 + self.random.below(4) {
            if is_transaction && self.random.chance(25) {
                steps.extend(self.savepoint(number));
                continue;
            }
            steps.extend(self.change(number));
        }
        if is_transaction {
            steps.push(Tree::text(
                self.random.one_of(["COMMIT", "COMMIT", "ROLLBACK"]),
            ));
        }
        let read: Vec<Tree> = self
            .tables
            .iter()
            .map(|table| Tree::text(format!("SELECT * FROM {}", table.name)))
            .collect();
        steps.extend(read);
        if self.random.chance(50) {
            steps.push(self.whole_query());
        }
        Tree {
            role: Role::Script,
            parts: steps.into_iter().map(Part::Tree).collect(),
        }
    }

    /// A change within a savepoint, an error in half of the cases, then ROLLBACK TO or RELEASE.
    fn savepoint(&mut self, number: usize) -> Vec<Tree> {
        let mut steps = vec![Tree::text("SAVEPOINT s")];
        steps.extend(self.change(number));
        if self.random.chance(50) {
            steps.push(Tree::text(self.random.one_of([
                "SELECT 1 / 0",
                "SELECT nothing",
                "INSERT INTO a (k) VALUES ('x')",
            ])));
        }
        steps.push(Tree::text(self.random.one_of([
            "ROLLBACK TO s",
            "ROLLBACK TO s",
            "RELEASE s",
        ])));
        steps
    }

    /// A write and a SELECT of its table. `number` is its position in the script, which determines new keys.
    fn change(&mut self, number: usize) -> Vec<Tree> {
        let tables = self.tables;
        let Some(table) = self.random.pick(tables) else {
            return Vec::new();
        };
        let write = match self.random.below(10) {
            0..2 => self.insert_values(table, number),
            2 => self.insert_select(table, number),
            3..5 if table.has_unique_key() => self.upsert(table),
            3..7 => self.update(table),
            7 => self.write_in_with(table),
            _ => self.delete(table),
        };
        vec![write, Tree::text(format!("SELECT * FROM {}", table.name))]
    }

    fn insert_values(&mut self, table: &Table, number: usize) -> Tree {
        let columns = self.chosen_columns(table);
        let conflicts = table.has_unique_key() && self.random.chance(15);
        let mut rows = Vec::new();
        for row in 0..1 + self.random.below(3) {
            let mut values = vec![Tree::text(match conflicts {
                true => "1".to_owned(),
                false => (first_key(number) + row).to_string(),
            })];
            for column in &columns {
                values.push(self.assigned(column));
            }
            rows.push(Tree::form(
                Role::Plain,
                "({})",
                vec![Tree::list(", ", 1, values)],
            ));
        }
        let target = insert_target(table, &columns);
        let returning = self.returning(table, table.name);
        Tree::form(
            Role::Plain,
            "INSERT INTO {} VALUES {}{}",
            vec![target, Tree::list(", ", 1, rows), returning],
        )
    }

    fn insert_select(&mut self, table: &Table, number: usize) -> Tree {
        let tables = self.tables;
        let source = self.random.pick(tables).unwrap_or(table);
        let source = self.aliased_table(source);
        let columns = self.chosen_columns(table);
        self.scopes.push(scope(&source.fields));
        let rows = source.rows;
        let (values, filter) = self.with_outer_rows(rows, |generator| {
            let values: Vec<Tree> = columns
                .iter()
                .map(|column| generator.assigned(column))
                .collect();
            (values, generator.filter(1))
        });
        self.scopes.pop();
        let key = source
            .fields
            .first()
            .map(|field| field.expression.tree.sql())
            .unwrap_or_default();
        let key = Tree::text(format!("{key} + {}", first_key(number)));
        let items = [vec![key], values].concat();
        let returning = self.returning(table, table.name);
        Tree::form(
            Role::Plain,
            "INSERT INTO {} SELECT {} FROM {}{}{}",
            vec![
                insert_target(table, &columns),
                Tree::list(", ", 1, items),
                source.tree,
                filter,
                returning,
            ],
        )
    }

    /// INSERT ... ON CONFLICT, with keys that exist and keys that do not.
    fn upsert(&mut self, table: &Table) -> Tree {
        let columns = self.chosen_columns(table);
        let mut rows = Vec::new();
        let first = self.random.below(5);
        for row in 0..1 + self.random.below(4) {
            let mut values = vec![Tree::text((first + row).to_string())];
            for column in &columns {
                values.push(self.assigned(column));
            }
            rows.push(Tree::form(
                Role::Plain,
                "({})",
                vec![Tree::list(", ", 1, values)],
            ));
        }
        let mut in_scope = scope(&fields(table, table.name));
        in_scope.extend(scope(&fields(table, "excluded")));
        self.scopes.push(in_scope);
        let action = match self.random.pick(&columns) {
            Some(column) if self.random.chance(75) => {
                let value = self.assigned(column);
                let filter = self.filter(1);
                Tree::form(
                    Role::Plain,
                    &format!("(k) DO UPDATE SET {} = {{}}{{}}", column.name),
                    vec![value, filter],
                )
            }
            _ => Tree::text(self.random.one_of(["DO NOTHING", "(k) DO NOTHING"])),
        };
        self.scopes.pop();
        let returning = self.returning(table, table.name);
        Tree::form(
            Role::Plain,
            "INSERT INTO {} VALUES {} ON CONFLICT {}{}",
            vec![
                insert_target(table, &columns),
                Tree::list(", ", 1, rows),
                action,
                returning,
            ],
        )
    }

    fn update(&mut self, table: &Table) -> Tree {
        let target = self.aliased_table(table);
        let alias = alias_of(&target);
        let columns = self.chosen_columns(table);
        // Another table joins by its key, so that at most one row meets a row of the target.
        let other = match self.random.chance(30) {
            true => self
                .random
                .pick(self.tables)
                .map(|other| self.aliased_table(other)),
            false => None,
        };
        let mut in_scope = scope(&target.fields);
        in_scope.extend(other.iter().flat_map(|other| scope(&other.fields)));
        self.scopes.push(in_scope);
        let (values, filter) = self.with_outer_rows(target.rows, |generator| {
            let mut values = Vec::new();
            for column in &columns {
                let value = generator.assigned(column);
                let form = format!("{} = {{}}", column.name);
                values.push(Tree::form(Role::Plain, &form, vec![value]));
            }
            if values.is_empty() {
                values.push(Tree::text(format!("k = {alias}.k + {KEY_STEP}")));
            }
            (values, generator.value(Type::Bool, 2).tree)
        });
        self.scopes.pop();
        let set = Tree::list(", ", 1, values);
        let returning = self.returning(table, &alias);
        match other {
            Some(other) => {
                let join = format!("{alias}.k = {}.k", alias_of(&other));
                let form = format!("UPDATE {{}} SET {{}} FROM {{}} WHERE {join}{{}}{{}}");
                let filter = Tree::optional(" AND {}", vec![filter]);
                Tree::form(
                    Role::Plain,
                    &form,
                    vec![target.tree, set, other.tree, filter, returning],
                )
            }
            None => {
                let filter = Tree::optional(" WHERE {}", vec![filter]);
                Tree::form(
                    Role::Plain,
                    "UPDATE {} SET {}{}{}",
                    vec![target.tree, set, filter, returning],
                )
            }
        }
    }

    fn delete(&mut self, table: &Table) -> Tree {
        let target = self.aliased_table(table);
        let other = match self.random.chance(30) {
            true => self
                .random
                .pick(self.tables)
                .map(|other| self.aliased_table(other)),
            false => None,
        };
        let mut in_scope = scope(&target.fields);
        in_scope.extend(other.iter().flat_map(|other| scope(&other.fields)));
        let rows = other
            .iter()
            .fold(target.rows, |rows, other| rows * other.rows.max(1));
        self.scopes.push(in_scope);
        let filter = self.with_outer_rows(rows, |generator| generator.value(Type::Bool, 2).tree);
        self.scopes.pop();
        let alias = alias_of(&target);
        let returning = self.returning(table, &alias);
        let using = match other {
            Some(other) => Tree::form(Role::Plain, " USING {}", vec![other.tree]),
            None => Tree::empty(),
        };
        Tree::form(
            Role::Plain,
            "DELETE FROM {}{} WHERE {}{}",
            vec![target.tree, using, filter, returning],
        )
    }

    /// A write inside of WITH, whose rows the query reads while it sees the table as it was.
    fn write_in_with(&mut self, table: &Table) -> Tree {
        let target = self.aliased_table(table);
        let alias = alias_of(&target);
        self.scopes.push(scope(&target.fields));
        let filter =
            self.with_outer_rows(target.rows, |generator| generator.value(Type::Bool, 1).tree);
        self.scopes.pop();
        let name = table.name;
        let form = self.random.one_of([
            "WITH w AS (DELETE FROM {} WHERE {} RETURNING {}.k) SELECT count(*), sum(w.k), (SELECT count(*) FROM {}) FROM w",
            "WITH w AS (DELETE FROM {} WHERE {} RETURNING {}.*) SELECT k, k IN (SELECT k FROM {}) FROM w",
            "WITH w AS (UPDATE {} SET k = k + 100000000 WHERE {} RETURNING {}.k) SELECT w.k, x.k FROM w FULL JOIN {} AS x ON x.k = w.k",
        ]);
        Tree::form(
            Role::Plain,
            form,
            vec![target.tree, filter, Tree::text(alias), Tree::text(name)],
        )
    }

    /// A value that the column takes without an error.
    fn assigned(&mut self, column: &Column) -> Tree {
        // A subquery can collect a large table into one value. PostgreSQL's indexes refuse entries of
        // more than 2,704 bytes, and Pontoon's limit is higher on purpose.
        let must_be_short = column.is_indexed && self.tables.iter().any(Table::is_large);
        let value = self.value(column.ty, if must_be_short { 0 } else { 1 });
        let form = match column.ty {
            Type::Numeric if column.declared.contains('(') => "({} % 1000)".to_owned(),
            Type::Varchar | Type::Char => format!("{{}}::{}", column.declared),
            _ => "{}".to_owned(),
        };
        let tree = Tree::form(Role::Plain, &form, vec![value.tree]);
        match column.is_not_null() {
            true => Tree::form(
                Role::Plain,
                &format!("coalesce({{}}, {})", column.ty.constant()),
                vec![tree],
            ),
            false => tree,
        }
    }

    /// Random columns other than the key, including all that are NOT NULL and have no default.
    fn chosen_columns<'t>(&mut self, table: &'t Table) -> Vec<&'t Column> {
        let others = table.columns.iter().skip(1);
        others
            .filter(|column| column.needs_value() || self.random.chance(60))
            .collect()
    }

    fn returning(&mut self, table: &Table, alias: &str) -> Tree {
        if self.random.chance(50) {
            return Tree::empty();
        }
        self.scopes.push(scope(&fields(table, alias)));
        let items: Vec<Tree> = (0..1 + self.random.below(3))
            .map(|_| {
                let ty = self.type_in_scope(false);
                self.value(ty, 1).tree
            })
            .collect();
        self.scopes.pop();
        Tree::optional(" RETURNING {}", vec![Tree::list(", ", 1, items)])
    }

    /// A table under an alias.
    pub(super) fn aliased_table(&mut self, table: &Table) -> Relation {
        self.under_alias(Relation {
            tree: Tree::text(table.name),
            fields: fields(table, table.name),
            rows: table.rows.len() as u64,
        })
    }
}

fn first_key(number: usize) -> usize {
    FIRST_KEY << (2 * number)
}

/// `a (k, i, t)`: the columns that an INSERT names.
fn insert_target(table: &Table, columns: &[&Column]) -> Tree {
    let names = ["k"]
        .into_iter()
        .chain(columns.iter().map(|column| column.name));
    Tree::text(format!(
        "{} ({})",
        table.name,
        names.collect::<Vec<_>>().join(", ")
    ))
}

/// The alias that `under_alias` gave.
fn alias_of(relation: &Relation) -> String {
    let key = relation
        .fields
        .first()
        .map(|field| field.expression.tree.sql());
    let alias = key.as_deref().and_then(|key| key.split('.').next());
    alias.unwrap_or_default().to_owned()
}

/// The columns of a table under this name.
fn fields(table: &Table, name: &str) -> Vec<Field> {
    let field = |column: &Column| {
        let expression = column.expression(format!("{name}.{}", column.name));
        Field {
            name: column.name.to_owned(),
            expression: Expression {
                // Writes put other values into the column than its table began with.
                is_canonical: !column.ty.has_multiple_forms(),
                magnitude_bits: column.ty.magnitude_bits() + 1,
                ..expression
            },
            is_hidden_from_using: false,
            is_nameable: true,
        }
    };
    table.columns.iter().map(field).collect()
}
