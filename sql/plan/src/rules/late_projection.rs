//! Moves the costly expressions of a select list above its sort and limit, so that they run for one page of rows.

use pontoon_bind::tree::Rel;

use super::postpone::Postponed;
use crate::free;

/// For the input of a limit: that input without the costly expressions that the sort does not need, and those.
pub(crate) fn split(input: &Rel) -> Option<(Rel, Postponed)> {
    let Rel::Sort { input, keys } = input else {
        return None;
    };
    let (mut late, sorted) = (
        Postponed::default(),
        keys.iter()
            .flat_map(|key| free::of_expr(&key.expr))
            .collect(),
    );
    let input = Box::new(late.take_from(input, &sorted)?);
    Some((
        Rel::Sort {
            input,
            keys: keys.clone(),
        },
        late,
    ))
}
