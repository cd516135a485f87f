//! Evaluates the predicates of a path, in three-valued logic.
//!
//! An operand is a sequence of items, and a predicate holds if it does for any pair of them. A pair that
//! cannot be compared makes it unknown: always in strict mode, and in lax mode unless another pair holds.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;
use pontoon_types::jsonpath::item::Item;
use pontoon_types::jsonpath::tree::{PathExpr, Predicate, Source};
use pontoon_types::regex::cache::regex_matches;
use pontoon_types::registry::Comparison;

use super::evaluate::{Evaluated, Halt, PathEvaluator, PathScope};

/// `None` is unknown.
type Truth = Option<bool>;

impl PathEvaluator<'_> {
    /// The truth of an expression whose source is a predicate, without its steps.
    pub(super) fn test(&mut self, expr: &PathExpr, scope: PathScope<'_>) -> Evaluated<Truth> {
        let Source::Predicate(predicate) = &expr.source else {
            return Err(SqlError::internal("a jsonpath operand as a predicate").into());
        };
        match self.deeper(|this| this.predicate(predicate, scope)) {
            Err(Halt::Mismatch(_)) => Ok(None),
            other => other,
        }
    }

    fn predicate(&mut self, predicate: &Predicate, scope: PathScope<'_>) -> Evaluated<Truth> {
        match predicate {
            Predicate::And(both) => self.junction(both, false, scope),
            Predicate::Or(both) => self.junction(both, true, scope),
            Predicate::Not(inner) => Ok(self.test(inner, scope)?.map(|truth| !truth)),
            Predicate::IsUnknown(inner) => Ok(Some(self.test(inner, scope)?.is_none())),
            Predicate::Exists(inner) => self.exists(inner, scope).map(Some),
            Predicate::Compare(meaning, [left, right]) => {
                let (left, right) = (self.operands(left, scope)?, self.operands(right, scope)?);
                let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a, b)));
                self.any(pairs, |this, (a, b)| this.compare(*meaning, a, b))
            }
            Predicate::StartsWith([whole, prefix]) => {
                let (whole, prefix) = (self.operands(whole, scope)?, self.items(prefix, scope)?);
                self.any(whole.iter(), |_, whole| match (whole, prefix.as_slice()) {
                    (Item::String(whole), [Item::String(prefix)]) => {
                        Ok(Some(whole.starts_with(&**prefix)))
                    }
                    _ => Ok(None),
                })
            }
            Predicate::LikeRegex(text, regex) => {
                let (texts, flags) = (self.operands(text, scope)?, regex.engine_flags());
                self.any(texts.iter(), |_, text| match text {
                    Item::String(text) => regex_matches(&regex.pattern, &flags, text).map(Some),
                    _ => Ok(None),
                })
            }
        }
    }

    /// `&&` or `||`. An operand with the `decisive` value is the result.
    fn junction(
        &mut self,
        [left, right]: &[PathExpr; 2],
        decisive: bool,
        scope: PathScope<'_>,
    ) -> Evaluated<Truth> {
        let left = self.test(left, scope)?;
        if left == Some(decisive) {
            return Ok(left);
        }
        let right = self.test(right, scope)?;
        Ok(if right == Some(!decisive) {
            left
        } else {
            right
        })
    }

    fn any<T>(
        &mut self,
        cases: impl Iterator<Item = T>,
        test: impl Fn(&Self, T) -> Result<Truth, SqlError>,
    ) -> Evaluated<Truth> {
        let decisive = self.is_lax.then_some(true);
        let mut result = Some(false);
        for case in cases {
            self.steps.step()?;
            match test(self, case)? {
                truth if truth == decisive => return Ok(truth),
                Some(false) => {}
                truth => result = truth,
            }
        }
        Ok(result)
    }

    fn compare(&self, meaning: Comparison, left: &Item, right: &Item) -> Result<Truth, SqlError> {
        let order = match (left, right) {
            (Item::Null, Item::Null) => Some(Ordering::Equal),
            (Item::Null, _) | (_, Item::Null) => return Ok(Some(meaning == Comparison::Ne)),
            (Item::Bool(a), Item::Bool(b)) => Some(a.cmp(b)),
            (Item::Number(a), Item::Number(b)) => Some(a.cmp(b)),
            (Item::String(a), Item::String(b)) => Some(a.cmp(b)),
            (Item::Moment(a), Item::Moment(b)) => a.compare(*b, self.uses_zone, self.cx)?,
            _ => None,
        };
        Ok(order.map(|order| match meaning {
            Comparison::Eq => order.is_eq(),
            Comparison::Ne => order.is_ne(),
            Comparison::Lt => order.is_lt(),
            Comparison::Le => order.is_le(),
            Comparison::Gt => order.is_gt(),
            Comparison::Ge => order.is_ge(),
        }))
    }
}
