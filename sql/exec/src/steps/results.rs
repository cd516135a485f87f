//! [`StepResults`]: the rows that the steps of a statement read from each other, by CTE.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;

use crate::on_demand::OnDemandRows;
use crate::rows::Values;

/// A step that makes each row when it is first read.
struct PausedStep {
    source: OnDemandRows<'static>,
    rows: Arc<Vec<Values>>,
}

#[derive(Default)]
pub(super) struct StepResults {
    finished: Mutex<HashMap<u32, Arc<Vec<Values>>>>,
    /// No step reads its own rows, so the locks form no cycle.
    paused: Mutex<HashMap<u32, Arc<tokio::sync::Mutex<PausedStep>>>>,
}

impl StepResults {
    pub(super) fn set(&self, cte: u32, rows: Vec<Values>) {
        self.finished.lock().insert(cte, Arc::new(rows));
    }

    pub(super) fn defer(&self, cte: u32, source: OnDemandRows<'static>) {
        let rows = Arc::default();
        let step = tokio::sync::Mutex::new(PausedStep { source, rows });
        self.paused.lock().insert(cte, Arc::new(step));
    }

    pub(super) fn has(&self, cte: u32) -> bool {
        self.finished.lock().contains_key(&cte) || self.paused.lock().contains_key(&cte)
    }

    pub(super) fn finished(&self, cte: u32) -> Option<Arc<Vec<Values>>> {
        self.finished.lock().get(&cte).cloned()
    }

    /// The rows of a step so far: at least `count`, unless it has fewer.
    pub(super) async fn at_least(
        &self,
        cte: u32,
        count: usize,
    ) -> Result<Arc<Vec<Values>>, SqlError> {
        if let Some(rows) = self.finished(cte) {
            return Ok(rows);
        }
        let step = self.paused.lock().get(&cte).cloned();
        let step = step.ok_or_else(|| SqlError::internal("a CTE was not computed"))?;
        let PausedStep { source, rows } = &mut *step.lock().await;
        let more = source.take(count.saturating_sub(rows.len())).await?;
        if !more.is_empty() {
            Arc::make_mut(rows).extend(more);
        }
        Ok(Arc::clone(rows))
    }

    /// Moves the rows of a step to another owner.
    pub(super) fn split_off(&self, cte: u32) -> Self {
        let own = Self::default();
        own.finished
            .lock()
            .extend(self.finished.lock().remove_entry(&cte));
        own.paused
            .lock()
            .extend(self.paused.lock().remove_entry(&cte));
        own
    }

    /// Drops the paused steps, which refer to these results.
    pub(super) fn abandon(&self) {
        let paused = std::mem::take(&mut *self.paused.lock());
        drop(paused);
    }
}
