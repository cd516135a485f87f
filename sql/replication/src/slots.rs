//! Creates, acquires, confirms and drops replication slots, on any node.

use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::rights::{Rights, denied};
use pontoon_engine::Engine;
use pontoon_engine::context::SharedSession;
use pontoon_kv::Txn;
use pontoon_kv::stream::{self, StreamPoint};

use crate::coverage::{arrive, check_no_writes};
use crate::node::{Replication, Token};
use crate::plugins::PluginName;
use crate::session::SessionHolds;
use crate::state::{self, Slot, StateRow};

/// `max_replication_slots`.
const SLOTS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 63;
/// Interval at which a drop with WAIT tries again.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a role may use slots.
pub(crate) fn replicates(rights: &Rights<'_>) -> bool {
    rights.has_attribute(|role| role.replicates)
}

pub(crate) fn check_replicates(rights: &Rights<'_>) -> Result<(), SqlError> {
    match replicates(rights) {
        true => Ok(()),
        false => Err(denied(
            "must be superuser or replication role to use replication slots",
        )),
    }
}

pub(crate) fn check_slot_name(name: &str) -> Result<(), SqlError> {
    let refused =
        |state, why| SqlError::new(state, format!("replication slot name \"{name}\" {why}"));
    if name.is_empty() {
        Err(refused(SqlState::INVALID_NAME, "is too short"))
    } else if name.len() > NAME_BYTES_MAX {
        Err(refused(SqlState::NAME_TOO_LONG, "is too long"))
    } else if !name
        .bytes()
        .all(|own| matches!(own, b'a'..=b'z' | b'0'..=b'9' | b'_'))
    {
        Err(refused(SqlState::INVALID_NAME, "contains invalid character").with_hint(
            "Replication slot names may only contain lower case letters, numbers, and the underscore character.",
        ))
    } else {
        Ok(())
    }
}

fn no_slot(name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("replication slot \"{name}\" does not exist"),
    )
}

/// The error for reading a slot whose changes are gone.
pub(crate) fn lost(name: &str, reason: &str) -> SqlError {
    let message = format!("cannot read from logical replication slot \"{name}\"");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!("This slot has been invalidated because {reason}."))
        .with_hint("Drop the slot, and copy the tables again with a new one.")
}

/// A slot that a session has to itself.
pub(crate) struct HeldSlot {
    pub(crate) slot: Slot,
    pub(crate) token: Arc<Token>,
}

impl HeldSlot {
    /// The position from which it has changes.
    ///
    /// # Errors
    /// If it has lost them.
    pub(crate) fn confirmed(&self) -> Result<u64, SqlError> {
        match &self.slot.loss {
            Some(reason) => Err(lost(&self.slot.name, reason)),
            None => self.slot.confirmed.ok_or_else(|| no_slot(&self.slot.name)),
        }
    }

    /// Its row, if that still names this holder.
    async fn reread(&self, txn: &Txn) -> Result<Slot, SqlError> {
        let stored: Option<Slot> = state::get(txn, &self.slot.name).await?;
        stored
            .filter(|slot| slot.holder == Some(self.token.holder))
            .ok_or_else(|| {
                let message = format!(
                    "replication slot \"{}\" was dropped or taken over",
                    self.slot.name
                );
                SqlError::new(SqlState::OBJECT_IN_USE, message)
                    .with_detail("The other nodes could not reach this one for several seconds.")
            })
    }

    /// Stores that the transactions which commit before a position are consumed. Fails if the slot is no longer this
    /// holder's, or is lost.
    pub(crate) async fn confirm(&mut self, engine: &Engine, position: u64) -> Result<(), SqlError> {
        let this = &*self;
        self.slot = state::update(engine, |txn| async move {
            let mut slot = this.reread(&txn).await?;
            if slot.loss.is_none() && slot.confirmed < Some(position) {
                slot.confirmed = Some(position);
                slot.put(&txn)?;
            }
            Ok(slot)
        })
        .await?;
        self.confirmed().map(drop)
    }
}

/// What a new slot is.
pub(crate) struct NewSlot<'a> {
    pub(crate) name: &'a str,
    pub(crate) plugin: &'a str,
    pub(crate) is_temporary: bool,
}

impl Replication {
    /// Whether the row of a slot stands for one. The upkeep removes the others.
    pub(crate) async fn exists(&self, slot: &Slot, txn: &Txn) -> Result<bool, SqlError> {
        let databases = self.engine()?.catalogs.shared(txn).await?.databases;
        Ok(databases.0.contains_key(&slot.database)
            && !(slot.needs_holder() && self.is_held(slot.holder).await == Some(false)))
    }

    async fn slot_named(&self, txn: &Txn, name: &str) -> Result<Option<Slot>, SqlError> {
        match state::get(txn, name).await? {
            Some(slot) if self.exists(&slot, txn).await? => Ok(Some(slot)),
            _ => Ok(None),
        }
    }

    /// Stores a slot that has no position yet, and has its tables record their changes.
    async fn reserve_slot(
        self: &Arc<Self>,
        shared: &SharedSession,
        new: &NewSlot<'_>,
    ) -> Result<HeldSlot, SqlError> {
        let (engine, database) = (&*shared.engine, shared.catalog.database);
        engine.require_change_stream()?;
        check_slot_name(new.name)?;
        let is_by_publication = PluginName::of(new.plugin)? == PluginName::Pgoutput;
        check_no_writes(shared, "create logical replication slot")?;
        let token = Arc::new(self.token(shared.pid)?);
        let slot = Slot {
            name: new.name.to_owned(),
            plugin: new.plugin.to_owned(),
            database,
            is_temporary: new.is_temporary,
            confirmed: None,
            loss: None,
            holder: Some(token.holder),
        };
        let reserved = &slot;
        let upkeep = state::update(engine, |txn| async move {
            let other = self.slot_named(&txn, new.name).await?;
            if other.is_some_and(|other| other.holder != reserved.holder) {
                let message = format!("replication slot \"{}\" already exists", new.name);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            if state::all::<Slot>(&txn.unvalidated(), &[]).await?.len() >= SLOTS_MAX {
                let error = SqlError::new(
                    SqlState::CONFIGURATION_LIMIT_EXCEEDED,
                    "all replication slots are in use",
                );
                return Err(
                    error.with_hint(format!("Free one; a cluster has at most {SLOTS_MAX}."))
                );
            }
            reserved.put(&txn)?;
            arrive(engine, &txn).await
        });
        if let Some(job) = upkeep.await? {
            engine.start_job(job).await;
        }
        let covering = self.cover(database, |recording| match is_by_publication {
            true => recording.has_published = true,
            false => recording.has_all = true,
        });
        Box::pin(covering).await?;
        Ok(HeldSlot { slot, token })
    }

    /// Leaves a new slot to its session if it is temporary.
    fn keep(shared: &SharedSession, held: HeldSlot) -> Result<(), SqlError> {
        if held.slot.is_temporary {
            let mut slots = SessionHolds::of(shared)?.slots.lock();
            slots.retain(|(name, _)| *name != held.slot.name);
            slots.push((held.slot.name, held.token));
        }
        Ok(())
    }

    /// Creates a slot in the session's database. It has the transactions after the returned point.
    pub(crate) async fn create_slot(
        self: &Arc<Self>,
        shared: &SharedSession,
        new: &NewSlot<'_>,
    ) -> Result<StreamPoint, SqlError> {
        let held = self.reserve_slot(shared, new).await?;
        let reserved = &held;
        let starting = self.start_consuming(|txn, point| async move {
            let confirmed = Some(point.position);
            Slot {
                confirmed,
                ..reserved.reread(&txn).await?
            }
            .put(&txn)
        });
        let point = Box::pin(starting).await?;
        Self::keep(shared, held).map(|()| point)
    }

    /// Creates a slot at the position of another, whose plugin and lifetime are the defaults.
    pub(crate) async fn copy_slot(
        self: &Arc<Self>,
        shared: &SharedSession,
        (from, name): (&str, &str),
        (is_temporary, plugin): (Option<bool>, Option<&str>),
    ) -> Result<u64, SqlError> {
        let engine = &*shared.engine;
        let source = self
            .slot_named(&engine.begin_reading().await?, from)
            .await?;
        let source = source.ok_or_else(|| no_slot(from))?;
        check_database(&source, shared)?;
        let plugin = plugin.unwrap_or(&source.plugin);
        if source.plugin != plugin && PluginName::of(&source.plugin)? == PluginName::Pgoutput {
            return Err(
                SqlError::unsupported("copying a slot of pgoutput for another plugin").with_detail(
                    "Only the tables of publications have recorded their changes for it.",
                ),
            );
        }
        let is_temporary = is_temporary.unwrap_or(source.is_temporary);
        let held = self
            .reserve_slot(
                shared,
                &NewSlot {
                    name,
                    plugin,
                    is_temporary,
                },
            )
            .await?;
        let (reserved, source) = (&held, &source);
        let position = state::update(engine, |txn| async move {
            let position = source.confirmed.ok_or_else(|| no_slot(from))?;
            if source.loss.is_some() || stream::trimmed_up_to(&txn).await? > position {
                let message = format!("could not copy replication slot \"{from}\"");
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("The source replication slot has lost its changes, or has advanced meanwhile."));
            }
            state::Arrival.put(&txn)?;
            let confirmed = Some(position);
            Slot {
                confirmed,
                ..reserved.reread(&txn).await?
            }
            .put(&txn)
            .map(|()| position)
        });
        let position = position.await?;
        Self::keep(shared, held).map(|()| position)
    }

    /// The slot of that name, unless another session holds it. `token` is this session's.
    async fn free_slot(&self, txn: &Txn, name: &str, token: &Token) -> Result<Slot, SqlError> {
        let slot = self
            .slot_named(txn, name)
            .await?
            .ok_or_else(|| no_slot(name))?;
        let other = slot.holder.filter(|holder| *holder != token.holder);
        let pid = match slot.needs_holder() {
            true => other.map(|holder| holder.pid),
            false => self.active_pid(other).await,
        };
        pid.map_or(Ok(slot), |pid| {
            let message = format!("replication slot \"{name}\" is active for PID {pid}");
            Err(SqlError::new(SqlState::OBJECT_IN_USE, message))
        })
    }

    /// The token of a temporary slot of the session, or else a new one.
    fn token_for(
        self: &Arc<Self>,
        shared: &SharedSession,
        name: &str,
    ) -> Result<Arc<Token>, SqlError> {
        let slots = SessionHolds::of(shared)?.slots.lock();
        match slots.iter().find(|(own, _)| own == name) {
            Some((_, token)) => Ok(Arc::clone(token)),
            None => self.token(shared.pid).map(Arc::new),
        }
    }

    /// Takes a slot of the session's database until the result is dropped.
    pub(crate) async fn acquire_slot(
        self: &Arc<Self>,
        shared: &SharedSession,
        name: &str,
    ) -> Result<HeldSlot, SqlError> {
        let token = self.token_for(shared, name)?;
        let own = &*token;
        let slot = state::update(&shared.engine, |txn| async move {
            let mut slot = self.free_slot(&txn, name, own).await?;
            check_database(&slot, shared)?;
            slot.holder = Some(own.holder);
            slot.put(&txn).map(|()| slot)
        });
        Ok(HeldSlot {
            slot: slot.await?,
            token,
        })
    }

    /// Drops a slot of any database. With `waits`, it waits for the holder to leave.
    pub(crate) async fn drop_slot(
        self: &Arc<Self>,
        shared: &SharedSession,
        name: &str,
        waits: bool,
    ) -> Result<(), SqlError> {
        let token = self.token_for(shared, name)?;
        let own = &*token;
        loop {
            let dropping = state::update(&shared.engine, |txn| async move {
                self.free_slot(&txn, name, own).await?.delete(&txn)
            });
            match dropping.await {
                Err(error) if waits && error.state == SqlState::OBJECT_IN_USE => {}
                dropped => break dropped?,
            }
            tokio::time::sleep(RELEASE_INTERVAL).await;
        }
        SessionHolds::of(shared)?
            .slots
            .lock()
            .retain(|(own, _)| own != name);
        Ok(())
    }
}

fn check_database(slot: &Slot, shared: &SharedSession) -> Result<(), SqlError> {
    if slot.database == shared.catalog.database {
        return Ok(());
    }
    let message = format!(
        "replication slot \"{}\" was not created in this database",
        slot.name
    );
    Err(SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        message,
    ))
}
