//! Generates FROM clauses: joins of tables, subqueries, functions and CTEs (the "members").
//!
//! `depth` is the nesting that is still allowed. The row budget limits the rows of a member, so that joins
//! stay fast. The key of a table is its column `k`, which every generated table has.

use super::generator::{Field, Generator, Relation};
use super::query::Shape;
use super::table::Table;
use super::tree::{Role, Tree};
use super::types::{Expression, Type};

/// A left side with more rows than this is joined by its key in half of the cases, a smaller one rarely.
const SMALL_ROWS: u64 = 100;

impl Generator<'_> {
    /// The FROM list of a query: one member, or several joined or side by side.
    pub(super) fn from(&mut self, depth: usize) -> Relation {
        let mut whole = self.joined(depth);
        if self.random.chance(15) {
            let (right, is_lateral) = self.right_side(&whole, depth);
            let form = match is_lateral {
                true => "{}, LATERAL {}",
                false => "{}, {}",
            };
            whole = combine_sides(form, whole, right, Vec::new());
        }
        whole
    }

    fn joined(&mut self, depth: usize) -> Relation {
        let mut whole = self.member(depth);
        let joins = match depth {
            0 => self.random.below(2),
            _ => self.random.one_of([0, 0, 0, 1, 1, 1, 2, 2, 3]),
        };
        for _ in 0..joins {
            whole = self.join(whole, depth);
        }
        whole
    }

    /// A single member whose product with `left` stays within the row budget, and whether it is LATERAL.
    fn right_side(&mut self, left: &Relation, depth: usize) -> (Relation, bool) {
        let is_lateral = depth > 0 && self.random.chance(35);
        let depth = depth.saturating_sub(1);
        let right = self.with_outer_rows(left.rows, |generator| {
            if !is_lateral {
                return generator.member(depth);
            }
            generator.scopes.push(scope(&left.fields));
            let derived = generator.derived(depth);
            generator.scopes.pop();
            derived
        });
        (right, is_lateral)
    }

    fn join(&mut self, left: Relation, depth: usize) -> Relation {
        if self.random.chance(12) && depth > 0 {
            // A join in parentheses on the right side.
            let right = self.with_outer_rows(left.rows, |generator| generator.joined(depth - 1));
            let is_join = right.tree.children().count() > 1;
            let form = if is_join { "({})" } else { "{}" };
            let right = Relation {
                tree: Tree::form(Role::Relation, form, vec![right.tree]),
                ..right
            };
            return self.join_on(left, right, false);
        }
        let by_key_percent = if left.rows > SMALL_ROWS { 50 } else { 5 };
        if self.random.chance(by_key_percent)
            && let Some(key) = key_of(&left)
        {
            return self.join_by_key(left, key);
        }
        let kind = self.random.below(10);
        let (right, is_lateral) = self.right_side(&left, depth);
        if is_lateral {
            return self.join_on(left, right, true);
        }
        match kind {
            0 => combine_sides("{} CROSS JOIN {}", left, right, Vec::new()),
            1..4 => self.join_using(left, right),
            _ => self.join_on(left, right, false),
        }
    }

    /// Joins a table of any size by its key, which yields at most the sum of both sides' rows.
    fn join_by_key(&mut self, left: Relation, key: Tree) -> Relation {
        let tables = self.tables;
        let Some(table) = self.random.pick(tables) else {
            return left;
        };
        let right = self.aliased_table(table);
        let rows = left.rows.saturating_add(right.rows);
        let right_key = key_of(&right).unwrap_or_else(|| key.clone());
        let kind = self
            .random
            .one_of(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        // The condition is fixed text, so that minimizing a failing statement cannot turn the join into a
        // cross product.
        let form = format!("{{}} {kind} {{}} ON {} = {}", key.sql(), right_key.sql());
        Relation {
            rows,
            ..combine_sides(&form, left, right, Vec::new())
        }
    }

    fn join_on(&mut self, left: Relation, right: Relation, is_lateral: bool) -> Relation {
        let kind = match is_lateral {
            true => self.random.one_of(["JOIN LATERAL", "LEFT JOIN LATERAL"]),
            false => self.random.one_of([
                "JOIN",
                "JOIN",
                "LEFT JOIN",
                "LEFT JOIN",
                "RIGHT JOIN",
                "FULL JOIN",
            ]),
        };
        let equality = self.equality(&left, &right);
        let condition = match equality {
            // FULL JOIN takes nothing but equalities.
            Some(equality) if kind == "FULL JOIN" || self.random.chance(60) => equality,
            None if kind == "FULL JOIN" => {
                return combine_sides("{} CROSS JOIN {}", left, right, Vec::new());
            }
            equality => {
                let scope = [qualified(&left.fields), qualified(&right.fields)].concat();
                let rows = left.rows.saturating_mul(right.rows);
                self.scopes.push(scope);
                let further = self
                    .with_outer_rows(rows, |generator| generator.predicate(1))
                    .tree;
                self.scopes.pop();
                match equality {
                    Some(equality) => Tree::form(
                        Role::Value(Type::Bool),
                        "({} AND {})",
                        vec![equality, further],
                    ),
                    None => further,
                }
            }
        };
        combine_sides(
            &format!("{{}} {kind} {{}} ON {{}}"),
            left,
            right,
            vec![condition],
        )
    }

    /// `left.x = right.x` for a column of the same type on both sides.
    fn equality(&mut self, left: &Relation, right: &Relation) -> Option<Tree> {
        let mut pairs = Vec::new();
        for a in qualified(&left.fields) {
            for b in qualified(&right.fields) {
                if a.ty == b.ty && a.ty.is_comparable() {
                    pairs.push((a.tree.clone(), b.tree));
                }
            }
        }
        let (a, b) = self.random.pick(&pairs)?.clone();
        Some(Tree::form(Role::Value(Type::Bool), "({} = {})", vec![a, b]))
    }

    /// USING or NATURAL, where the sides have columns of the same name; else as by ON.
    fn join_using(&mut self, left: Relation, right: Relation) -> Relation {
        let common: Vec<String> = shared_names(&left, &right);
        let is_natural = self.random.chance(35) && allows_natural_join(&left, &right, &common);
        let mut names: Vec<String> = common
            .into_iter()
            .filter(|name| is_unique_name(&left, name) && is_unique_name(&right, name))
            .collect();
        if names.is_empty() {
            return self.join_on(left, right, false);
        }
        if !is_natural {
            names.truncate(1 + self.random.below(2));
        }
        let kind = self
            .random
            .one_of(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        let form = match is_natural {
            true => format!("{{}} NATURAL {kind} {{}}"),
            false => format!("{{}} {kind} {{}} USING ({})", names.join(", ")),
        };
        let mut whole = combine_sides(&form, left, right, Vec::new());
        let mut merged = Vec::new();
        for name in names {
            let mut sides = whole
                .fields
                .iter_mut()
                .filter(|field| field.name == name && !field.is_hidden_from_using);
            let first = sides.next().map(|field| {
                field.is_hidden_from_using = true;
                field.expression.clone()
            });
            for other in sides {
                other.is_hidden_from_using = true;
            }
            merged.extend(first.map(|expression| merged_field(name, expression)));
        }
        merged.append(&mut whole.fields);
        Relation {
            fields: merged,
            ..whole
        }
    }

    /// A table, a CTE, a subquery, VALUES or a function.
    fn member(&mut self, depth: usize) -> Relation {
        let row_budget = self.row_budget;
        if self.random.chance(25) {
            let within_budget: Vec<&Relation> = self
                .ctes
                .iter()
                .filter(|cte| cte.rows <= row_budget)
                .collect();
            if let Some(&cte) = self.random.pick(&within_budget) {
                let cte = cte.clone();
                return self.under_alias(cte);
            }
        }
        if depth > 0 && self.random.chance(22) {
            return self.derived(depth - 1);
        }
        let tables: Vec<&Table> = self
            .tables
            .iter()
            .filter(|table| table.rows.len() as u64 <= row_budget)
            .collect();
        match self.random.pick(&tables) {
            Some(&table) if self.random.chance(93) => {
                let fields = table.columns.iter().map(|column| Field {
                    name: column.name.to_owned(),
                    expression: column.expression(column.name.to_owned()),
                    is_hidden_from_using: false,
                    is_nameable: true,
                });
                let relation = Relation {
                    tree: Tree::text(table.name),
                    fields: fields.collect(),
                    rows: table.rows.len() as u64,
                };
                self.under_alias(relation)
            }
            _ => self.series(),
        }
    }

    /// Gives the relation a fresh alias such as `q1`, qualifies its fields with it, and adds [`whole_row`].
    pub(super) fn under_alias(&mut self, relation: Relation) -> Relation {
        let alias = self.fresh_name('q');
        let fields = relation.fields.into_iter().map(|field| Field {
            expression: Expression {
                tree: Tree::form(
                    Role::Value(field.expression.ty),
                    "{}",
                    vec![Tree::text(format!("{alias}.{}", field.name))],
                ),
                is_qualified_column: true,
                ..field.expression
            },
            ..field
        });
        let mut fields: Vec<Field> = fields.collect();
        fields.push(whole_row(&alias));
        Relation {
            fields,
            tree: Tree::form(
                Role::Relation,
                &format!("{{}} AS {alias}"),
                vec![relation.tree],
            ),
            rows: relation.rows,
        }
    }

    /// A subquery under an alias.
    fn derived(&mut self, depth: usize) -> Relation {
        let query = self.query(&Shape::named(), depth);
        let relation = Relation {
            tree: Tree::form(Role::Plain, "({})", vec![query.tree]),
            fields: query.fields,
            rows: query.rows,
        };
        self.under_alias(relation)
    }

    /// A constant member of one column and at most four rows: `generate_series`, `unnest` or VALUES.
    fn series(&mut self) -> Relation {
        let alias = self.fresh_name('q');
        let (call, ty) = self.random.one_of([
            ("generate_series(1, 4)", Type::Int4),
            ("generate_series(3, -1, -2)", Type::Int4),
            ("unnest('{1,2,2,NULL}'::int4[])", Type::Int4),
            ("unnest('{a,b,NULL}'::text[])", Type::Text),
            (
                "generate_series('2020-01-01'::timestamp, '2020-03-01', '1 mon')",
                Type::Timestamp,
            ),
            ("(VALUES ('a'), ('b'), (NULL))", Type::Text),
            ("(VALUES (1), (2), (NULL))", Type::Int4),
        ]);
        let name = ty.column();
        let tree = Tree::form(
            Role::Value(ty),
            "{}",
            vec![Tree::text(format!("{alias}.{name}"))],
        );
        let expression = Expression {
            is_qualified_column: true,
            ..Expression::new(ty, tree).with_magnitude_bits(8)
        };
        Relation {
            tree: Tree::form(
                Role::Relation,
                &format!("{call} AS {alias}({name})"),
                Vec::new(),
            ),
            fields: vec![Field {
                name: name.to_owned(),
                expression,
                is_hidden_from_using: false,
                is_nameable: true,
            }],
            rows: 4,
        }
    }
}

/// The row as JSON: not an output column, but expressions can name it.
fn whole_row(alias: &str) -> Field {
    let text = Tree::text(format!("row_to_json({alias})"));
    Field {
        name: String::new(),
        expression: Expression {
            is_qualified_column: true,
            ..Expression::form(Type::Json, "{}", vec![text])
        },
        is_hidden_from_using: true,
        is_nameable: true,
    }
}

/// The first qualified column named `k`, as the keys of tables are. A join may repeat its values.
fn key_of(relation: &Relation) -> Option<Tree> {
    let key = relation
        .fields
        .iter()
        .find(|field| field.name == "k" && field.expression.is_qualified_column);
    key.map(|field| field.expression.tree.clone())
}

/// The columns that expressions may use.
pub(super) fn scope(fields: &[Field]) -> Vec<Expression> {
    let nameable = fields.iter().filter(|field| field.is_nameable);
    nameable.map(|field| field.expression.clone()).collect()
}

/// The columns that a join condition may use: the qualified ones. A column that USING has merged has no
/// qualifier, so it would be ambiguous if the other side had a column of its name.
fn qualified(fields: &[Field]) -> Vec<Expression> {
    let mut columns = scope(fields);
    columns.retain(|column| column.is_qualified_column);
    columns
}

/// Joins two relations by the SQL template `form`, with a `{}` for each of them and for each of `rest`.
fn combine_sides(form: &str, left: Relation, right: Relation, rest: Vec<Tree>) -> Relation {
    let names = |relation: &Relation| -> Vec<String> {
        let shown = relation
            .fields
            .iter()
            .filter(|field| !field.is_hidden_from_using);
        shown.map(|field| field.name.clone()).collect()
    };
    let (left_names, right_names) = (names(&left), names(&right));
    // A merged column has no qualifier: beside another of its name it cannot be named.
    let is_ambiguous = |field: &Field, others: &[String]| {
        !field.expression.is_qualified_column && others.contains(&field.name)
    };
    let mut fields = left.fields;
    for field in &mut fields {
        field.is_nameable &= !is_ambiguous(field, &right_names);
    }
    fields.extend(right.fields.into_iter().map(|field| Field {
        is_nameable: field.is_nameable && !is_ambiguous(&field, &left_names),
        ..field
    }));
    let mut parts = vec![left.tree, right.tree];
    parts.extend(rest);
    Relation {
        tree: Tree::form(Role::Relation, form, parts),
        fields,
        rows: left.rows.max(1).saturating_mul(right.rows.max(1)),
    }
}

/// The unqualified column into which USING or NATURAL merges the columns `name` of both sides.
fn merged_field(name: String, source: Expression) -> Field {
    let tree = Tree::form(Role::Value(source.ty), "{}", vec![Tree::text(name.clone())]);
    Field {
        name,
        expression: Expression {
            tree,
            // Inside of a subquery the bare name could be another column's.
            is_qualified_column: false,
            is_canonical: !source.ty.has_multiple_forms(),
            ..source
        },
        is_hidden_from_using: false,
        is_nameable: true,
    }
}

fn shared_names(left: &Relation, right: &Relation) -> Vec<String> {
    let shown = left
        .fields
        .iter()
        .filter(|field| !field.is_hidden_from_using && field.expression.ty.is_comparable());
    let mut names: Vec<String> = shown
        .filter(|field| {
            right
                .fields
                .iter()
                .any(|other| other.name == field.name && !other.is_hidden_from_using)
        })
        .map(|field| field.name.clone())
        .collect();
    names.sort();
    names.dedup();
    names
}

fn is_unique_name(relation: &Relation, name: &str) -> bool {
    relation
        .fields
        .iter()
        .filter(|field| field.name == name && !field.is_hidden_from_using)
        .count()
        == 1
}

/// Whether a NATURAL join is valid and joins on exactly `common`: each name occurs once per side, and the
/// sides cannot share a `json` column, which has no equality.
fn allows_natural_join(left: &Relation, right: &Relation, common: &[String]) -> bool {
    let has_json = |relation: &Relation| {
        relation
            .fields
            .iter()
            .any(|field| !field.is_hidden_from_using && !field.expression.ty.is_comparable())
    };
    !(has_json(left) && has_json(right))
        && common
            .iter()
            .all(|name| is_unique_name(left, name) && is_unique_name(right, name))
}
