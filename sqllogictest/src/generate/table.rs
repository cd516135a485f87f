//! Random tables for one round of generated statements: their columns, constraints and rows.
//!
//! The first column of each table is `k`, which numbers the rows from 1 and may be its key.

use super::random::Random;
use super::tree::Tree;
use super::types::{Expression, TYPES, Type, quoted};

/// Rows of a small table, at most.
const SMALL_ROWS_MAX: usize = 10;
/// Rows of a large table: more than one executor batch.
const LARGE_ROWS: std::ops::Range<usize> = 2_500..3_500;
/// The names of a round's tables.
pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];
/// Tables of more rows are written as COPY data in a script.
const INSERTED_ROWS_MAX: usize = 40;

/// A table and its contents.
#[derive(Debug, Clone)]
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: Vec<Column>,
    /// Statements that follow CREATE TABLE, such as CREATE INDEX.
    pub(super) indexes: Vec<String>,
    /// Values as text, `None` for NULL.
    pub(super) rows: Vec<Vec<Option<String>>>,
}

/// A column of a table.
#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) ty: Type,
    /// The type with its modifier.
    pub(super) declared: &'static str,
    /// NOT NULL, DEFAULT, PRIMARY KEY and the like, one clause per element.
    pub(super) constraints: Vec<String>,
    pub(super) is_indexed: bool,
}

impl Column {
    /// The column as an expression, under the name that a statement has for it.
    pub(super) fn expression(&self, reference: String) -> Expression {
        let equal_values_print_alike =
            self.declared.contains('(') || matches!(self.ty, Type::Float4 | Type::Float8);
        let magnitude_bits = match self.name {
            "k" => KEY_BITS,
            _ => self.ty.magnitude_bits() + 1,
        };
        Expression {
            is_canonical: !self.ty.has_multiple_forms() || equal_values_print_alike,
            is_qualified_column: true,
            ..Expression::new(self.ty, Tree::text(reference)).with_magnitude_bits(magnitude_bits)
        }
    }

    pub(super) fn is_not_null(&self) -> bool {
        let never_null = ["NOT NULL", "PRIMARY KEY"];
        self.constraints
            .iter()
            .any(|constraint| never_null.contains(&constraint.as_str()))
    }

    /// An INSERT that leaves it out fails.
    pub(super) fn needs_value(&self) -> bool {
        let has_default = self
            .constraints
            .iter()
            .any(|constraint| constraint.starts_with("DEFAULT"));
        self.is_not_null() && !has_default
    }
}

/// The initial values of `k` are below two to this power; generated writes may store larger ones.
const KEY_BITS: u32 = 12;

impl Table {
    /// A table under this name; `is_large` asks for thousands of rows.
    pub(super) fn new(name: &'static str, is_large: bool, random: &mut Random) -> Self {
        let mut columns = vec![Column {
            name: "k",
            ty: Type::Int4,
            declared: "int4",
            constraints: key_constraints(random),
            is_indexed: false,
        }];
        for _ in 0..1 + random.below(6) {
            let ty = random.one_of(TYPES);
            if columns.iter().all(|column| column.name != ty.column()) {
                columns.push(column(ty, random));
            }
        }
        let mut indexes = Vec::new();
        if random.chance(35) {
            let mut indexable: Vec<&mut Column> = columns
                .iter_mut()
                .filter(|column| is_indexable(column.ty))
                .collect();
            let chosen = random.below(indexable.len());
            if let Some(column) = indexable.get_mut(chosen) {
                column.is_indexed = true;
                indexes.push(format!("CREATE INDEX ON {name} ({})", column.name));
            }
        }
        let count = match is_large {
            true => LARGE_ROWS.start + random.below(LARGE_ROWS.len()),
            false => random.below(SMALL_ROWS_MAX + 1),
        };
        let rows = (1..=count)
            .map(|key| row(&columns, key, is_large, random))
            .collect();
        Self {
            name,
            columns,
            indexes,
            rows,
        }
    }

    /// It has thousands of rows.
    pub(super) fn is_large(&self) -> bool {
        self.rows.len() >= LARGE_ROWS.start
    }

    /// ON CONFLICT (k) has an index to go by.
    pub(super) fn has_unique_key(&self) -> bool {
        let unique = ["PRIMARY KEY", "UNIQUE"];
        let rules = self
            .columns
            .first()
            .map(|column| column.constraints.as_slice());
        rules
            .unwrap_or_default()
            .iter()
            .any(|constraint| unique.contains(&constraint.as_str()))
    }

    /// The statements that make it, without its rows.
    pub(super) fn definition(&self) -> Vec<String> {
        let columns: Vec<String> = self
            .columns
            .iter()
            .map(|column| {
                [
                    &[format!("{} {}", column.name, column.declared)],
                    column.constraints.as_slice(),
                ]
                .concat()
                .join(" ")
            })
            .collect();
        let mut statements = vec![format!(
            "CREATE TABLE {} ({})",
            self.name,
            columns.join(", ")
        )];
        statements.extend(self.indexes.iter().cloned());
        statements
    }

    /// The statement that its rows are sent with.
    pub(super) fn copy_statement(&self) -> String {
        format!("COPY {} FROM STDIN", self.name)
    }

    /// The rows as COPY takes them.
    pub(super) fn copy_data(&self) -> String {
        let mut out = String::new();
        for row in &self.rows {
            let fields: Vec<String> = row.iter().map(|value| copied(value.as_deref())).collect();
            out.push_str(&fields.join("\t"));
            out.push('\n');
        }
        out
    }

    /// A psql script that creates and fills the table.
    pub(super) fn script(&self) -> String {
        let mut out = self.definition().join(";\n") + ";\n";
        if self.rows.len() > INSERTED_ROWS_MAX {
            out.push_str(&format!(
                "{};\n{}\\.\n",
                self.copy_statement(),
                self.copy_data()
            ));
        } else if !self.rows.is_empty() {
            let rows: Vec<String> = self.rows.iter().map(|row| values_row(row)).collect();
            out.push_str(&format!(
                "INSERT INTO {} VALUES {};\n",
                self.name,
                rows.join(", ")
            ));
        }
        out
    }
}

fn key_constraints(random: &mut Random) -> Vec<String> {
    let rules: &[&str] = match random.below(10) {
        0..=4 => &["PRIMARY KEY"],
        5 => &["UNIQUE"],
        6 => &["NOT NULL"],
        _ => &[],
    };
    rules
        .iter()
        .map(|constraint| (*constraint).to_owned())
        .collect()
}

fn column(ty: Type, random: &mut Random) -> Column {
    let declared = match ty {
        Type::Numeric => random.one_of(["numeric", "numeric(10,2)", "numeric(12,4)"]),
        Type::Varchar => random.one_of(["varchar", "varchar(3)", "varchar(10)"]),
        Type::Char => random.one_of(["char(3)", "char(4)", "char(6)"]),
        Type::Timestamp => random.one_of(["timestamp", "timestamp", "timestamp(0)"]),
        Type::Numerics => "numeric[]",
        _ => ty.sql(),
    };
    let mut rules = Vec::new();
    if random.chance(15) {
        rules.push("NOT NULL".to_owned());
    }
    if random.chance(15) {
        rules.push(format!("DEFAULT {}", ty.constant()));
    }
    Column {
        name: ty.column(),
        ty,
        declared,
        constraints: rules,
        is_indexed: false,
    }
}

fn is_indexable(ty: Type) -> bool {
    ty.is_comparable()
}

fn row(columns: &[Column], key: usize, is_large: bool, random: &mut Random) -> Vec<Option<String>> {
    let mut row = Vec::with_capacity(columns.len());
    for column in columns {
        let value = match column.ty {
            _ if column.name == "k" => key.to_string(),
            _ if !column.is_not_null() && random.chance(15) => {
                row.push(None);
                continue;
            }
            Type::Int4 | Type::Int8 | Type::Numeric if is_large && random.chance(90) => {
                random.below(400).to_string()
            }
            ty => random
                .pick(ty.values())
                .copied()
                .unwrap_or_default()
                .to_owned(),
        };
        row.push(Some(value));
    }
    row
}

/// A value in COPY's text format.
fn copied(value: Option<&str>) -> String {
    match value {
        None => "\\N".to_owned(),
        Some(text) => text
            .replace('\\', "\\\\")
            .replace('\t', "\\t")
            .replace('\n', "\\n"),
    }
}

fn values_row(row: &[Option<String>]) -> String {
    let values: Vec<String> = row
        .iter()
        .map(|value| match value {
            None => "NULL".to_owned(),
            Some(text) if text.parse::<i32>().is_ok() => text.clone(),
            Some(text) => quoted(text),
        })
        .collect();
    format!("({})", values.join(", "))
}
