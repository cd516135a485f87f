//! COMMIT and ROLLBACK within CALL and DO. The innermost nested session ends the transaction and begins the next one,
//! and each enclosing session follows when its statement returns.
//!
//! Invariant: a statement that has ended a transaction is never run again.

use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::settings::modes::DeclaredModes;
use pontoon_catalog::settings::values::SavedSettings;
use pontoon_kv::Txn;
use pontoon_parse::statement::{FetchDirection, Statement};
use pontoon_plan::result::{Outcome, RowsTag};

use crate::session::Session;

/// Shared by the sessions of a statement that may end its transaction.
pub(in crate::session) struct TransactionControl(Mutex<CurrentTransaction>);

struct CurrentTransaction {
    /// The variables at its start.
    settings: SavedSettings,
    /// The statement's first transaction has ended.
    is_continued: bool,
    /// A later one, with its modes and start time; `None` if it could not begin.
    begun: Option<(Txn, DeclaredModes, i64)>,
}

/// The result of CALL or DO, from that of its query.
pub(in crate::session) fn tagged(statement: &Statement, outcome: Outcome) -> Outcome {
    match (statement, outcome) {
        (Statement::Do(_), _) => Outcome::Done("DO".into()),
        (
            Statement::Call(_),
            Outcome::Rows {
                columns, source, ..
            },
        ) if !columns.is_empty() => Outcome::Rows {
            columns,
            source,
            tag: RowsTag::Fixed("CALL"),
        },
        (Statement::Call(_), _) => Outcome::Done("CALL".into()),
        (_, outcome) => outcome,
    }
}

impl Session {
    pub(in crate::session) fn is_continued(&self) -> bool {
        self.transaction.as_ref().is_some_and(|tx| tx.is_continued)
    }

    /// `Some` if a statement may end the transaction.
    pub(in crate::session) fn control_for(
        &mut self,
        statement: &Statement,
        is_whole_txn: bool,
    ) -> Option<Arc<TransactionControl>> {
        if !matches!(statement, Statement::Do(_) | Statement::Call(_))
            || self.transaction().has_savepoints()
        {
            return None;
        }
        let (outer, settings) = (
            self.caller.nesting.control.clone(),
            self.transaction().settings.clone(),
        );
        outer.or_else(|| {
            (is_whole_txn || self.is_implicit_execute).then(|| {
                Arc::new(TransactionControl(Mutex::new(CurrentTransaction {
                    settings,
                    is_continued: false,
                    begun: None,
                })))
            })
        })
    }

    /// Continues in the transaction that a procedure has begun, if any.
    pub(in crate::session) fn follow(&mut self, control: &TransactionControl) {
        let (current, tx) = (control.0.lock(), self.transaction());
        if !current.is_continued {
            return;
        }
        (tx.is_continued, tx.replay_log, tx.txn, tx.settings) =
            (true, None, None, current.settings.clone());
        if let Some((txn, modes, start_time)) = &current.begun {
            (tx.txn, tx.modes, tx.start_time, tx.read_only) = (
                Some(txn.clone()),
                *modes,
                *start_time,
                txn.options().read_only,
            );
        }
    }

    /// Ends the transaction of a nested session, and begins the next one.
    pub(in crate::session) async fn end_in_procedure(
        &mut self,
        commits: bool,
        chain: bool,
    ) -> Result<(), SqlError> {
        let invalid = |message: String| {
            Err(SqlError::new(
                SqlState::INVALID_TRANSACTION_TERMINATION,
                message,
            ))
        };
        let Some(control) = self.caller.nesting.control.clone() else {
            return invalid("invalid transaction termination".to_owned());
        };
        let tx = self.transaction();
        if tx.has_savepoints() {
            return invalid(format!(
                "cannot {} while a subtransaction is active",
                if commits { "commit" } else { "roll back" }
            ));
        }
        let chained = chain.then_some((tx.modes, tx.read_only));
        // The loops go on after the transaction, so their remaining rows are computed within it.
        let loops = self.shared.state().cursors.pinned();
        for name in loops {
            self.prepare_move(&name, FetchDirection::Absolute(-1))
                .await?;
        }
        let tx = self.transaction();
        {
            let mut current = control.0.lock();
            (current.is_continued, current.begun, tx.settings) =
                (true, None, current.settings.clone());
        }
        match commits {
            true => self.commit_work().await?,
            false => self.rollback_work().await,
        }
        let tx = self.transaction();
        (tx.modes, tx.read_only) = chained.unwrap_or((tx.modes, tx.read_only));
        (tx.block, tx.statements, tx.replay_log) = (true, 1, None);
        control.0.lock().settings = tx.settings.clone();
        let (modes, start_time) = (tx.modes, tx.start_time);
        let (txn, _) = self.begin_kv_statement().await?;
        control.0.lock().begun = Some((txn, modes, start_time));
        Ok(())
    }
}
