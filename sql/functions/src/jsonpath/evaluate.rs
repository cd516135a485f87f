//! Evaluates a path depth first: each item that a step yields passes the remaining steps before the next
//! item is made. So a test for existence ends at the first result, and the results before an error are kept.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_base::stack::{too_deep, with_stack};
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::tree::{Arithmetic, LAST_LEVEL, PathExpr, PathStep, Source};
use pontoon_types::numeric::Numeric;
use pontoon_types::registry::EvalContext;

/// The maximum recursion depth. Each step, operator and level of the document in progress counts as one.
const DEPTH_MAX: usize = 10_000;

/// Why an evaluation ends early.
pub(crate) enum Halt {
    /// There is a result, and [`Sink::Probe`] needs no more.
    Found,
    /// The document does not fit the path. A predicate is then unknown; the SQL argument `silent` hides
    /// the error.
    Mismatch(SqlError),
    /// An error that nothing hides.
    Error(SqlError),
}

impl From<SqlError> for Halt {
    fn from(error: SqlError) -> Self {
        Self::Error(error)
    }
}

pub(crate) type Evaluated<T = ()> = Result<T, Halt>;

pub(super) fn mismatch<T>(state: SqlState, message: impl Into<String>) -> Evaluated<T> {
    Err(Halt::Mismatch(SqlError::new(state, message.into())))
}

/// The receiver of results.
pub(crate) enum Sink<'a> {
    All(&'a mut Vec<Item>),
    /// Ends the evaluation at the first result, with `Halt::Found`.
    Probe,
}

/// What an expression takes from the steps around it.
#[derive(Clone, Copy)]
pub(crate) struct PathScope<'a> {
    /// `@`
    pub(super) current: &'a Item,
    /// The length of the array that `last` refers to.
    pub(super) array_length: usize,
    /// Whether an accessor that does not fit its item yields nothing instead of failing.
    pub(super) is_lenient: bool,
}

impl PathScope<'_> {
    fn wrong_accessor(self, state: SqlState, accessor: &str, kind: &str) -> Evaluated {
        if self.is_lenient {
            return Ok(());
        }
        mismatch(
            state,
            format!("jsonpath {accessor} accessor can only be applied to an {kind}"),
        )
    }

    /// Reports an item that does not fit a step: a mismatch, or no result if the scope `is_lenient`.
    pub(super) fn misfit(self, state: SqlState, message: impl Into<String>) -> Evaluated {
        match self.is_lenient {
            true => Ok(()),
            false => mismatch(state, message),
        }
    }
}

/// The state of one evaluation.
pub(crate) struct PathEvaluator<'a> {
    pub(super) cx: &'a dyn EvalContext,
    pub(super) root: &'a Item,
    /// An object with the values of the variables. Without one, all are null.
    pub(super) variables: Option<&'a Item>,
    pub(super) is_lax: bool,
    /// Whether comparisons may depend on the session's time zone.
    pub(super) uses_zone: bool,
    /// The number of documents so far: the root, the variables, and each result of `.keyvalue()`. A document's
    /// number sets the base of the object ids that `.keyvalue()` reports.
    pub(super) documents: i64,
    pub(super) depth: usize,
    /// Counts units of work between checks for cancellation; unrelated to the steps of a path.
    pub(super) steps: InterruptCounter,
}

impl PathEvaluator<'_> {
    /// Runs a level of the recursion.
    pub(super) fn deeper<T>(
        &mut self,
        run: impl FnOnce(&mut Self) -> Evaluated<T>,
    ) -> Evaluated<T> {
        self.steps.step()?;
        if self.depth >= DEPTH_MAX {
            return Err(too_deep().into());
        }
        self.depth += 1;
        let result = with_stack(|| run(self));
        self.depth -= 1;
        result
    }

    pub(crate) fn evaluate(
        &mut self,
        expr: &PathExpr,
        scope: PathScope<'_>,
        sink: &mut Sink<'_>,
    ) -> Evaluated {
        let item = match &expr.source {
            Source::Literal(item) => item.clone(),
            Source::Root => self.root.clone(),
            Source::Current => scope.current.clone(),
            Source::Last => Item::Number(Numeric::from_i64(scope.array_length as i64 - 1)),
            Source::Variable(name) => {
                let value = self.variables.and_then(|variables| variables.member(name));
                value.cloned().ok_or_else(|| {
                    let message = format!("could not find jsonpath variable \"{name}\"");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                })?
            }
            Source::Sign(sign, operand) => {
                return self.sign(*sign, operand, &expr.steps, scope, sink);
            }
            Source::Arithmetic(operator, both) => self.arithmetic(*operator, both, scope)?,
            Source::Predicate(_) => self.test(expr, scope)?.map_or(Item::Null, Item::Bool),
        };
        self.follow(&item, &expr.steps, scope, sink)
    }

    /// All results of an expression.
    pub(super) fn items(&mut self, expr: &PathExpr, scope: PathScope<'_>) -> Evaluated<Vec<Item>> {
        let mut items = Vec::new();
        self.deeper(|this| this.evaluate(expr, scope, &mut Sink::All(&mut items)))?;
        Ok(items)
    }

    /// The results of an operand. In lax mode, the elements of an array take its place.
    pub(super) fn operands(
        &mut self,
        expr: &PathExpr,
        scope: PathScope<'_>,
    ) -> Evaluated<Vec<Item>> {
        let items = self.items(expr, scope)?;
        if !self.is_lax || !items.iter().any(Item::is_array) {
            return Ok(items);
        }
        let mut elements = Vec::new();
        for element in items.iter().flat_map(Item::elements) {
            self.steps.step()?;
            memory_limit::push(&mut elements, element.clone(), 0)?;
        }
        Ok(elements)
    }

    /// Whether an expression has a result. Strict mode computes them all, because any can fail.
    pub(crate) fn exists(&mut self, expr: &PathExpr, scope: PathScope<'_>) -> Evaluated<bool> {
        if !self.is_lax {
            return Ok(!self.items(expr, scope)?.is_empty());
        }
        match self.deeper(|this| this.evaluate(expr, scope, &mut Sink::Probe)) {
            Err(Halt::Found) => Ok(true),
            other => other.map(|()| false),
        }
    }

    fn sign(
        &mut self,
        sign: Arithmetic,
        operand: &PathExpr,
        steps: &[PathStep],
        scope: PathScope<'_>,
        sink: &mut Sink<'_>,
    ) -> Evaluated {
        for item in self.operands(operand, scope)? {
            let number = match item {
                Item::Number(number) if sign == Arithmetic::Subtract => number.neg(),
                Item::Number(number) => number,
                _ if steps.is_empty() && matches!(sink, Sink::Probe) => continue,
                _ => {
                    let symbol = sign.symbol();
                    return mismatch(
                        SqlState::SQL_JSON_NUMBER_NOT_FOUND,
                        format!(
                            "operand of unary jsonpath operator {symbol} is not a numeric value"
                        ),
                    );
                }
            };
            self.follow(&Item::Number(number), steps, scope, sink)?;
        }
        Ok(())
    }

    fn arithmetic(
        &mut self,
        operator: Arithmetic,
        [left, right]: &[PathExpr; 2],
        scope: PathScope<'_>,
    ) -> Evaluated<Item> {
        let (left, right) = (self.operands(left, scope)?, self.operands(right, scope)?);
        let single = |side: &str, items: &[Item]| match items {
            [Item::Number(number)] => Ok(number.clone()),
            _ => mismatch(
                SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED,
                format!(
                    "{side} operand of jsonpath operator {} is not a single numeric value",
                    operator.symbol()
                ),
            ),
        };
        let (left, right) = (single("left", &left)?, single("right", &right)?);
        let result = match operator {
            Arithmetic::Add => left.add(&right),
            Arithmetic::Subtract => left.sub(&right),
            Arithmetic::Multiply => left.mul(&right),
            Arithmetic::Divide => left.div(&right),
            Arithmetic::Modulo => left.rem(&right),
        };
        result
            .map(Item::Number)
            .map_err(|error| match error.is_data_error() {
                true => Halt::Mismatch(error),
                false => Halt::Error(error),
            })
    }

    /// Passes an item through the steps.
    pub(super) fn follow(
        &mut self,
        item: &Item,
        steps: &[PathStep],
        scope: PathScope<'_>,
        sink: &mut Sink<'_>,
    ) -> Evaluated {
        let Some((step, rest)) = steps.split_first() else {
            self.steps.step()?;
            return match sink {
                Sink::All(items) => Ok(memory_limit::push(items, item.clone(), 0)?),
                Sink::Probe => Err(Halt::Found),
            };
        };
        let targets = match self.is_lax && step.unwraps() {
            true => item.elements(),
            false => std::slice::from_ref(item),
        };
        let mut targets = targets.iter();
        targets.try_for_each(|item| self.deeper(|this| this.apply(step, item, rest, scope, sink)))
    }

    fn apply(
        &mut self,
        step: &PathStep,
        item: &Item,
        rest: &[PathStep],
        scope: PathScope<'_>,
        sink: &mut Sink<'_>,
    ) -> Evaluated {
        let is_object = matches!(item, Item::Object(..));
        let is_array = self.is_lax || item.is_array();
        let mut follow = |item| self.follow(item, rest, scope, sink);
        let misfit = |state, accessor, kind| scope.wrong_accessor(state, accessor, kind);
        match step {
            PathStep::Member(key) if let Some(value) = item.member(key) => follow(value),
            PathStep::Member(key) if is_object && !scope.is_lenient => mismatch(
                SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                format!("JSON object does not contain key \"{key}\""),
            ),
            PathStep::Member(_) => misfit(SqlState::SQL_JSON_MEMBER_NOT_FOUND, "member", "object"),
            PathStep::Members if is_object => item.children().try_for_each(follow),
            PathStep::Members => misfit(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "wildcard member",
                "object",
            ),
            PathStep::Elements if is_array => item.elements().iter().try_for_each(follow),
            PathStep::Elements => misfit(
                SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                "wildcard array",
                "array",
            ),
            PathStep::Subscripts(ranges) if is_array => ranges.iter().try_for_each(|range| {
                let mut selected = self.slice(item.elements(), range, scope)?.iter();
                selected.try_for_each(|item| self.follow(item, rest, scope, sink))
            }),
            PathStep::Subscripts(_) => misfit(SqlState::SQL_JSON_ARRAY_NOT_FOUND, "array", "array"),
            PathStep::Descendants(first, last) => {
                let scope = PathScope {
                    is_lenient: true,
                    ..scope
                };
                self.descend(item, 0, (*first, *last), &mut |this, item| {
                    this.follow(item, rest, scope, sink)
                })
            }
            PathStep::Filter(predicate) => {
                let current = item;
                match self.test(predicate, PathScope { current, ..scope })? {
                    Some(true) => self.follow(item, rest, scope, sink),
                    _ => Ok(()),
                }
            }
            PathStep::Method(method) => self.method(*method, item, rest, scope, sink),
            PathStep::Conversion(to, digits) => {
                let converted = self.converted(item, *to, digits)?;
                self.follow(&converted, rest, scope, sink)
            }
            PathStep::DateTime(template) => {
                follow(&super::method::datetime(item, template.as_deref())?)
            }
        }
    }

    /// The elements that one subscript or range of subscripts selects.
    fn slice<'i>(
        &mut self,
        elements: &'i [Item],
        (from, to): &(PathExpr, Option<PathExpr>),
        scope: PathScope<'_>,
    ) -> Evaluated<&'i [Item]> {
        let array_length = elements.len();
        let scope = PathScope {
            array_length,
            ..scope
        };
        let from = self.subscript(from, scope)?;
        let to = to
            .as_ref()
            .map_or(Ok(from), |to| self.subscript(to, scope))?;
        if from < 0 || from > to || to >= array_length as i64 {
            let message = "jsonpath array subscript is out of bounds";
            scope.misfit(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message)?;
        }
        let [start, end] = [from, to + 1].map(|at| at.clamp(0, array_length as i64) as usize);
        Ok(elements.get(start..end).unwrap_or_default())
    }

    fn subscript(&mut self, expr: &PathExpr, scope: PathScope<'_>) -> Evaluated<i64> {
        let problem = match self.items(expr, scope)?.as_slice() {
            [Item::Number(number)] => match number.trunc(0).to_i64() {
                Some(index) if i32::try_from(index).is_ok() => return Ok(index),
                _ => "out of integer range",
            },
            _ => "not a single numeric value",
        };
        let message = format!("jsonpath array subscript is {problem}");
        mismatch(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message)
    }

    /// Visits an item at `level` and all below it that are within the levels. `{last}` selects the scalars.
    fn descend(
        &mut self,
        item: &Item,
        level: u32,
        (first, last): (u32, u32),
        visit: &mut dyn FnMut(&mut Self, &Item) -> Evaluated,
    ) -> Evaluated {
        let is_leaf = level > 0 && !matches!(item, Item::Array(_) | Item::Object(..));
        if level >= first || (first, last) == (LAST_LEVEL, LAST_LEVEL) && is_leaf {
            visit(self, item)?;
        }
        if level >= last {
            return Ok(());
        }
        item.children().try_for_each(|child| {
            self.deeper(|this| this.descend(child, level + 1, (first, last), visit))
        })
    }
}
