//! Generates GROUP BY with grouping sets, HAVING, aggregates and windows.
//!
//! An aggregate or a window is generated first and then offered to expressions like a column, so a grouped
//! query is valid by construction. To "shrink" is to minimize a failing statement; `frozen` text is exempt.

use super::generator::{Generator, Relation};
use super::tree::{Role, Tree};
use super::types::Expression;
use super::types::Type::{self, *};

/// An aggregate or window function: its SQL template, its result type, its argument types.
type Call = (&'static str, Type, &'static [Type]);

/// Aggregates whose answer does not depend on the order of their input. Their arguments are made canonical
/// (equal values such as 1.0 and 1.00 print alike), since min and max may return any of several equal values.
const AGGREGATES: &[Call] = &[
    ("count(*)", Int8, &[]),
    ("count({})", Int8, &[Text]),
    ("count({})", Int8, &[Int4]),
    ("count(DISTINCT {})", Int8, &[Int4]),
    ("count(DISTINCT {})", Int8, &[Text]),
    ("count(DISTINCT {})", Int8, &[Date]),
    ("sum({})", Int8, &[Int4]),
    ("sum({})", Int8, &[Int2]),
    ("sum({})", Numeric, &[Int8]),
    ("sum({})", Numeric, &[Numeric]),
    ("sum(DISTINCT {})", Numeric, &[Numeric]),
    ("sum({})", Interval, &[Interval]),
    ("avg({})", Numeric, &[Int4]),
    ("avg({})", Numeric, &[Numeric]),
    ("stddev({})", Numeric, &[Int4]),
    ("var_pop({})", Numeric, &[Int2]),
    ("bit_and({})", Int4, &[Int4]),
    ("bit_or({})", Int4, &[Int4]),
    ("bit_xor({})", Int8, &[Int8]),
    ("bool_and({})", Bool, &[Bool]),
    ("bool_or({})", Bool, &[Bool]),
    ("every({})", Bool, &[Bool]),
    ("max({})", Int2, &[Int2]),
    ("min({})", Int4, &[Int4]),
    ("max({})", Int4, &[Int4]),
    ("min({})", Int8, &[Int8]),
    ("min({})", Text, &[Text]),
    ("max({})", Text, &[Text]),
    ("max({})", Text, &[Varchar]),
    ("min({})", Char, &[Char]),
    ("max({})", Numeric, &[Numeric]),
    ("min({})", Float8, &[Float8]),
    ("max({})", Float4, &[Float4]),
    ("max({})", Date, &[Date]),
    ("min({})", Date, &[Date]),
    ("min({})", Time, &[Time]),
    ("max({})", Timetz, &[Timetz]),
    ("max({})", Timestamp, &[Timestamp]),
    ("min({})", Timestamptz, &[Timestamptz]),
    ("max({})", Interval, &[Interval]),
    ("max({})", Int4s, &[Int4s]),
];

/// Aggregates over an ordered input; the order is by the argument itself.
const ORDERED: &[Call] = &[
    ("string_agg({}, ',' ORDER BY {})", Text, &[Text]),
    ("string_agg(DISTINCT {}, '' ORDER BY {})", Text, &[Text]),
    ("string_agg({}, ' ' ORDER BY {} DESC)", Text, &[Text]),
    ("array_agg({} ORDER BY {})", Int4s, &[Int4]),
    (
        "array_agg(DISTINCT {}::text ORDER BY {}::text DESC NULLS LAST)",
        Texts,
        &[Text],
    ),
    ("array_agg({} ORDER BY {} NULLS FIRST)", Dates, &[Date]),
    ("jsonb_agg({}::text ORDER BY {})", Jsonb, &[Text]),
    ("jsonb_agg({} ORDER BY {})", Jsonb, &[Timestamptz]),
    ("json_agg({} ORDER BY {} DESC)", Json, &[Int4]),
    ("json_agg({} ORDER BY {})", Json, &[Timestamptz]),
    ("json_agg({} ORDER BY {})", Json, &[Texts]),
    (
        "percentile_disc(0.5) WITHIN GROUP (ORDER BY {}){}",
        Int4,
        &[Int4],
    ),
    ("mode() WITHIN GROUP (ORDER BY {}::text){}", Text, &[Text]),
];

/// Window functions that give peers the same value, each with its result type.
const RANKS: &[(&str, Type)] = &[
    ("rank()", Int8),
    ("dense_rank()", Int8),
    ("count(*)", Int8),
    ("percent_rank()", Float8),
    ("cume_dist()", Float8),
];

/// Window functions whose result depends on the order among peers. They are used only with an ORDER BY that
/// ends in a unique column.
const POSITION_FUNCTIONS: &[Call] = &[
    ("row_number()", Int8, &[]),
    ("ntile(3)", Int4, &[]),
    ("lag({})", Int4, &[Int4]),
    ("lag({}::text, 2)", Text, &[Text]),
    ("lead({}, 1, 0)", Int4, &[Int4]),
    ("lead({})", Date, &[Date]),
    ("first_value({}::text)", Text, &[Text]),
    ("last_value({})", Int4, &[Int4]),
    ("nth_value({}, 2)", Numeric, &[Numeric]),
    ("array_agg({})", Int4s, &[Int4]),
    ("string_agg({}, '')", Text, &[Text]),
    ("sum({})", Int8, &[Int4]),
];

/// An upper bound on the bits of a sum of integers, and of a count.
const SUM_BITS: u32 = 48;

impl Generator<'_> {
    /// An aggregate with the result type `ty`, or `count(*)` if there is none.
    pub(super) fn aggregate_of(&mut self, ty: Type, depth: usize) -> Expression {
        let fitting: Vec<&Call> = AGGREGATES
            .iter()
            .chain(ORDERED)
            .filter(|(_, result, _)| *result == ty)
            .collect();
        match self.random.pick(&fitting) {
            Some(&&call) => self.aggregate(call, depth),
            None => self.aggregate(AGGREGATES[0], depth),
        }
    }

    fn any_aggregate(&mut self, depth: usize) -> Expression {
        let from = if self.random.chance(75) {
            AGGREGATES
        } else {
            ORDERED
        };
        let call = self.random.pick(from).copied().unwrap_or(AGGREGATES[0]);
        self.aggregate(call, depth)
    }

    fn aggregate(&mut self, (form, ty, arguments): Call, depth: usize) -> Expression {
        // An aggregate whose arguments name outer columns alone belongs to the outer query.
        let saved_first_visible = std::mem::replace(
            &mut self.first_visible_scope,
            self.scopes.len().saturating_sub(1),
        );
        let mut parts = Vec::new();
        for &argument in arguments {
            let value = self.value(argument, depth.min(1));
            let value = if value.is_canonical {
                value
            } else {
                value.canonical()
            };
            parts.push(value.tree);
        }
        if form.matches("{}").count() > parts.len() {
            // The order is by the argument: both must stay the same text.
            let argument = parts.pop().unwrap_or_else(Tree::empty).frozen();
            let order = match form.contains("WITHIN GROUP") {
                true => Tree::empty(),
                false => argument.clone(),
            };
            parts.extend([argument, order]);
        }
        let filter = match self.random.chance(15) {
            true => Tree::optional(
                " FILTER (WHERE {})",
                vec![self.value(Bool, depth.min(1)).tree],
            ),
            false => Tree::empty(),
        };
        self.first_visible_scope = saved_first_visible;
        parts.push(filter);
        Expression::form(ty, &format!("{form}{{}}"), parts)
            .with_magnitude_bits(aggregate_bits(form, ty))
    }

    /// Generates GROUP BY and HAVING, and replaces the innermost scope by the grouping keys and some
    /// aggregates.
    pub(super) fn group(&mut self, from: &Relation, depth: usize) -> Tree {
        let leaves = self.scopes.last().cloned().unwrap_or_default();
        let mut keys: Vec<Expression> = Vec::new();
        for _ in 0..self.random.below(4) {
            let key = match self.random.pick(&leaves) {
                Some(leaf)
                    if leaf.is_canonical && leaf.ty.is_comparable() && self.random.chance(80) =>
                {
                    leaf.clone()
                }
                _ => self.group_expression(),
            };
            keys.push(key);
        }
        let mut group_scope: Vec<Expression> = (0..2 + self.random.below(3))
            .map(|_| self.any_aggregate(depth))
            .collect();
        group_scope.extend(keys.iter().cloned());
        let names: Vec<Tree> = keys.iter().map(|key| key.tree.clone()).collect();
        let by = match names.len() {
            0 => Tree::empty(),
            // Grouping sets only over a single table and without boolean keys: under them, PostgreSQL 15
            // conflates subquery outputs that copy the same column, and rewrites `NOT key` into an expression
            // that no longer matches the key.
            _ if is_table(from) && keys.iter().all(|key| key.ty != Bool) => self.grouping(names),
            _ => Tree::form(
                Role::Plain,
                " GROUP BY {}",
                vec![Tree::list(", ", 1, names)],
            ),
        };
        self.replace_scope(group_scope);
        let having = match self.random.chance(25) {
            true => Tree::optional(" HAVING {}", vec![self.value(Bool, depth.min(1)).tree]),
            false => Tree::empty(),
        };
        // Without GROUP BY, `HAVING true` keeps the query grouped even if shrinking removes all aggregates.
        let form = if keys.is_empty() {
            "{} HAVING true"
        } else {
            "{}{}"
        };
        let parts = if keys.is_empty() {
            vec![by]
        } else {
            vec![by, having]
        };
        Tree::form(Role::Plain, form, parts)
    }

    /// An expression to group by, as text that does not shrink: the select list repeats it. It names a
    /// column, since an integer constant would mean a position in the select list.
    fn group_expression(&mut self) -> Expression {
        let leaves = self.scopes.last().cloned().unwrap_or_default();
        let Some(leaf) = self.random.pick(&leaves) else {
            return Expression::new(Int4, Tree::text("(1 + 1)"));
        };
        let column = leaf.tree.sql();
        let (text, ty) = match self.random.below(3) {
            0 if leaf.ty.is_comparable() => (
                format!("coalesce({column}, {})", leaf.ty.constant()),
                leaf.ty,
            ),
            1 if !leaf.ty.has_multiple_forms() => (format!("({column}::text || 'x')"), Text),
            _ => (format!("({column} IS NULL)"), Bool),
        };
        let key = Expression::new(ty, Tree::text(text)).canonical();
        Expression {
            tree: Tree::form(Role::Value(ty), "{}", vec![key.tree.frozen()]),
            ..key
        }
    }

    /// A GROUP BY clause over the keys `names`, sometimes with ROLLUP, CUBE or GROUPING SETS.
    fn grouping(&mut self, names: Vec<Tree>) -> Tree {
        let form = match self.random.below(12) {
            0 => " GROUP BY ROLLUP ({})",
            1 => " GROUP BY CUBE ({})",
            2 => " GROUP BY GROUPING SETS ({}, ())",
            3 => " GROUP BY DISTINCT ROLLUP ({})",
            _ => " GROUP BY {}",
        };
        Tree::form(Role::Plain, form, vec![Tree::list(", ", 1, names)])
    }

    /// Adds window functions to the scope of expressions.
    pub(super) fn windows(&mut self, from: &Relation, depth: usize) {
        let mut leaves = self.scopes.last().cloned().unwrap_or_default();
        let key = unique_key(from);
        for _ in 0..1 + self.random.below(3) {
            let window = match &key {
                Some(key) if self.random.chance(60) => self.positional_window(key, depth),
                _ => self.peer_window(depth),
            };
            // Added twice, so that expressions pick it more often.
            leaves.extend([window.clone(), window]);
        }
        self.replace_scope(leaves);
    }

    /// A function of row positions, ordered by a unique column.
    fn positional_window(&mut self, key: &Tree, depth: usize) -> Expression {
        let (form, ty, arguments) = self
            .random
            .pick(POSITION_FUNCTIONS)
            .copied()
            .unwrap_or(POSITION_FUNCTIONS[0]);
        let arguments: Vec<Tree> = arguments
            .iter()
            .map(|&ty| self.value(ty, depth.min(1)).tree)
            .collect();
        let partition = self.partition();
        let first = match self.random.chance(50) {
            true => format!("{}, ", self.window_key().sql()),
            false => String::new(),
        };
        let frame = match form.ends_with(')') && self.random.chance(50) {
            true => self.random.one_of([
                " ROWS BETWEEN 1 PRECEDING AND CURRENT ROW",
                " ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
                " ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING EXCLUDE CURRENT ROW",
                " GROUPS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
                " ROWS 3 PRECEDING",
            ]),
            false => "",
        };
        let call = Tree::form(Role::Plain, form, arguments);
        let order = Tree::text(format!("ORDER BY {first}{}", key.sql()));
        let frame = Tree::optional("{}", vec![Tree::text(frame)]);
        Expression::form(ty, "{} OVER ({}{}{})", vec![call, partition, order, frame])
            .with_magnitude_bits(aggregate_bits(form, ty))
    }

    /// A window function that gives peers the same value: a rank, or an aggregate over whole peer groups.
    fn peer_window(&mut self, depth: usize) -> Expression {
        let partition = self.partition();
        if self.random.chance(40) {
            let (call, ty) = self.random.pick(RANKS).copied().unwrap_or(RANKS[0]);
            let order = format!("ORDER BY {}", self.window_key().sql());
            return Expression::form(
                ty,
                &format!("{call} OVER ({{}}{{}})"),
                vec![partition, Tree::text(order)],
            )
            .with_magnitude_bits(aggregate_bits(call, ty));
        }
        let (form, ty, arguments) = self
            .random
            .pick(AGGREGATES)
            .copied()
            .unwrap_or(AGGREGATES[0]);
        if form.contains("DISTINCT") {
            return self.peer_window(depth);
        }
        let arguments = arguments
            .iter()
            .map(|&ty| self.value(ty, depth.min(1)).canonical().tree)
            .collect();
        let call = Tree::form(Role::Plain, form, arguments);
        let order = self.range();
        Expression::form(ty, "{} OVER ({}{})", vec![call, partition, order])
            .with_magnitude_bits(aggregate_bits(form, ty))
    }

    fn partition(&mut self) -> Tree {
        match self.random.chance(45) {
            true => Tree::optional("PARTITION BY {} ", vec![self.window_key()]),
            false => Tree::empty(),
        }
    }

    /// A window's ORDER BY with a RANGE or GROUPS frame, which never separates peers.
    fn range(&mut self) -> Tree {
        let ty = self.random.one_of([
            Int4,
            Int8,
            Numeric,
            Float8,
            Date,
            Timestamp,
            Timestamptz,
            Interval,
            Time,
        ]);
        let key = self.leaf(ty).tree.sql();
        let offset = match ty {
            Date | Timestamp | Timestamptz | Interval | Time => "'1 day 02:00'",
            _ => "2",
        };
        let direction = self.random.one_of(["", "", " DESC", " NULLS FIRST"]);
        let frame = match self.random.below(6) {
            0 => format!(" RANGE BETWEEN {offset} PRECEDING AND CURRENT ROW"),
            1 => format!(" RANGE BETWEEN {offset} PRECEDING AND {offset} FOLLOWING"),
            2 => format!(" RANGE BETWEEN CURRENT ROW AND {offset} FOLLOWING EXCLUDE GROUP"),
            3 => " GROUPS 1 PRECEDING".to_owned(),
            4 => " RANGE BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING".to_owned(),
            _ => String::new(),
        };
        let frame = Tree::optional("{}", vec![Tree::text(frame)]);
        Tree::optional(&format!("ORDER BY {key}{direction}{{}}"), vec![frame])
    }

    /// A leaf (a column in scope, or a constant) to order or partition by; it does not shrink.
    fn window_key(&mut self) -> Tree {
        let ty = self.type_in_scope(true);
        self.leaf(ty).tree.frozen()
    }
}

/// An upper bound on the bits of the magnitude of an aggregate's integer result.
fn aggregate_bits(form: &str, ty: Type) -> u32 {
    let spans_whole_type = form.starts_with("min") || form.starts_with("bit_");
    match ty {
        Int8 if !spans_whole_type => SUM_BITS,
        _ => ty.magnitude_bits() + 1,
    }
}

/// Whether FROM is a single table, CTE, function or VALUES list, and not a join or a generated subquery.
fn is_table(from: &Relation) -> bool {
    let is_name = |child: &Tree| child.parts.len() == 1 && child.children().next().is_none();
    from.tree.children().all(is_name)
}

/// The column `k`, which is unique in every generated table, if FROM is a single table.
fn unique_key(from: &Relation) -> Option<Tree> {
    let keys: Vec<_> = from
        .fields
        .iter()
        .filter(|field| field.name == "k")
        .collect();
    match keys.as_slice() {
        [key] if is_table(from) => Some(key.expression.tree.frozen()),
        _ => None,
    }
}
