//! tablefunc: pivot tables (`crosstab`), walks of a hierarchy (`connectby`), and `normal_rand`.
//!
//! The binder replaces the SQL among the arguments of the first two by its rows, as an array of records. Both
//! compare and return values as text, as in PostgreSQL.

use std::collections::{HashMap, HashSet};
use std::f64::consts::TAU;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::io;
use pontoon_types::registry::EvalContext;

type Rows = Vec<Vec<Datum>>;

/// The records of the array argument at `index`, with each value as text or NULL.
fn text_rows(cx: &dyn EvalContext, args: &[Datum], index: usize) -> Result<Rows, SqlError> {
    let Datum::Array(records) = args.datum(index) else {
        let message = "function returning record called in context that cannot accept type record";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    };
    memory_limit::collect_rows(records.items.iter().map(|record| {
        let Datum::Record(fields) = record else {
            return Vec::new();
        };
        let texts = fields.iter().map(|(ty, value)| match value {
            Datum::Null => Datum::Null,
            value => Datum::text(io::to_text(value, *ty, cx)),
        });
        texts.collect()
    }))
}

/// The runs of consecutive rows with the same first value.
fn groups(rows: &Rows) -> impl Iterator<Item = &[Vec<Datum>]> {
    rows.chunk_by(|a, b| a.datum(0).as_str() == b.datum(0).as_str())
}

/// The number of each category.
fn category_numbers(categories: &Rows) -> Result<HashMap<&str, usize>, SqlError> {
    let invalid = |what: &str| {
        let message = format!("provided \"categories\" SQL must {what}");
        SqlError::new(SqlState::SYNTAX_ERROR, message)
    };
    let mut numbers = HashMap::new();
    for (number, row) in categories.iter().enumerate() {
        let name = row.datum(0).as_str();
        let name = name.ok_or_else(|| invalid("not return NULL values"))?;
        if numbers.insert(name, number).is_some() {
            let message = "duplicate category name";
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
    }
    match numbers.is_empty() {
        true => Err(invalid("return 1 column of at least one row")),
        false => Ok(numbers),
    }
}

/// The arguments are the number of result columns, the source rows, and optionally the categories. A source row
/// has a row name, any further columns, a category and a value. Without categories, the values of a row name
/// fill the columns in their order.
fn crosstab(cx: &dyn EvalContext, args: &[Datum]) -> Result<Rows, SqlError> {
    let source = text_rows(cx, args, 1)?;
    let width = usize::try_from(args.int(0)?).unwrap_or_default();
    if args.len() == 2 {
        return memory_limit::collect_rows(groups(&source).map(|group| {
            let name = group.iter().take(1).map(|row| row.datum(0));
            let values = name.chain(group.iter().map(|row| row.datum(2)));
            let padded = values.cloned().chain(std::iter::repeat(Datum::Null));
            padded.take(width).collect()
        }));
    }
    let categories = text_rows(cx, args, 2)?;
    let numbers = category_numbers(&categories)?;
    let leading = source.first().map_or(0, |row| row.len().saturating_sub(2));
    if !source.is_empty() && leading + numbers.len() != width {
        let returned = leading + numbers.len();
        let detail = format!(
            "Query-specified return tuple has {width} columns but crosstab returns {returned}."
        );
        return Err(
            SqlError::new(SqlState::SYNTAX_ERROR, "invalid return type").with_detail(detail)
        );
    }
    memory_limit::collect_rows(groups(&source).map(|group| {
        let mut result: Vec<Datum> = group.iter().flatten().take(leading).cloned().collect();
        result.resize(width, Datum::Null);
        for row in group {
            let number = row
                .datum(leading)
                .as_str()
                .and_then(|name| numbers.get(name));
            if let Some(place) = number.and_then(|number| result.get_mut(leading + number)) {
                *place = row.datum(leading + 1).clone();
            }
        }
        result
    }))
}

/// The arguments are whether rows are numbered, the pairs of key and parent, the key to start with, the
/// greatest level or 0, and optionally a delimiter for the *branch*, the path from the start. Returns the rows
/// depth first.
fn connectby(cx: &dyn EvalContext, args: &[Datum]) -> Result<Rows, SqlError> {
    let pairs = text_rows(cx, args, 1)?;
    let (is_numbered, delimiter) = (args.bool(0)?, args.datum(4).as_str());
    let level_max = usize::try_from(args.int(3)?).unwrap_or_default();
    let mut children: HashMap<&str, Vec<&str>> = HashMap::new();
    for pair in &pairs {
        children
            .entry(pair.text(1)?)
            .or_default()
            .push(pair.text(0)?);
    }
    let number = |count: usize| Datum::Int4(i32::try_from(count).unwrap_or(i32::MAX));
    let (mut rows, mut steps) = (Rows::new(), InterruptCounter::default());
    // The keys from the start to the current row, also as a set; and the keys to visit, with their levels.
    let (mut path, mut ancestors) = (Vec::<&str>::new(), HashSet::new());
    let mut pending = vec![(args.text(2)?, 0)];
    while let Some((key, level)) = pending.pop() {
        steps.step()?;
        for left in path.drain(level..) {
            ancestors.remove(left);
        }
        if !ancestors.insert(key) {
            let message = "infinite recursion detected";
            return Err(SqlError::new(SqlState::INVALID_RECURSION, message));
        }
        let parent = path
            .last()
            .map_or(Datum::Null, |parent| Datum::text(*parent));
        path.push(key);
        let mut row = vec![Datum::text(key), parent, number(level)];
        row.extend(delimiter.map(|delimiter| Datum::text(path.join(delimiter))));
        row.extend(is_numbered.then(|| number(rows.len() + 1)));
        memory_limit::track_allocation(row.iter().map(Datum::memory).sum())?;
        memory_limit::push_row(&mut rows, row)?;
        if level_max == 0 || level < level_max {
            let below = children.get(key).into_iter().flatten().rev();
            pending.extend(below.map(|child| (*child, level + 1)));
        }
    }
    Ok(rows)
}

/// The arguments are a count, a mean and a standard deviation. Uses the Box-Muller transform.
fn normal_rand(cx: &dyn EvalContext, args: &[Datum]) -> Result<Rows, SqlError> {
    let count = usize::try_from(args.int(0)?);
    let count = count.map_err(|_| invalid_parameter("number of rows cannot be negative"))?;
    let (mean, deviation) = (args.float(1)?, args.float(2)?);
    // In (0, 1], so that its logarithm is finite.
    let session = cx.session()?;
    let uniform = || ((session.random_u64() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
    memory_limit::collect_rows((0..count).map(|_| {
        let normal = (-2.0 * uniform().ln()).sqrt() * (TAU * uniform()).cos();
        vec![Datum::Float8(mean + deviation * normal)]
    }))
}

pub(super) const SET_FUNCTIONS: &[SetReturning] = &[
    ("connectby", connectby, &[]),
    ("crosstab", crosstab, &[]),
    ("normal_rand", normal_rand, &[]),
];
