//! Generates queries: SELECT, set operations, WITH, ORDER BY and LIMIT.

use super::from::scope;
use super::generator::{Field, Generator, Relation};
use super::tree::{Part, Role, Tree};
use super::types::{Expression, Type};

/// The required result columns of a query.
#[derive(Debug, Clone, Default)]
pub(super) struct Shape {
    /// The types of its columns; any where `None`.
    pub(super) types: Option<Vec<Type>>,
    /// The columns must be comparable, and equal values must print alike (not 1.0 and 1.00): DISTINCT, set
    /// operations and LIMIT may keep any one of several equal values.
    pub(super) is_canonical: bool,
    /// Each column has a distinct name.
    pub(super) is_named: bool,
    /// Only the first row for each value of the first column; the caller orders by all columns.
    pub(super) is_distinct_on: bool,
}

impl Shape {
    pub(super) fn named() -> Self {
        Self {
            is_named: true,
            ..Self::default()
        }
    }

    pub(super) fn of(types: &[Type]) -> Self {
        Self {
            types: Some(types.to_vec()),
            ..Self::default()
        }
    }
}

/// A query and its result columns.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) tree: Tree,
    pub(super) fields: Vec<Field>,
    /// An upper bound on its row count.
    pub(super) rows: u64,
}

impl Generator<'_> {
    /// A query of this shape; `depth` limits the further nesting of queries and expressions.
    pub(super) fn query(&mut self, shape: &Shape, depth: usize) -> Query {
        match depth > 0 && self.random.chance(14) {
            true => self.with(shape, depth),
            false => self.body(shape, depth),
        }
    }

    /// A query without WITH of its own.
    fn body(&mut self, shape: &Shape, depth: usize) -> Query {
        let mut shape = shape.clone();
        let is_set_operation = depth > 0 && self.random.chance(14);
        let is_limited = self.random.chance(25);
        shape.is_distinct_on = !is_set_operation && self.random.chance(5);
        shape.is_canonical |= is_set_operation || is_limited || shape.is_distinct_on;
        let mut query = match is_set_operation {
            true => self.set_operation(&shape, depth - 1),
            false => self.select(&shape, depth),
        };
        if shape.is_distinct_on {
            let order = self.order();
            query.tree = Tree::form(Role::Query, "{}{}", vec![query.tree, order]);
            return query;
        }
        match is_limited {
            true => self.limited(query),
            false => query,
        }
    }

    /// A subquery with any number of rows, for IN, ANY, ALL and EXISTS. Empty `types` allow any columns.
    pub(super) fn subquery(&mut self, types: &[Type], depth: usize) -> Tree {
        let shape = match types {
            [] => Shape::default(),
            types => Shape::of(types),
        };
        self.query(&shape, depth).tree
    }

    /// A query that returns one column and at most one row.
    pub(super) fn one_value(&mut self, ty: Type, depth: usize) -> Tree {
        if ty.is_comparable() && self.random.chance(40) {
            let column = self.ordered_column(ty, depth);
            return Tree::form(Role::Query, "{} LIMIT 1", vec![column]);
        }
        let from = self.from(depth);
        self.scopes.push(scope(&from.fields));
        let rows = from.rows;
        let (filter, output) = self.with_outer_rows(rows, |generator| {
            let filter = generator.filter(depth);
            let aggregates: Vec<Expression> =
                (0..3).map(|_| generator.aggregate_of(ty, depth)).collect();
            generator.replace_scope(aggregates);
            let output = generator.value(ty, depth.min(1));
            (filter, output)
        });
        self.scopes.pop();
        let outputs = outputs(vec![output.tree]);
        // HAVING makes one group of all rows, also if the output contains no aggregate.
        Tree::form(
            Role::Query,
            "SELECT {} FROM {}{} HAVING true",
            vec![outputs, from.tree, filter],
        )
    }

    /// The values of a query's only column, in order.
    pub(super) fn ordered_column(&mut self, ty: Type, depth: usize) -> Tree {
        let shape = Shape {
            is_canonical: true,
            ..Shape::of(&[ty])
        };
        let query = self.select(&shape, depth);
        let order = self.order();
        Tree::form(Role::Query, "{}{}", vec![query.tree, order])
    }

    /// Replaces the operands that expressions of the innermost query may use, after grouping or adding window
    /// functions.
    pub(super) fn replace_scope(&mut self, leaves: Vec<Expression>) {
        if let Some(scope) = self.scopes.last_mut() {
            *scope = leaves;
        }
    }

    fn with(&mut self, shape: &Shape, depth: usize) -> Query {
        let outer_cte_count = self.ctes.len();
        let is_recursive = self.random.chance(20);
        let mut definitions = Vec::new();
        for _ in 0..1 + self.random.below(2) {
            let name = self.fresh_name('w');
            let query = match is_recursive && self.random.chance(60) {
                true => self.recursion(&name),
                false => self.query(&Shape::named(), depth - 1),
            };
            let kind = self
                .random
                .one_of(["", "", "MATERIALIZED ", "NOT MATERIALIZED "]);
            let form = format!("{name} AS {kind}({{}})");
            definitions.push(Tree::form(Role::Plain, &form, vec![query.tree]));
            self.ctes.push(Relation {
                tree: Tree::text(name),
                fields: query.fields,
                rows: query.rows,
            });
        }
        let mut query = self.body(shape, depth - 1);
        self.ctes.truncate(outer_cte_count);
        let form = match is_recursive {
            true => "WITH RECURSIVE {} ",
            false => "WITH {} ",
        };
        let with = Tree::optional(form, vec![Tree::list(", ", 1, definitions)]);
        query.tree.parts.insert(0, Part::Tree(with));
        query
    }

    /// The body of the recursive CTE `name`: for each starting row, column `i` counts from 1 to at most 4.
    fn recursion(&mut self, name: &str) -> Query {
        let column = |name: String, ty| Expression {
            is_qualified_column: true,
            ..Expression::new(
                ty,
                Tree::form(Role::Value(ty), "{}", vec![Tree::text(name)]),
            )
        };
        let first = self.from(0);
        self.scopes.push(scope(&first.fields));
        let row_budget = std::mem::replace(&mut self.row_budget, 0);
        let start = self.value(Type::Text, 1).tree;
        self.scopes.pop();
        self.scopes.push(vec![
            column(format!("{name}.t"), Type::Text),
            column(format!("{name}.i"), Type::Int4),
        ]);
        let next = self.value(Type::Text, 2).tree;
        let filter = Tree::optional(" AND {}", vec![self.value(Type::Bool, 1).tree]);
        self.scopes.pop();
        self.row_budget = row_budget;
        let union = self.random.one_of(["UNION", "UNION ALL"]);
        let form = format!(
            "SELECT 1 AS i, {{}}::text AS t FROM {{}} {union} \
             SELECT {name}.i + 1, {{}}::text FROM {name} WHERE {name}.i < 4{{}}"
        );
        let field = |ty: Type| Field {
            name: ty.column().to_owned(),
            expression: column(ty.column().to_owned(), ty),
            is_hidden_from_using: false,
            is_nameable: true,
        };
        Query {
            tree: Tree::form(Role::Plain, &form, vec![start, first.tree, next, filter]),
            fields: vec![field(Type::Int4), field(Type::Text)],
            rows: first.rows.saturating_mul(4),
        }
    }

    fn set_operation(&mut self, shape: &Shape, depth: usize) -> Query {
        let types = match &shape.types {
            Some(types) => types.clone(),
            None => (0..1 + self.random.below(3))
                .map(|_| self.any_type(true))
                .collect(),
        };
        let arm = Shape {
            types: Some(types),
            is_canonical: true,
            is_named: shape.is_named,
            is_distinct_on: false,
        };
        let mut left = self.query(&arm, depth);
        let right = self.query(&arm, depth);
        for (field, other) in left.fields.iter_mut().zip(&right.fields) {
            field.expression.magnitude_bits = field
                .expression
                .magnitude_bits
                .max(other.expression.magnitude_bits);
        }
        let operation = self.random.one_of([
            "UNION",
            "UNION ALL",
            "UNION ALL",
            "INTERSECT",
            "EXCEPT",
            "EXCEPT ALL",
            "INTERSECT ALL",
        ]);
        Query {
            tree: Tree::form(
                Role::Query,
                &format!("({{}}) {operation} ({{}})"),
                vec![left.tree, right.tree],
            ),
            fields: left.fields,
            rows: left.rows.saturating_add(right.rows),
        }
    }

    /// ORDER BY all columns, with or without a limit.
    pub(super) fn limited(&mut self, query: Query) -> Query {
        let order = self.order();
        let count = 1 + self.random.below(4);
        let limit = match self.random.below(5) {
            0 => String::new(),
            1 => format!(" OFFSET {count}"),
            2 => format!(" LIMIT {count} OFFSET 1"),
            3 => format!(" FETCH FIRST {count} ROWS ONLY"),
            _ => format!(" LIMIT {count}"),
        };
        let clause = Tree::optional(
            "{}{}",
            vec![order, Tree::optional("{}", vec![Tree::text(limit)])],
        );
        Query {
            tree: Tree::form(Role::Query, "{}{}", vec![query.tree, clause]),
            ..query
        }
    }

    /// ORDER BY all output columns, the first four with a random direction and NULL order.
    pub(super) fn order(&mut self) -> Tree {
        let forms = [
            "{}",
            "{}",
            "{} DESC",
            "{} NULLS FIRST",
            "{} DESC NULLS LAST",
            "({})",
        ];
        Tree {
            role: Role::Order((0..4).map(|_| self.random.one_of(forms)).collect()),
            parts: Vec::new(),
        }
    }

    /// WHERE, or nothing.
    pub(super) fn filter(&mut self, depth: usize) -> Tree {
        match self.random.chance(60) {
            true => Tree::optional(" WHERE {}", vec![self.value(Type::Bool, depth).tree]),
            false => Tree::empty(),
        }
    }

    fn select(&mut self, shape: &Shape, depth: usize) -> Query {
        let from = self.from(depth);
        self.scopes.push(scope(&from.fields));
        let rows = from.rows;
        let (filter, group, items) = self.with_outer_rows(rows, |generator| {
            let filter = generator.filter(depth);
            let group = match generator.random.below(100) {
                0..22 => generator.group(&from, depth),
                22..36 => {
                    generator.windows(&from, depth);
                    Tree::empty()
                }
                _ => Tree::empty(),
            };
            let allows_star = shape.types.is_none() && !shape.is_named && !shape.is_canonical;
            let items = match allows_star && group.parts.is_empty() && generator.random.chance(10) {
                true => (outputs(vec![Tree::text("*")]), Vec::new()),
                false => generator.items(shape, depth),
            };
            (filter, group, items)
        });
        self.scopes.pop();
        let distinct = match shape.is_canonical && self.random.chance(20) {
            _ if shape.is_distinct_on => Tree::text("DISTINCT ON (1) "),
            true => Tree::optional("DISTINCT ", Vec::new()),
            false => Tree::empty(),
        };
        let (outputs, fields) = items;
        Query {
            tree: Tree::form(
                Role::Query,
                "SELECT {}{} FROM {}{}{}",
                vec![distinct, outputs, from.tree, filter, group],
            ),
            fields,
            rows,
        }
    }

    /// The select list.
    fn items(&mut self, shape: &Shape, depth: usize) -> (Tree, Vec<Field>) {
        let types = match &shape.types {
            Some(types) => types.clone(),
            None => (0..1 + self.random.below(4))
                .map(|_| self.type_in_scope(shape.is_canonical))
                .collect(),
        };
        let mut items = Vec::new();
        let mut fields: Vec<Field> = Vec::new();
        for ty in types {
            let mut value = self.value(ty, depth);
            if shape.is_named {
                value.tree = avoid_padding_bug(value.tree);
            }
            if shape.is_canonical {
                value = value.canonical();
            }
            let is_taken = fields.iter().any(|field| field.name == ty.column());
            let name = match is_taken {
                true => self.fresh_name('c'),
                false => ty.column().to_owned(),
            };
            let item = match shape.is_named || self.random.chance(40) {
                true => Tree::form(
                    Role::Plain,
                    &format!("{{}} AS {name}"),
                    vec![value.tree.clone()],
                ),
                false => value.tree.clone(),
            };
            items.push(item);
            fields.push(Field {
                name,
                expression: value,
                is_hidden_from_using: false,
                is_nameable: true,
            });
        }
        (outputs(items), fields)
    }
}

/// Avoids a bug of PostgreSQL 15. If a subquery on the nullable side of an outer join outputs `x op ANY
/// (array)` or ALL, PostgreSQL evaluates that above the join, so with an empty array a NULL-padded row gets
/// true or false instead of NULL. COALESCE forces the evaluation below the join.
fn avoid_padding_bug(column: Tree) -> Tree {
    let sql = column.sql();
    match sql.contains(" ANY (") || sql.contains("<> ALL (") {
        true => Tree::form(Role::Plain, "coalesce({}, NULL)", vec![column]),
        false => column,
    }
}

fn outputs(items: Vec<Tree>) -> Tree {
    Tree {
        role: Role::Outputs,
        parts: items.into_iter().map(Part::Tree).collect(),
    }
}
