//! The view `pontoon_internal.jobs`. A role sees the jobs of the roles whose statements it may see.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Datum;
use pontoon_types::context::job::{JobProgress, JobRecord, JobState};
use pontoon_types::registry::EvalContext;

use crate::row::{NULL, Row, number, text_or_null};

/// The view: `c` (pontoon_internal), name, OID, relkind; a tab; `name:type` of each column.
pub(crate) const COLUMNS: &str = "c jobs 15008 v\tjob_id:int8 kind:text description:text owner:name \
state:text progress:float8 status:text node_id:int8 created:timestamptz finished:timestamptz error:text";

pub(crate) fn jobs(catalog: &CatalogSnapshot, cx: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let rights = catalog.rights(cx.current_role());
    let row = |(job, progress): (JobRecord, JobProgress)| {
        let fraction = match (job.state, progress.total) {
            (JobState::Succeeded, _) => Datum::Float8(1.0),
            (_, 0) => NULL,
            (_, total) => Datum::Float8((progress.done as f64 / total as f64).min(1.0)),
        };
        let status = Some(progress.status).filter(|own| !own.is_empty());
        vec![
            number(job.id.into()),
            Datum::text(job.kind),
            Datum::text(job.description),
            text_or_null(catalog.roles.get(job.owner).map(|role| role.name.as_str())),
            Datum::text(job.state.name()),
            fraction,
            text_or_null(job.outcome.or(status)),
            number(job.node),
            Datum::Timestamptz(job.created_at),
            job.finished_at.map_or(NULL, Datum::Timestamptz),
            text_or_null(job.error.map(|error| error.message)),
        ]
    };
    let all = cx.cluster()?.jobs()?.into_iter();
    let shown = all.filter(|(job, _)| rights.may_watch(job.owner));
    Ok(shown.map(row).collect())
}
