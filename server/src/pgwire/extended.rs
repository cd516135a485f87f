//! The extended protocol: Parse, Bind, Describe, Execute, Close.
//!
//! Responses accumulate in the output buffer until Sync or Flush, or until it is large. A portal that reaches
//! its row limit leaves the rest of its result with the session, and the next Execute resumes it.

use std::time::{Duration, Instant};

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::data::NoData;
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::EmptyQueryResponse;
use pontoon_sql::error::STALE_STATEMENT_ROUTINE;
use pontoon_sql::result::{Format, Outcome, ResultStream, RowsTag, TransactionStatus};
use pontoon_sql::types::Oid;
use pontoon_sql::{SqlError, SqlState};

use super::connection::{Connection, Portal};
use super::frames;
use super::io::{OutputMark, Stream};
use super::out;
use super::rows::RowEncoder;
use super::simple::{rows_in, rows_tag};

/// How long an Execute outside a block waits for the next message. A Sync makes it a whole transaction.
const SYNC_WAIT: Duration = Duration::from_millis(100);

impl<S: Stream> Connection<S> {
    pub(crate) async fn parse(&mut self, parse: Parse) -> Result<(), SqlError> {
        let name = parse.name.as_deref().unwrap_or_default();
        let types: Vec<Oid> = parse.type_oids.into_iter().map(Oid).collect();
        let Self {
            io,
            session,
            cancel,
            ..
        } = self;
        io.run_cancellable(cancel, session.prepare(name, &parse.query, &types))
            .await?;
        out::send(&mut self.io.out, &ParseComplete::new());
        Ok(())
    }

    pub(crate) async fn bind(&mut self, bind: Bind) -> Result<(), SqlError> {
        let portal = bind.portal_name.unwrap_or_default();
        let statement = bind.statement_name.as_deref().unwrap_or_default();
        let parameters = frames::parameters(bind.parameters, &bind.parameter_format_codes);
        let codes = bind.result_column_format_codes.into_iter();
        let formats: Vec<Format> = codes.map(frames::format).collect();
        let Self {
            io,
            session,
            cancel,
            ..
        } = self;
        let bound = session.bind(&portal, statement, parameters, &formats);
        io.run_cancellable(cancel, bound).await?;
        self.put_portal(&portal, Portal::Bound(formats));
        self.last_bind = Some((portal, self.io.mark()));
        out::send(&mut self.io.out, &BindComplete::new());
        Ok(())
    }

    /// PostgreSQL finds at Bind that a statement's result type has changed, and some drivers prepare it again only
    /// if they have not seen BindComplete. The session finds it at Execute, which reads the catalog anyway.
    pub(crate) fn retract_stale_bind(
        &mut self,
        bind: Option<(String, OutputMark)>,
        portal: &str,
        error: &SqlError,
    ) {
        if let Some((_, mark)) = bind.filter(|(name, _)| name == portal)
            && error.routine == Some(STALE_STATEMENT_ROUTINE)
        {
            self.io.retract(mark);
        }
    }

    pub(crate) fn describe(&mut self, describe: &Describe) -> Result<(), SqlError> {
        let name = describe.name.as_deref().unwrap_or_default();
        match describe.target_type {
            TARGET_TYPE_BYTE_STATEMENT => {
                let description = self.session.describe_statement(name)?;
                out::parameter_description(&mut self.io.out, &description.parameters);
                match description.columns {
                    Some(columns) => out::row_description(&mut self.io.out, &columns, &[]),
                    None => out::send(&mut self.io.out, &NoData::new()),
                }
            }
            _ => match self.session.describe_portal(name)? {
                Some((columns, formats)) => {
                    out::row_description(&mut self.io.out, &columns, &formats);
                }
                None => out::send(&mut self.io.out, &NoData::new()),
            },
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, close: &Close) {
        let name = close.name.as_deref().unwrap_or_default();
        match close.target_type {
            TARGET_TYPE_BYTE_STATEMENT => self.session.close_statement(name),
            _ => {
                self.take_portal(name);
                self.session.close_portal(name);
            }
        }
        out::send(&mut self.io.out, &CloseComplete::new());
    }

    pub(crate) async fn execute(&mut self, name: &str, rows_max: usize) -> Result<(), SqlError> {
        let rows_max = if rows_max == 0 { usize::MAX } else { rows_max };
        let (state, began) = (self.take_portal(name), Instant::now());
        // SQL may have closed a named portal, or turned it into a cursor.
        if !(name.is_empty() && matches!(state, Some(Portal::Bound(_)))) {
            let Self {
                io,
                session,
                cancel,
                ..
            } = self;
            if let Some(rest) = io
                .run_cancellable(cancel, session.resume_portal(name, rows_max))
                .await?
            {
                return self.resume(name, rest, (rows_max, began)).await;
            }
        }
        match state {
            Some(Portal::Finished(Some(tag))) => {
                self.put_portal(name, Portal::Finished(Some(tag)));
                out::complete(&mut self.io.out, format!("{tag} 0"));
                Ok(())
            }
            Some(Portal::Finished(None)) => {
                self.put_portal(name, Portal::Finished(None));
                Err(SqlError::new(
                    SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("portal \"{name}\" cannot be run"),
                ))
            }
            Some(Portal::Bound(formats)) => {
                let done = self.start(name, &formats, rows_max).await;
                self.note_end(began, done.as_ref().ok().copied());
                done.map(drop)
            }
            // An error drops the connection's state of all portals, but the session may still have this one
            // after ROLLBACK TO.
            None => {
                let formats = self
                    .session
                    .describe_portal(name)?
                    .map(|(_, formats)| formats);
                self.start(name, &formats.unwrap_or_default(), rows_max)
                    .await
                    .map(drop)
            }
        }
    }

    /// Continues a suspended portal or a cursor.
    async fn resume(
        &mut self,
        name: &str,
        rest: Box<ResultStream>,
        (rows_max, began): (usize, Instant),
    ) -> Result<(), SqlError> {
        let (columns, formats) = self.session.describe_portal(name)?.unwrap_or_default();
        let encoder = RowEncoder::new(&columns, &formats, self.session.output_context());
        let fingerprint = rest.fingerprint;
        let rows = self.send_portal_rows(name, rest, encoder, rows_max).await?;
        if let Some(fingerprint) = fingerprint {
            self.session
                .record_resumed_portal(fingerprint, began.elapsed(), rows);
        }
        Ok(())
    }

    /// Runs a portal; returns the number of rows sent or changed. In a cluster, first passes the Binds that
    /// wait in the input to the session, which may prefetch their rows.
    async fn start(
        &mut self,
        name: &str,
        formats: &[Format],
        rows_max: usize,
    ) -> Result<u64, SqlError> {
        self.metrics.statements.add();
        if self.session.wants_prefetch() {
            self.queue_prefetch(name);
        }
        if frames::peek(&self.io.input).is_none()
            && self.session.status() == TransactionStatus::Idle
        {
            Box::pin(self.io.await_frame(SYNC_WAIT)).await;
        }
        let is_last = frames::is_sync_next(&self.io.input);
        let outcome = {
            let Self {
                io,
                session,
                cancel,
                ..
            } = self;
            io.run_cancellable(cancel, session.execute(name, rows_max, is_last))
                .await?
        };
        let tag = match outcome {
            Outcome::Rows {
                columns,
                source,
                tag,
            } => {
                let encoder = RowEncoder::new(&columns, formats, self.session.output_context());
                let running = Box::new(ResultStream::new(source, tag, self.session.fingerprint()));
                return self
                    .send_portal_rows(name, running, encoder, rows_max)
                    .await;
            }
            Outcome::Done(tag) => tag.to_string(),
            Outcome::Empty => {
                self.put_portal(name, Portal::Finished(None));
                out::send(&mut self.io.out, &EmptyQueryResponse::new());
                return Ok(0);
            }
            Outcome::CopyIn(sink) => Box::pin(self.copy_in(sink)).await?,
            Outcome::CopyOut(source) => Box::pin(self.copy_out(source)).await?,
        };
        self.put_portal(name, Portal::Finished(None));
        let rows = rows_in(&tag);
        self.complete(tag).await.map(|()| rows)
    }

    fn queue_prefetch(&mut self, portal: &str) {
        let mut binds: Vec<Bind> = frames::pipelined_binds(&self.io.input)
            .into_iter()
            .map_while(|mut frame| match frame.decode(None) {
                Ok(Frontend::Bind(bind)) => Some(bind),
                _ => None,
            })
            .collect();
        let next = binds.iter_mut().map(|bind| {
            let values = std::mem::take(&mut bind.parameters);
            (
                bind.statement_name.as_deref().unwrap_or_default(),
                frames::parameters(values, &bind.parameter_format_codes),
            )
        });
        self.session.queue_prefetch(portal, next);
    }

    /// Sends at most `rows_max` rows, then suspends or completes the portal; returns the number sent.
    async fn send_portal_rows(
        &mut self,
        name: &str,
        mut running: Box<ResultStream>,
        mut encoder: RowEncoder,
        rows_max: usize,
    ) -> Result<u64, SqlError> {
        let (sent, is_exhausted) = self.send_rows(&mut running, &mut encoder, rows_max).await?;
        if !is_exhausted {
            self.write_notices_and_parameters();
            self.session.suspend_portal(name, running);
            out::send(&mut self.io.out, &PortalSuspended::new());
            return Ok(sent as u64);
        }
        let repeatable_verb = match running.tag {
            RowsTag::Counted(verb) if verb == "SELECT" || verb == "FETCH" => Some(verb),
            _ => None,
        };
        self.put_portal(name, Portal::Finished(repeatable_verb));
        self.complete(rows_tag(&running.tag, sent)).await?;
        Ok(sent as u64)
    }

    /// CommandComplete. If Sync follows at once (the usual case) the implicit transaction ends
    /// before it, so that a failed commit is reported instead of success.
    async fn complete(&mut self, tag: String) -> Result<(), SqlError> {
        if frames::peek(&self.io.input) == Some(b'S') {
            let Self {
                io,
                session,
                cancel,
                ..
            } = self;
            io.run_cancellable(cancel, session.finish()).await?;
            self.is_finished_early = true;
        }
        self.write_notices_and_parameters();
        out::complete(&mut self.io.out, tag);
        self.io.flush_if_large().await;
        Ok(())
    }

    fn take_portal(&mut self, name: &str) -> Option<Portal> {
        if name.is_empty() {
            self.unnamed.take()
        } else {
            self.portals.remove(name)
        }
    }

    fn put_portal(&mut self, name: &str, portal: Portal) {
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.portals.insert(name.to_owned(), portal);
        }
    }
}
