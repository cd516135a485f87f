//! Decides the arms of an OR that test only parameters, so that `$1 IS NULL OR a = $1` can use an index.

use pontoon_base::stack::with_stack;
use pontoon_bind::tree::Expr;
use pontoon_types::{Datum, Oid, PgType};

use crate::environment::is_known_early;
use crate::free;
use crate::guard::Guard;
use crate::planner::Planner;

impl Planner<'_> {
    /// The conditions that a WHERE or ON requires in this execution.
    pub(crate) fn conjuncts(&mut self, predicate: &Expr) -> Vec<Expr> {
        let (mut written, mut conjuncts) = (Vec::new(), Vec::new());
        free::conjuncts(predicate, &mut written);
        for mut condition in written {
            if matches!(condition, Expr::Or(_)) && !self.env.params.is_empty() {
                match self.decide(&mut condition) {
                    Some(true) => {}
                    Some(false) => {
                        conjuncts.push(Expr::Const(Datum::Bool(false), PgType::new(Oid::BOOL)))
                    }
                    None => free::conjuncts(&condition, &mut conjuncts),
                }
            } else if !matches!(condition, Expr::Const(Datum::Bool(true), _)) {
                conjuncts.push(condition);
            }
        }
        conjuncts
    }

    /// Whether a condition is true for all rows, if parameters decide that. Otherwise it drops the decided parts.
    /// Under AND and OR, NULL acts as false.
    fn decide(&mut self, condition: &mut Expr) -> Option<bool> {
        let (parts, decisive) = match condition {
            Expr::Or(arms) => (arms, true),
            Expr::And(parts) => (parts, false),
            _ => {
                let truth =
                    is_known_early(condition, false).then(|| self.env.truth(condition))??;
                self.assume(Guard::Truth(condition.clone(), truth));
                return Some(truth);
            }
        };
        for mut part in std::mem::take(parts) {
            match with_stack(|| self.decide(&mut part)) {
                Some(truth) if truth == decisive => return Some(decisive),
                Some(_) => {}
                None => parts.push(part),
            }
        }
        match parts.len() {
            0 => return Some(!decisive),
            1 => *condition = parts.remove(0),
            _ => {}
        }
        None
    }
}
