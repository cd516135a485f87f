//! The injected faults, each with the operator's response.

use std::fs;
use std::time::{Duration, Instant};

use rand::Rng;
use rand::rngs::SmallRng;

use super::disks;
use super::site::Site;

const DAY_SECONDS: i64 = 86_400;
/// The size of each disk. Logs, journals and the reserve take half of it.
pub(super) const DISK_MB: u32 = 600;

pub(super) struct Day<'a> {
    pub(super) site: &'a mut Site,
    pub(super) random: &'a mut SmallRng,
    /// Some faults last until replicas are rebuilt.
    pub(super) is_long: bool,
}

type Event = fn(&mut Day<'_>);

pub(super) const DAYS: [(&str, Event); 10] = [
    ("a node is killed", kill_one),
    ("a majority is killed", kill_majority),
    ("a node is frozen", freeze),
    ("a node is lost and replaced", replace),
    ("a node comes or goes", resize),
    ("a node is drained and restarted", drain),
    ("another program fills a disk", fill_one_disk),
    ("a table fills the disks", fill_with_rows),
    ("a clock is wrong", set_clock),
    ("certificates are renewed", renew_certificates),
];

impl Day<'_> {
    /// Chooses a machine, and puts it last.
    fn choose(&mut self) -> usize {
        let last = self.site.count() - 1;
        self.site
            .machines
            .swap(self.random.random_range(0..=last), last);
        last
    }

    /// The other nodes keep writing during a fault.
    fn write_on(&mut self) {
        let seconds = [0, 2, 5, 10, 20, 70][self.random.random_range(0..6)];
        let (since, time) = (Instant::now(), Duration::from_secs(seconds));
        self.site.clients.wait_for_writes(20);
        while self.is_long && since.elapsed() < time {
            self.site.clients.wait_for_writes(20);
        }
    }

    /// Waits until the first `living` nodes name the others as silent.
    fn wait_until_named(&self, living: usize) {
        let (since, (living, dead)) = (Instant::now(), self.site.machines.split_at(living));
        let mut names: Vec<&str> = dead.iter().map(|of| of.name.as_str()).collect();
        names.sort_by_key(|name| (name.len(), *name));
        let sentence = match names.split_last().unwrap() {
            (only, []) => format!("{only} has not answered"),
            (last, others) => format!("{} and {last} have not answered", others.join(", ")),
        };
        for machine in living {
            machine.wait_for_status(&sentence);
        }
        println!("    named after {:.1?}", since.elapsed());
    }
}

fn kill_one(day: &mut Day<'_>) {
    let chosen = day.choose();
    day.site.machines[chosen].node.kill9().unwrap();
    day.wait_until_named(chosen);
    day.write_on();
    day.site.machines[chosen].node.start_again().unwrap();
}

fn kill_majority(day: &mut Day<'_>) {
    day.choose();
    let living = (day.site.count() - 1) / 2;
    for machine in &mut day.site.machines[living..] {
        machine.node.kill9().unwrap();
    }
    day.wait_until_named(living);
    for machine in &mut day.site.machines[living..] {
        machine.node.spawn_again().unwrap();
    }
}

fn freeze(day: &mut Day<'_>) {
    let chosen = day.choose();
    day.site.machines[chosen].signal("-STOP");
    day.wait_until_named(chosen);
    day.write_on();
    day.site.machines[chosen].signal("-CONT");
}

fn decommission(site: &Site, name: &str) {
    let said = site.machines[0].ask(&["node", "decommission", name]);
    assert!(said.contains("has left the cluster for good"), "{said}");
}

fn replace(day: &mut Day<'_>) {
    let chosen = day.choose();
    let name = day.site.take(chosen).name;
    day.write_on();
    day.site.add(DISK_MB);
    decommission(day.site, &name);
}

fn resize(day: &mut Day<'_>) {
    let chosen = day.choose();
    let grows = day.random.random_bool(0.5);
    if day.site.count() == 3 || (day.site.count() == 4 && grows) {
        return day.site.add(DISK_MB);
    }
    decommission(day.site, &day.site.machines[chosen].name);
    assert_eq!(day.site.take(chosen).node.wait_for_exit().unwrap(), Some(0));
}

fn drain(day: &mut Day<'_>) {
    let chosen = day.choose();
    let said = day.site.machines[chosen].ask(&["node", "drain"]);
    assert!(said.contains("leads nothing any more"), "{said}");
    day.site.machines[chosen].restart();
}

fn fill_one_disk(day: &mut Day<'_>) {
    let chosen = day.choose();
    let machine = &day.site.machines[chosen];
    let sentence = format!("the disk of {} is full, and writes go on", machine.name);
    crate::wait_for(&sentence, || {
        // The program also takes the space that the node frees meanwhile.
        machine.disk.fill().unwrap();
        day.site.machines[0].ask(&["node", "status"])
    });
    day.write_on();
    day.site.machines[chosen].disk.free().unwrap();
}

fn fill_with_rows(day: &mut Day<'_>) {
    let chosen = day.choose();
    let machine = &day.site.machines[chosen];
    disks::fill_with_rows(machine);
    disks::drop_and_insert_again(machine);
}

fn set_clock(day: &mut Day<'_>) {
    let chosen = day.choose();
    let wrong = day.site.ahead + day.random.random_range(-DAY_SECONDS / 4..DAY_SECONDS / 4);
    day.site.machines[chosen].clock.set_ahead(wrong);
    day.write_on();
    day.site.machines[chosen].clock.set_ahead(day.site.ahead);
}

/// Two thirds of a year pass. A node looks at its certificate daily, and when it starts.
fn renew_certificates(day: &mut Day<'_>) {
    let site = &mut *day.site;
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
}

#[test]
fn five_nodes_become_three() {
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
        site.wait_until_well();
    }
    site.finish();
}
