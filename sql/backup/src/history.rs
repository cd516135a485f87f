//! [`History`]: the right of one line of commits to write a set of series.
//!
//! Copies of a data directory share the cluster's id and its past, and then commit different rows. So a cluster names
//! its series after a *history*, which it draws for each location. Before it writes, it takes the history's next
//! *turn*: it commits a random token, and then creates the turn's file with that token. The location accepts one file
//! for each turn, so of two copies one fails, and begins a new history.
//!
//! Invariant: the timestamp of each file precedes the commit of a turn that the location has granted. The tokens of
//! the granted turns were committed one after the other by one line of commits, so all files record that line.

use std::sync::atomic::{AtomicBool, Ordering};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::store::rows;
use pontoon_engine::jobs::{Job, backup_history_key, is_transient};
use pontoon_engine::{BackupStatus, Engine};
use pontoon_kv::{EventKind, Feature, Timestamp, Txn, TxnOptions};
use serde::{Deserialize, Serialize};

use super::files::inventory::Series;
use super::files::names::{follows_path, history_folder, history_of, turn_in, turn_path};
use super::files::target::Target;
use super::questions::{DataDirectories, data_directories};
use super::report;
use super::scope::Scope;

/// Attempts of a transaction that conflicts with the cluster's other backups to the location.
const ATTEMPTS_MAX: u32 = 20;
/// The latest turns whose files stay.
const TURNS_KEPT: u64 = 8;

/// Why a history begins, with the kind of its event.
type Reason = (EventKind, &'static str);

/// An earlier history whose data this cluster continues.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Predecessor {
    pub(super) name: String,
    /// If it has a later moment, its own cluster still runs.
    pub(super) until: Timestamp,
}

/// The cluster's row for one location.
#[derive(Clone, Serialize, Deserialize)]
struct StoredHistory {
    name: String,
    /// The last turn that was committed; 0 before the first. Only this one may still lack its file.
    turn: u64,
    token: String,
    previous_token: String,
    /// A copy of the cluster has none of them.
    directories: DataDirectories,
    predecessors: Vec<Predecessor>,
}

/// What the location says of a [`StoredHistory`].
#[derive(PartialEq)]
enum Standing {
    Current,
    /// The file of its last turn is still to be created.
    Pending,
    /// Another copy has taken a turn, or the files of the turns are gone.
    Lost,
}

/// The id of the cluster, which is also the name of its history before [`Feature::BackupHistories`].
pub(super) fn cluster_name(engine: &Engine) -> String {
    format!("{:016x}", engine.db.node().cluster)
}

impl StoredHistory {
    fn new(engine: &Engine, predecessors: Vec<Predecessor>) -> Self {
        let own = engine
            .data_directory()
            .map(|directory| (engine.node().0, directory));
        Self {
            name: format!("{}_{:08x}", cluster_name(engine), rand::random::<u32>()),
            turn: 0,
            token: String::new(),
            previous_token: String::new(),
            directories: DataDirectories::from_iter(own),
            predecessors,
        }
    }

    async fn read(txn: &Txn, target: &Target) -> Result<Option<Self>, SqlError> {
        let row = txn.get(&backup_history_key(&target.access.id)).await?;
        row.as_deref().map(rows::decode).transpose()
    }

    fn put(&self, txn: &Txn, target: &Target) -> Result<(), SqlError> {
        Ok(txn.put(backup_history_key(&target.access.id), rows::encode(self)?)?)
    }

    async fn has_turn(&self, target: &Target, turn: u64, token: &str) -> Result<bool, SqlError> {
        let found = target.get_plain(&turn_path(&self.name, turn)).await?;
        Ok(found.is_some_and(|found| found == token))
    }

    async fn standing(&self, target: &Target) -> Result<Standing, SqlError> {
        let before = turn_path(&self.name, self.turn.saturating_sub(2));
        let folder = history_folder(&self.name);
        let files = target.list_after(&folder, &before).await?;
        let last = files.iter().filter_map(|file| turn_in(&file.path)).max();
        Ok(match (last, self.turn) {
            (None, 0) => Standing::Current,
            (None, 1) => Standing::Pending,
            (Some(last), turn)
                if last == turn && self.has_turn(target, last, &self.token).await? =>
            {
                Standing::Current
            }
            (Some(last), turn)
                if last + 1 == turn
                    && self.has_turn(target, last, &self.previous_token).await? =>
            {
                Standing::Pending
            }
            // An unmounted folder has no turns either.
            _ => target.check_present().await.map(|()| Standing::Lost)?,
        })
    }

    /// Creates the file of the last turn. Returns whether the location has it with this token.
    async fn claim(&self, target: &Target) -> Result<bool, SqlError> {
        let path = turn_path(&self.name, self.turn);
        target.create_plain(&path, &self.token).await
    }

    /// Whether each node that answers and is known has another data directory now.
    async fn is_copied(&self, engine: &Engine) -> Result<bool, SqlError> {
        if self.directories.get(&engine.node().0) == engine.data_directory().as_ref() {
            return Ok(false);
        }
        let present = data_directories(engine).await?;
        let compared = present
            .iter()
            .filter_map(|(node, new)| Some(self.directories.get(node)? == new));
        let are_same = Vec::from_iter(compared);
        Ok(!are_same.is_empty() && !are_same.contains(&true))
    }

    /// The history that replaces this one, and the reason; `None` if the cluster may continue this one.
    async fn successor(
        &self,
        engine: &Engine,
        target: &Target,
    ) -> Result<Option<(Self, Reason)>, SqlError> {
        if !self.name.starts_with(&cluster_name(engine)) {
            let (name, until) = (self.name.clone(), engine.db.now().await?);
            let new = Self::new(engine, vec![Predecessor { name, until }]);
            return Ok(Some((new, (EventKind::Backup, "the cluster was salvaged"))));
        }
        let reason = if self.is_copied(engine).await? {
            "the data directory was copied or moved"
        } else if self.standing(target).await? == Standing::Lost {
            "the location does not end with this cluster's last backup: a copy of the cluster has written there, \
             or one of the two was put back to an earlier state"
        } else {
            return Ok(None);
        };
        Ok(Some((
            Self::new(engine, Vec::new()),
            (EventKind::BackupFault, reason),
        )))
    }

    /// The cluster's first history at a location, and the reason why it leaves series without turns, if there are any.
    ///
    /// It never continues those: the node that writes them may be another copy, and ignores turns. They are its
    /// predecessors if they end where the stored status says, or if the caller `has_recorded` them up to now.
    async fn first(
        engine: &Engine,
        txn: &Txn,
        target: &Target,
        has_recorded: bool,
    ) -> Result<(Self, Option<Reason>), SqlError> {
        let name = cluster_name(engine);
        let known_ms = BackupStatus::read(txn).await?.restorable_until_ms;
        let all = match has_recorded || known_ms.is_some() {
            true => Series::list(target, "").await?,
            false => Vec::new(),
        };
        let earlier = all.iter().filter(|series| history_of(&series.name) == name);
        Ok(match earlier.filter_map(Series::last_moment).max() {
            None => (Self::new(engine, Vec::new()), None),
            Some(until) if has_recorded || Some(until.millis()) <= known_ms => (
                Self::new(engine, vec![Predecessor { name, until }]),
                Some((EventKind::Backup, "the cluster was upgraded")),
            ),
            Some(_) => (
                Self::new(engine, Vec::new()),
                Some((
                    EventKind::BackupFault,
                    "the location has later backups than this cluster knows of",
                )),
            ),
        })
    }
}

/// The name of the history that the cluster last had at a location.
pub(super) async fn own_name(engine: &Engine, target: &Target) -> Result<String, SqlError> {
    let stored = StoredHistory::read(&engine.begin_reading().await?, target).await?;
    Ok(stored.map_or_else(|| cluster_name(engine), |stored| stored.name))
}

/// Notes that the cluster continues the data of `series` since `until`, so that a schedule to that location expires it.
pub(super) async fn note_restored(
    engine: &Engine,
    target: &Target,
    series: &str,
    until: Timestamp,
) {
    let name = history_of(series);
    // A history of this cluster's id is its own, or that of a copy.
    if !engine.db.supports(Feature::BackupHistories) || name.starts_with(&cluster_name(engine)) {
        return;
    }
    let note = || async {
        let txn = engine.db.begin(TxnOptions::default()).await?;
        let mut stored = match StoredHistory::read(&txn, target).await? {
            Some(stored) => stored,
            None => StoredHistory::first(engine, &txn, target, false).await?.0,
        };
        let name = name.to_owned();
        stored.predecessors.retain(|earlier| earlier.name != name);
        stored.predecessors.push(Predecessor { name, until });
        stored.put(&txn, target)?;
        Ok::<_, SqlError>(txn.commit().await.map(drop)?)
    };
    for attempt in 1..=ATTEMPTS_MAX {
        match Box::pin(note()).await {
            Ok(()) => return,
            Err(error) if is_transient(&error) && attempt < ATTEMPTS_MAX => {}
            Err(error) => return tracing::warn!("series {series} will not expire: {error}"),
        }
    }
}

/// The history under which a job writes to a target.
pub(super) struct History<'a> {
    pub(super) job: &'a Job,
    pub(super) target: &'a Target,
    name: String,
    /// False while nodes of an earlier release may take the job over.
    has_turns: bool,
    is_lost: AtomicBool,
}

impl<'a> History<'a> {
    /// The cluster's history at the target, or a new one if it may not continue that. It writes no file.
    pub(super) async fn open(job: &'a Job, target: &'a Target) -> Result<Self, SqlError> {
        Self::reopen(job, target, false).await
    }

    /// [`Self::open`] for a job that knows whether it `has_recorded` segments under its present claim.
    pub(super) async fn reopen(
        job: &'a Job,
        target: &'a Target,
        has_recorded: bool,
    ) -> Result<Self, SqlError> {
        let has_turns = job.engine.db.supports(Feature::BackupHistories);
        let name = match has_turns {
            true => Box::pin(Self::settle(job, target, has_recorded)).await?,
            false => cluster_name(&job.engine),
        };
        Ok(Self {
            job,
            target,
            name,
            has_turns,
            is_lost: AtomicBool::new(false),
        })
    }

    async fn settle(job: &Job, target: &Target, has_recorded: bool) -> Result<String, SqlError> {
        let (engine, txn) = (&job.engine, job.begin().await?);
        let (new, reason) = match StoredHistory::read(&txn, target).await? {
            None => StoredHistory::first(engine, &txn, target, has_recorded).await?,
            Some(old) => match old.successor(engine, target).await? {
                Some((new, reason)) => (new, Some(reason)),
                None => return Ok(old.name),
            },
        };
        // If another job of this cluster has taken the turn that `old` lacks, this commit fails.
        new.put(&txn, target)?;
        txn.commit().await?;
        if let Some(reason) = reason {
            report::new_series(job, &target.access.location, &new.name, reason);
        }
        Ok(new.name)
    }

    /// The name of its series for a scope.
    pub(super) fn series(&self, scope: &Scope) -> String {
        scope.series(&self.name)
    }

    /// Fails once the job has to open the history again. The error is transient.
    pub(super) fn check(&self) -> Result<(), SqlError> {
        let is_outdated = !self.has_turns && self.job.engine.db.supports(Feature::BackupHistories);
        match is_outdated || self.is_lost.load(Ordering::Relaxed) {
            true => Err(self.lose()),
            false => Ok(()),
        }
    }

    fn lose(&self) -> SqlError {
        self.is_lost.store(true, Ordering::Relaxed);
        let message = format!("the cluster may no longer continue series {}", self.name);
        SqlError::new(SqlState::SERIALIZATION_FAILURE, message)
    }

    async fn stored(&self, txn: &Txn) -> Result<StoredHistory, SqlError> {
        let stored = StoredHistory::read(txn, self.target).await?;
        let stored = stored.filter(|stored| stored.name == self.name);
        stored.ok_or_else(|| self.lose())
    }

    /// Allows files of all timestamps up to now to be written.
    pub(super) async fn take_turn(&self) -> Result<(), SqlError> {
        let mut attempts = 0;
        loop {
            self.check()?;
            if !self.has_turns {
                return Ok(());
            }
            attempts += 1;
            match Box::pin(self.try_turn()).await {
                Err(error) if is_transient(&error) && attempts < ATTEMPTS_MAX => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_turn(&self) -> Result<(), SqlError> {
        let (engine, target, txn) = (&self.job.engine, self.target, self.job.begin().await?);
        let last = self.stored(&txn).await?;
        if !last.has_turn(target, last.turn, &last.token).await? {
            match last.standing(target).await? {
                Standing::Current => {}
                Standing::Pending if last.claim(target).await? => {}
                Standing::Pending | Standing::Lost => return Err(self.lose()),
            }
        }
        let before_turns = cluster_name(engine);
        let mut predecessors = last.predecessors.iter();
        if last.turn == 0
            && let Some(upgraded) = predecessors.find(|earlier| earlier.name == before_turns)
        {
            let path = follows_path(&self.name, upgraded.until);
            target.create_plain(&path, &upgraded.name).await?;
        }
        let next = StoredHistory {
            turn: last.turn + 1,
            token: format!("{:032x}", rand::random::<u128>()),
            previous_token: last.token.clone(),
            ..last
        };
        next.put(&txn, target)?;
        txn.commit().await?;
        match next.claim(target).await? {
            true => Ok(()),
            false => Err(self.lose()),
        }
    }

    /// Allows files to be deleted. A full location accepts no turn, so there it is enough that no copy has taken one.
    pub(super) async fn allow_removal(&self) -> Result<(), SqlError> {
        match self.take_turn().await {
            Err(error) if !is_transient(&error) && self.has_turns => {
                let stored = self.stored(&self.job.begin().await?).await?;
                match stored.standing(self.target).await? {
                    Standing::Current | Standing::Pending => Ok(()),
                    Standing::Lost => Err(self.lose()),
                }
            }
            outcome => outcome,
        }
    }

    /// Stores the data directories of nodes that have joined or moved.
    pub(super) async fn note_directories(&self) -> Result<(), SqlError> {
        if !self.has_turns {
            return Ok(());
        }
        let present = data_directories(&self.job.engine).await?;
        let txn = self.job.begin().await?;
        let mut stored = self.stored(&txn).await?;
        if present
            .iter()
            .all(|(node, new)| stored.directories.get(node) == Some(new))
        {
            return Ok(());
        }
        stored.directories.extend(present);
        stored.put(&txn, self.target)?;
        Ok(txn.commit().await.map(drop)?)
    }

    pub(super) async fn predecessors(&self) -> Result<Vec<Predecessor>, SqlError> {
        if !self.has_turns {
            return Ok(Vec::new());
        }
        let txn = self.job.engine.begin_reading().await?;
        Ok(self.stored(&txn).await?.predecessors)
    }

    /// The files of the turns that no check reads any more.
    pub(super) async fn old_turns(&self) -> Result<Vec<String>, SqlError> {
        let files = self.target.list(&history_folder(&self.name)).await?;
        let turns = files.into_iter();
        let turns =
            Vec::from_iter(turns.filter_map(|file| Some((turn_in(&file.path)?, file.path))));
        let last = turns.iter().map(|(turn, _)| *turn).max().unwrap_or(0);
        let old = turns
            .into_iter()
            .filter(|(turn, _)| turn + TURNS_KEPT <= last);
        Ok(old.map(|(_, path)| path).collect())
    }
}
