//! Handles events until none is left: at the end of a statement, and when deferred ones are due.
//!
//! An event is a row change that a foreign key, a deferrable unique key or an exclusion constraint has yet to
//! check.

use std::collections::VecDeque;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_base::scheduling;
use pontoon_kv::ConflictReason;
use pontoon_parse::statement::{Deferral, ReferentialAction};
use pontoon_types::Oid;

use super::children::{self, action_of};
use super::events::{Cause, Event, Pending, Subject};
use super::exclusion::Exclusion;
use super::link::Link;
use super::{parents, unique};
use crate::context::ExecContext;
use crate::write::triggers::Firing;

/// Maximum attempts of a check whose rows other transactions change.
pub(super) const ATTEMPTS_MAX: usize = 64;

/// The serialization failure for a concurrent update.
pub(super) fn conflict() -> SqlError {
    let reason = ConflictReason::ConcurrentUpdate;
    pontoon_kv::Error::Conflict { reason }.into()
}

/// Ends a statement: runs the referential actions (such as CASCADE) of its events, and checks or defers the
/// rest. A check that meets a concurrent change retries by itself, so only an action with triggers asks the caller
/// to rerun the statement.
pub async fn run_actions_and_checks(cx: &ExecContext) -> Result<(), SqlError> {
    let queue: VecDeque<_> = cx
        .changes_to_check
        .iter()
        .flat_map(|events| events.take())
        .collect();
    match queue.is_empty() {
        true => Ok(()),
        false => handle(queue, true, cx).await,
    }
}

/// Runs the pending checks that are no longer deferred, or all of them if the transaction `commits`.
pub async fn check_deferred(commits: bool, cx: &ExecContext) -> Result<(), SqlError> {
    // A trigger can defer further events.
    loop {
        let due = cx.deferred.take_due(commits);
        if due.is_empty() {
            return match commits {
                true => {
                    super::exclusion::recheck(cx.deferred.take_rechecks(), cx)
                        .boxed()
                        .await
                }
                false => Ok(()),
            };
        }
        handle(due.into(), false, cx).await?;
    }
}

fn handle(
    mut queue: VecDeque<Pending>,
    may_defer: bool,
    cx: &ExecContext,
) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move {
        while let Some(pending) = queue.pop_front() {
            scheduling::yield_if_long().await;
            let (subject, events) = match pending {
                Pending::Check(subject, events) => (subject, events),
                Pending::Trigger(firing) => {
                    fire_or_defer(firing, may_defer, cx)?;
                    continue;
                }
            };
            let Subject {
                cause, constraint, ..
            } = subject;
            // The transaction may have dropped the table or the constraint since a deferred event.
            let Some(table) = cx.catalog.tables.get(&subject.table) else {
                continue;
            };
            let foreign_key = table.foreign_keys.iter().find(|key| key.oid == constraint);
            let index = table
                .indexes
                .iter()
                .find(|i| i.constraint == Some(constraint));
            let deferral = match (foreign_key, index) {
                (Some(key), _) if action_of(key, cause) == ReferentialAction::NoAction => {
                    key.deferral
                }
                (_, Some(index)) => index.deferral,
                _ => Deferral::Never,
            };
            if may_defer && cx.deferred.defers(constraint, deferral) {
                cx.deferred.postpone(
                    (constraint, deferral),
                    subject.written_table,
                    Pending::Check(subject, events),
                );
            } else if let Some(index) = index.filter(|index| index.is_exclusion()) {
                Exclusion::new(table, index, cx)
                    .check_written(&events)
                    .boxed()
                    .await?;
            } else if let Some(index) = index {
                unique::check(table, index, &events, cx).boxed().await?;
            } else if let Some(foreign_key) = foreign_key {
                if cause == Cause::ChildWritten {
                    parents::check(&Link::new(table.oid, foreign_key, cx)?, &events).await?;
                } else {
                    let mut parents = vec![(subject.written_table, events)];
                    if cx.triggers.is_none() && children::copies_keys(foreign_key, cause) {
                        take_siblings(subject, &mut queue, &mut parents);
                    }
                    let handled = children::handle(table.oid, foreign_key, cause, &parents, cx);
                    queue.extend(handled.boxed().await?);
                }
            }
        }
        Ok(())
    })
}

/// Moves the events of the same constraint in other partitions of the written table from the queue to `parents`.
fn take_siblings(
    subject: Subject,
    queue: &mut VecDeque<Pending>,
    parents: &mut Vec<(Oid, Vec<Event>)>,
) {
    let is_sibling = |next: &mut Pending| {
        matches!(next, Pending::Check(other, _) if other.written_table > subject.written_table
            && subject == Subject { written_table: subject.written_table, ..*other })
    };
    while let Some(Pending::Check(other, events)) = queue.pop_front_if(is_sibling) {
        parents.push((other.written_table, events));
    }
}

fn fire_or_defer(firing: Firing, may_defer: bool, cx: &ExecContext) -> Result<(), SqlError> {
    let (table, deferral) = (
        firing.trigger.table.oid,
        firing.trigger.desc.clauses.deferral,
    );
    match firing.trigger.desc.constraint {
        Some((constraint, _)) if may_defer && cx.deferred.defers(constraint, deferral) => {
            cx.deferred
                .postpone((constraint, deferral), table, Pending::Trigger(firing));
            Ok(())
        }
        _ => firing.run(cx),
    }
}
