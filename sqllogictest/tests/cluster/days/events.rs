//! The injected faults, each with the operator's response.

use std::fs;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::SmallRng;

use super::disks;
use super::site::Site;

const DAY_SECONDS: i64 = 86_400;
/// The size of each disk. The Raft log, the storage engine's journal and the reserve that
/// commits may not use take half of it.
pub(super) const DISK_MB: u32 = 600;

/// The context of one fault scenario.
pub(super) struct Scenario<'a> {
    pub(super) site: &'a mut Site,
    pub(super) random: &'a mut SmallRng,
    /// Whether faults may last long enough for replicas to be rebuilt.
    pub(super) is_long: bool,
}

type Event = fn(&mut Scenario<'_>);

pub(super) const SCENARIOS: [(&str, Event); 10] = [
    ("a node is killed", kill_one),
    ("a majority is killed", kill_majority),
    ("a node is frozen", freeze),
    ("a node is lost and replaced", replace),
    ("a node is added or removed", resize),
    ("a node is drained and restarted", drain),
    ("another program fills a disk", fill_one_disk),
    ("a table fills the disks", fill_with_rows),
    ("a clock is wrong", set_clock),
    ("certificates are renewed", renew_certificates),
];

impl Scenario<'_> {
    /// Picks a random machine, moves it to the end of the list, and returns its index.
    fn choose(&mut self) -> usize {
        let last = self.site.count() - 1;
        self.site
            .machines
            .swap(self.random.random_range(0..=last), last);
        last
    }

    /// The other nodes keep writing during a fault.
    fn keep_writing(&mut self) {
        let seconds = [0, 2, 5, 10, 20, 70][self.random.random_range(0..6)];
        let (since, time) = (Instant::now(), Duration::from_secs(seconds));
        self.site.clients.wait_for_writes(20);
        while self.is_long && since.elapsed() < time {
            self.site.clients.wait_for_writes(20);
        }
    }

    /// Waits until the first `living` nodes report the others as unresponsive.
    fn wait_until_reported(&self, living: usize) {
        let (since, (living, dead)) = (Instant::now(), self.site.machines.split_at(living));
        let mut names: Vec<&str> = dead.iter().map(|machine| machine.name.as_str()).collect();
        names.sort_by_key(|name| (name.len(), *name));
        let sentence = match names.split_last().unwrap() {
            (only, []) => format!("{only} has not answered"),
            (last, others) => format!("{} and {last} have not answered", others.join(", ")),
        };
        for machine in living {
            machine.wait_for_status(&sentence);
        }
        println!("    reported after {:.1?}", since.elapsed());
    }
}

fn kill_one(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    ctx.site.machines[chosen].node.kill9().unwrap();
    ctx.wait_until_reported(chosen);
    ctx.keep_writing();
    ctx.site.machines[chosen].node.start_again().unwrap();
}

fn kill_majority(ctx: &mut Scenario<'_>) {
    ctx.choose();
    let living = (ctx.site.count() - 1) / 2;
    for machine in &mut ctx.site.machines[living..] {
        machine.node.kill9().unwrap();
    }
    ctx.wait_until_reported(living);
    for machine in &mut ctx.site.machines[living..] {
        machine.node.spawn_again().unwrap();
    }
}

fn freeze(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    ctx.site.machines[chosen].signal("-STOP");
    ctx.wait_until_reported(chosen);
    ctx.keep_writing();
    ctx.site.machines[chosen].signal("-CONT");
}

fn decommission(site: &Site, name: &str) {
    let output_text = site.machines[0].cli(&["node", "decommission", name]);
    assert!(
        output_text.contains("was removed from the cluster"),
        "{output_text}"
    );
}

fn replace(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let name = ctx.site.take(chosen).name;
    ctx.keep_writing();
    ctx.site.add(DISK_MB);
    decommission(ctx.site, &name);
}

fn resize(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let grows = ctx.random.random_bool(0.5);
    if ctx.site.count() == 3 || (ctx.site.count() == 4 && grows) {
        return ctx.site.add(DISK_MB);
    }
    decommission(ctx.site, &ctx.site.machines[chosen].name);
    assert_eq!(ctx.site.take(chosen).node.wait_for_exit().unwrap(), Some(0));
}

fn drain(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let output_text = ctx.site.machines[chosen].cli(&["node", "drain"]);
    assert!(
        output_text.contains("no longer leads any range"),
        "{output_text}"
    );
    ctx.site.machines[chosen].restart();
}

fn fill_one_disk(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let machine = &ctx.site.machines[chosen];
    let sentence = format!("the disk of {} is full, and writes continue", machine.name);
    crate::wait_for(&sentence, || {
        // The program also takes the space that the node frees meanwhile.
        machine.disk.fill().unwrap();
        ctx.site.machines[0].cli(&["node", "status"])
    });
    ctx.keep_writing();
    ctx.site.machines[chosen].disk.free().unwrap();
}

fn fill_with_rows(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let machine = &ctx.site.machines[chosen];
    disks::fill_with_rows(machine);
    disks::drop_and_insert_again(machine);
}

fn set_clock(ctx: &mut Scenario<'_>) {
    let chosen = ctx.choose();
    let wrong = ctx.site.ahead + ctx.random.random_range(-DAY_SECONDS / 4..DAY_SECONDS / 4);
    ctx.site.machines[chosen].clock.set_ahead(wrong);
    ctx.keep_writing();
    ctx.site.machines[chosen].clock.set_ahead(ctx.site.ahead);
}

/// Advances all clocks by 250 days and restarts each node, which checks its certificate daily and at startup.
fn renew_certificates(ctx: &mut Scenario<'_>) {
    let site = &mut *ctx.site;
    site.ahead += 250 * DAY_SECONDS;
    site.machines
        .iter()
        .for_each(|machine| machine.clock.set_ahead(site.ahead));
    for machine in &mut site.machines {
        let path = machine.node.data_dir().join("certs/node.crt");
        let before = fs::read(&path).unwrap();
        machine.restart();
        crate::wait_for("true", || (fs::read(&path).unwrap() != before).to_string());
    }
    crate::wait_for("the cluster's time is", || {
        site.machines[0].cli(&["clock", "confirm"])
    });
}

#[test]
fn decommissioning_two_of_five_nodes_loses_no_write() {
    let Some(mut site) = Site::start(&[DISK_MB; 5]) else {
        return;
    };
    let votes = "SELECT count(*) FROM pontoon_internal.replicas WHERE range_id = 1 AND is_voter";
    crate::wait_for("5", || {
        crate::retry(|| site.machines[0].client().scalar(votes)).unwrap()
    });
    for last in [4, 3] {
        decommission(&site, &site.machines[last].name);
        assert_eq!(site.take(last).node.wait_for_exit().unwrap(), Some(0));
        site.wait_until_healthy();
    }
    site.finish();
}
