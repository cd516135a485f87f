//! The state of the statement generator: the tables, the names in scope, and how many rows a subquery may
//! still read. Also generates the leaves of expressions: columns, constants and parameters.

use super::random::Random;
use super::table::Table;
use super::tree::{Role, Tree};
use super::types::{Expression, Type, literal, quoted};
use super::write::LARGE_KEY_BITS;

/// The initial row budget: it limits the product of the row counts of a statement's joined and nested
/// relations, so that even nested loops finish quickly.
pub(super) const ROWS_MAX: u64 = 5_000;
/// How deep the queries and expressions of a statement may nest; one entry is drawn at random. Small depths
/// predominate, since they run faster.
pub(super) const DEPTHS: [usize; 6] = [1, 1, 2, 2, 2, 3];

/// Writes one statement over given tables.
#[derive(Debug)]
pub(super) struct Generator<'a> {
    pub(super) random: Random,
    pub(super) tables: &'a [Table],
    /// The common table expressions in scope.
    pub(super) ctes: Vec<Relation>,
    /// The columns of each enclosing query; the innermost last.
    pub(super) scopes: Vec<Vec<Expression>>,
    /// Index in `scopes` of the outermost scope that may be referenced. It is raised inside an aggregate's
    /// arguments: an aggregate over columns of an outer query alone would belong to that query.
    pub(super) first_visible_scope: usize,
    /// Maximum rows of the next relation: [`ROWS_MAX`] divided by how often that relation may be evaluated.
    pub(super) row_budget: u64,
    /// The types of the parameters generated so far; `None` unless the statement is a prepared one.
    pub(super) parameters: Option<Vec<Type>>,
    name_count: usize,
    /// Earlier writes may have stored values of up to [`LARGE_KEY_BITS`] bits in the key column `k` of a
    /// table.
    pub(super) has_large_keys: bool,
}

/// A FROM item: a table, subquery, function or join.
#[derive(Debug, Clone)]
pub(super) struct Relation {
    pub(super) tree: Tree,
    pub(super) fields: Vec<Field>,
    /// At most this many rows.
    pub(super) rows: u64,
}

/// A column of a FROM item.
#[derive(Debug, Clone)]
pub(super) struct Field {
    pub(super) name: String,
    /// How a query refers to it, such as `t1.a`.
    pub(super) expression: Expression,
    /// USING and NATURAL cannot match it: an earlier join has merged it, or it is no column but a value computed
    /// from the whole row of the item.
    pub(super) is_hidden_from_using: bool,
    /// Expressions may reference it. False for a column merged by USING whose bare name has become ambiguous.
    pub(super) is_nameable: bool,
}

impl<'a> Generator<'a> {
    pub(super) fn new(tables: &'a [Table], seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            tables,
            ctes: Vec::new(),
            scopes: Vec::new(),
            first_visible_scope: 0,
            row_budget: ROWS_MAX,
            parameters: None,
            name_count: 0,
            has_large_keys: false,
        }
    }

    /// A name that the statement does not have yet.
    pub(super) fn fresh_name(&mut self, letter: char) -> String {
        self.name_count += 1;
        format!("{letter}{}", self.name_count)
    }

    /// Runs `generate`, whose SQL is evaluated once for each of `rows` rows, with the row budget divided by
    /// `rows`.
    pub(super) fn with_outer_rows<T>(
        &mut self,
        rows: u64,
        generate: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let row_budget = self.row_budget;
        self.row_budget = row_budget / rows.max(1);
        let generated = generate(self);
        self.row_budget = row_budget;
        generated
    }

    /// A column in scope, or a constant.
    pub(super) fn leaf(&mut self, ty: Type) -> Expression {
        let innermost = self
            .scopes
            .len()
            .saturating_sub(1)
            .max(self.first_visible_scope);
        let from_outer_scope = self.random.chance(25);
        let mut found: Vec<&Expression> = Vec::new();
        for (level, scope) in self
            .scopes
            .iter()
            .enumerate()
            .skip(self.first_visible_scope)
        {
            let is_inner = level == innermost;
            if is_inner != from_outer_scope {
                let fits =
                    |leaf: &&Expression| leaf.ty == ty && (is_inner || leaf.is_qualified_column);
                found.extend(scope.iter().filter(fits));
            }
        }
        match self.random.pick(&found) {
            Some(&leaf) => self.widened_for_large_keys(leaf),
            None if !from_outer_scope || self.random.chance(30) => self.constant(ty),
            None => self.innermost_leaf(ty),
        }
    }

    /// Raises the bound on a leaf's integer values, by which arithmetic avoids overflow, if `has_large_keys`.
    /// It applies to every leaf, since any column may be derived from a key.
    fn widened_for_large_keys(&self, leaf: &Expression) -> Expression {
        let least = if self.has_large_keys {
            LARGE_KEY_BITS
        } else {
            0
        };
        leaf.clone()
            .with_magnitude_bits(leaf.magnitude_bits.max(least))
    }

    fn innermost_leaf(&mut self, ty: Type) -> Expression {
        let leaves = self.scopes.last().map(Vec::as_slice).unwrap_or_default();
        let found: Vec<&Expression> = leaves.iter().filter(|leaf| leaf.ty == ty).collect();
        match self.random.pick(&found) {
            Some(&leaf) => self.widened_for_large_keys(leaf),
            None => self.constant(ty),
        }
    }

    /// A constant of this type, seldom NULL; in a prepared statement often a parameter.
    pub(super) fn constant(&mut self, ty: Type) -> Expression {
        if self.random.chance(60)
            && let Some(parameters) = &mut self.parameters
        {
            parameters.push(ty);
            let name = Tree::text(format!("${}", parameters.len()));
            return Expression::form(ty, "{}", vec![name]);
        }
        let text = self.random.pick(ty.values()).copied().unwrap_or_default();
        let short = text.len() < 4 && text.parse::<i16>().is_ok();
        let sql = match ty {
            _ if self.random.chance(6) => format!("NULL::{}", ty.sql()),
            // A negative number is not written bare: with a cast appended, `-1::text` means `-(1::text)`.
            Type::Int4 if short && !text.starts_with('-') => text.to_owned(),
            Type::Text if self.random.chance(25) => quoted(text),
            Type::Bool => if text == "t" { "true" } else { "false" }.to_owned(),
            _ => literal(ty, text),
        };
        let magnitude_bits = if short { 7 } else { ty.magnitude_bits() + 1 };
        let tree = Tree::form(Role::Value(ty), "{}", vec![Tree::text(sql)]);
        Expression::new(ty, tree).with_magnitude_bits(magnitude_bits)
    }
}
