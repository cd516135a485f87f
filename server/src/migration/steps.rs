//! The steps of a move, in their order.

use std::path::PathBuf;
use std::time::Instant;

use pontoon_client::ConnectionParameters;

use super::fence::{self, FENCE};
use super::link::{self, ARRIVAL_TIME_MAX, Link};
use super::side::{Place, Result, Side, refuse};
use super::state::{Stage, State};
use super::survey::{self, MOVED_TABLES, Survey};
use super::{compare, setup};
use crate::files::Report;

const PAUSE_ATTEMPTS: usize = 5;
/// The advisory lock that a command holds in the target's database.
const LOCK_KEY: i64 = 0x706f_6e74_6d69_6772;

/// How far a command goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Goal {
    /// Lists what would not move, and changes nothing.
    Check,
    /// The side that takes no writes follows the other, and is compared with it.
    Follow,
    /// The target takes the writes.
    CutOver,
    /// The source takes them again.
    Back,
    /// Nothing follows any more.
    Finish,
}

/// What `pontoon migrate` is asked.
pub(crate) struct MigrationOptions {
    pub(crate) goal: Goal,
    pub(crate) source: ConnectionParameters,
    pub(crate) target: ConnectionParameters,
    /// `HOST:PORT` of each side as the other knows it.
    pub(crate) source_address: Option<String>,
    pub(crate) target_address: Option<String>,
    pub(crate) pg_dump: Option<PathBuf>,
    pub(crate) skips_unsupported: bool,
    pub(crate) compares: bool,
    pub(crate) has_way_back: bool,
    pub(crate) report: Report,
    /// Takes each line of the result.
    pub(crate) print: fn(&str),
}

impl MigrationOptions {
    /// How the other side connects to this one.
    fn way_to(&self, place: Place) -> ConnectionParameters {
        let (mut way, address) = match place {
            Place::Source => (self.source.clone(), &self.source_address),
            Place::Target => (self.target.clone(), &self.target_address),
        };
        // The password file knows the server by the address that this command uses.
        let password = way.address().and_then(|own| way.password(&own));
        way.add("password", &password.unwrap_or_default());
        if let Some(address) = address {
            way.remove("host");
            way.remove("port");
            way.add_host(address);
        }
        way
    }
}

/// Does what is left to reach the goal.
pub(crate) fn migrate(options: &MigrationOptions) -> Result<()> {
    let mut source = Side::open(Place::Source, &options.source)?;
    let (mut target, exists) = setup::open_target(&options.target)?;
    if exists {
        claim(&mut target)?;
    }
    let state = match (State::read(&mut target)?, options.goal) {
        (None, Goal::Back | Goal::Finish) => {
            return refuse("no move into this database is in progress");
        }
        (None, _) => match begin(options, &mut source, &mut target, exists)? {
            Some(state) => state,
            None => return Ok(()),
        },
        (Some(state), _) if state.source != survey::identity(&mut source)? => {
            return refuse(
                "the target's database is being moved from another source\nName that with --from, or a new database with --database.",
            );
        }
        (Some(_), Goal::Check) => {
            return refuse(
                "the move has begun already\nRun the command without --check to continue it.",
            );
        }
        (Some(state), _) => state,
    };
    Move {
        options,
        source,
        target,
        state,
    }
    .run()
}

fn claim(target: &mut Side) -> Result<()> {
    match target.value(&format!("SELECT pg_try_advisory_lock({LOCK_KEY})"))? == "t" {
        true => Ok(()),
        false => refuse("another pontoon migrate is at work in the target's database"),
    }
}

/// Checks the source, and gives the target its schema. `None` if the check is the goal.
fn begin(
    options: &MigrationOptions,
    source: &mut Side,
    target: &mut Side,
    exists: bool,
) -> Result<Option<State>> {
    let (report, print) = (options.report, options.print);
    setup::check_target(target)?;
    if source.has_schema(FENCE)?
        || source.has("pg_publication WHERE pubname = 'pontoon_migrate'")?
    {
        return refuse(format!(
            "the source is part of another move\nEnd that with --finish. If its target is gone, drop the source's \
             publication and slot pontoon_migrate*, and its schema {FENCE}."
        ));
    }
    let survey = Survey::of(source, options.pg_dump.as_deref())?;
    let mut omissions = setup::create_objects(source, target, &survey, report)?;
    target.run("ROLLBACK")?;
    omissions.extend_from_slice(&survey.omissions);
    survey.notes.iter().for_each(|note| report.note(note));
    omissions
        .iter()
        .for_each(|omission| print(&format!("does not move: {omission}")));
    if !omissions.is_empty() && !options.skips_unsupported {
        return refuse(
            "not all of the source can move, and nothing is changed\nChange these objects, or go without them: --skip-unsupported.",
        );
    }
    print(&format!("checked: {} tables can move", survey.tables.len()));
    if options.goal == Goal::Check {
        return Ok(None);
    }
    if !exists {
        setup::create_database(
            target,
            &options.target.address().or_else(refuse)?.database,
            &survey,
        )?;
        *target = Side::open(Place::Target, &options.target)?;
        claim(target)?;
    }
    let refused = setup::create_objects(source, target, &survey, report)?;
    if let Some(new) = refused.iter().find(|own| !omissions.contains(own)) {
        return refuse(format!(
            "the target refuses what it has accepted in the check: {new}"
        ));
    }
    let created = target.relations(MOVED_TABLES)?;
    let (tables, left_out): (Vec<_>, _) = survey
        .tables
        .into_iter()
        .partition(|table| created.contains(table));
    let state = State {
        source: survey::identity(source)?,
        stage: Stage::Copying,
        slot: format!("pontoon_migrate_{:08x}", rand::random::<u32>()),
        keyless: survey
            .keyless
            .into_iter()
            .filter(|(table, _)| tables.contains(table))
            .collect(),
        tables,
        left_out,
        is_linked: true,
    };
    state.create(target)?;
    let writable = fence::writable(target)?;
    fence::raise(target, &writable, "it is still being moved in")?;
    target.run("COMMIT")?;
    print("created the roles and the schema");
    Ok(Some(state))
}

/// A move that has begun.
struct Move<'a> {
    options: &'a MigrationOptions,
    source: Side,
    target: Side,
    state: State,
}

/// The writers of a side wait for the locks of this session.
struct Pause {
    holder: Side,
    tables: Vec<String>,
    since: Instant,
}

impl Move<'_> {
    fn link(&mut self, leader: Place) -> Link<'_> {
        let (source, target, state) = (&mut self.source, &mut self.target, &self.state);
        match leader {
            Place::Source => Link {
                from: source,
                to: target,
                state,
            },
            Place::Target => Link {
                from: target,
                to: source,
                state,
            },
        }
    }

    fn enter(&mut self, stage: Stage) -> Result<()> {
        self.state.stage = stage;
        self.state.write(&mut self.target)
    }

    fn run(&mut self) -> Result<()> {
        let (goal, print) = (self.options.goal, self.options.print);
        let stage = self.state.stage;
        let leader = match stage {
            Stage::Copying if goal == Goal::Finish => Place::Source,
            Stage::Copying => self.copy().map(|()| Place::Source)?,
            Stage::Leading(leader) => self.settle(leader).map(|()| leader)?,
            Stage::Switching(to) if fence::is_raised(self.link(to).to)? => {
                self.complete_switch(to, Instant::now()).map(|()| to)?
            }
            // The fence has not committed.
            Stage::Switching(to) => {
                self.enter(Stage::Leading(to.other()))?;
                self.settle(to.other()).map(|()| to.other())?
            }
        };
        let wanted = match goal {
            Goal::Finish => return self.finish(leader),
            Goal::CutOver => Place::Target,
            Goal::Back => Place::Source,
            Goal::Check | Goal::Follow => leader,
        };
        if !self.state.is_linked && wanted != leader {
            return refuse(format!(
                "{} has not followed since the switch, which was made with --no-way-back",
                wanted.name()
            ));
        }
        if self.state.is_linked && (wanted != leader || goal == Goal::Follow) {
            self.verify(leader)?;
        }
        if wanted != leader {
            self.switch(wanted)?;
        }
        print(match (wanted, self.state.is_linked) {
            (Place::Source, true) => {
                "the source takes the writes, and the target follows. Next: --cut-over, or --finish to give up."
            }
            (Place::Target, true) => {
                "the target takes the writes, and the source follows. Next: --finish, or --back to return."
            }
            (Place::Source, false) => "the source takes the writes. Next: --finish.",
            (Place::Target, false) => "the target takes the writes. Next: --finish.",
        });
        Ok(())
    }

    fn copy(&mut self) -> Result<()> {
        let (options, mut link) = (self.options, self.link(Place::Source));
        link.prepare(&options.way_to(Place::Source), true)?;
        // A new slot would lack the changes since the first tables were copied.
        if !link.to.has("pg_subscription_rel WHERE srsubstate <> 'i'")? {
            link.create_slot()?;
        }
        link.enable()?;
        link.await_copy(options.report)?;
        link.refresh_views()?;
        (options.print)(&format!("copied {} tables", self.state.tables.len()));
        self.enter(Stage::Leading(Place::Source))
    }

    /// Stops the writers of the leader at a moment when the follower has all their commits.
    fn pause(&mut self, leader: Place) -> Result<Pause> {
        let (report, mut link) = (self.options.report, self.link(leader));
        let (mut holder, tables) = (link.from.twin()?, fence::writable(link.from)?);
        for _ in 0..PAUSE_ATTEMPTS {
            link.approach(report)?;
            let since = fence::lock(&mut holder, tables.clone(), "SHARE ROW EXCLUSIVE")?;
            if link.arrive(Instant::now() + ARRIVAL_TIME_MAX)? {
                return Ok(Pause {
                    holder,
                    tables,
                    since,
                });
            }
            holder.run("ROLLBACK")?;
        }
        refuse(format!(
            "{} does not catch up within a short pause of the writes\nRun the command again under less load.",
            leader.other().name()
        ))
    }

    /// Checks that both sides have the same columns and, at one moment, the same rows.
    fn verify(&mut self, leader: Place) -> Result<()> {
        let (options, link) = (self.options, self.link(leader));
        let columns =
            compare::common_columns(link.from, link.to, &link.state.tables, &link.state.left_out)?;
        if !options.compares {
            return self.link(leader).approach(options.report);
        }
        let mut pause = self.pause(leader)?;
        compare::take_snapshot(&mut self.source)?;
        compare::take_snapshot(&mut self.target)?;
        pause.holder.run("ROLLBACK")?;
        let paused = pause.since.elapsed().as_secs_f64();
        let rows = compare::compare(
            [&mut self.source, &mut self.target],
            &columns,
            options.report,
        )?;
        (options.print)(&format!(
            "compared {rows} rows: both sides are equal (writes paused for {paused:.1} s)"
        ));
        Ok(())
    }

    /// Moves the writes to the other side. All that may wait for other transactions comes before the fence.
    fn switch(&mut self, to: Place) -> Result<()> {
        let options = self.options;
        survey::check_no_subscriber(self.link(to).to)?;
        if options.has_way_back {
            if to == Place::Target
                && !options.skips_unsupported
                && let Some(reason) = survey::blocks_way_back(&mut self.source)?
            {
                return refuse(format!(
                    "{reason}\nIf their rows never change, add --skip-unsupported. Or go without a way back: --no-way-back."
                ));
            }
            self.link(to).prepare(&options.way_to(to), false)?;
            self.link(to).create_slot()?;
        }
        let from = to.other();
        // The slot would keep the log until the next command.
        let mut pause = self
            .pause(from)
            .inspect_err(|_| drop(self.link(to).cut()))?;
        let link = self.link(from);
        compare::common_columns(link.from, link.to, &link.state.tables, &link.state.left_out)?;
        fence::raise(&mut pause.holder, &pause.tables, "it has moved")?;
        self.enter(Stage::Switching(to))?;
        pause.holder.run("COMMIT")?;
        self.complete_switch(to, pause.since)
    }

    /// Runs while neither side takes writes.
    fn complete_switch(&mut self, to: Place, since: Instant) -> Result<()> {
        let (options, from) = (self.options, to.other());
        self.link(from).copy_sequences()?;
        self.link(from).cut()?;
        self.state.is_linked = self.link(to).has_subscription()?;
        if self.state.is_linked {
            self.link(to).skip_to_present()?;
        }
        self.enter(Stage::Leading(to))?;
        fence::lower(self.link(to).from)?;
        (options.print)(&format!(
            "switched to {} (writes paused for {:.1} s)",
            to.name(),
            since.elapsed().as_secs_f64()
        ));
        self.settle(to)
    }

    /// What follows the decision that a side leads.
    fn settle(&mut self, leader: Place) -> Result<()> {
        let mut link = self.link(leader);
        fence::lower(link.from)?;
        if link.has_subscription()? {
            link.enable()?;
        }
        fence::remove(link.from, false)?;
        // What a switch has prepared before it was given up.
        self.link(leader.other()).cut()
    }

    fn finish(&mut self, leader: Place) -> Result<()> {
        self.link(leader).cut()?;
        self.link(leader.other()).cut()?;
        fence::remove(self.link(leader).from, true)?;
        link::unpublish(&mut self.source, &self.state)?;
        link::unpublish(&mut self.target, &self.state)?;
        State::remove(&mut self.target)?;
        let (leader, other) = (leader.name(), leader.other().name());
        (self.options.print)(&format!(
            "finished: {leader} goes on alone. Drop the database of {other}; it refuses writes until DROP SCHEMA {FENCE} CASCADE."
        ));
        Ok(())
    }
}
