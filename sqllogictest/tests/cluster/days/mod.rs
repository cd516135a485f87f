//! Bad days one after the other, on three to five nodes with certificates, small disks and clocks of their
//! own, under writing clients. After each day the cluster must be well again; at the end nothing is lost.
//!
//! `PONTOON_DAYS_MINUTES=60` draws days for an hour, from `PONTOON_DAYS_SEED`. With `--nocapture` the tests
//! print each day, and the logs of all nodes in the order of time. Mounting the disks needs root.

mod clients;
mod disks;
mod events;
mod site;

use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use events::{DAYS, DISK_MB, Day};
use site::Site;

fn number_in(variable: &str) -> Option<u64> {
    std::env::var(variable)
        .ok()
        .map(|text| text.parse().unwrap())
}

#[test]
fn days_drawn_from_a_seed_lose_nothing() {
    let (seed, minutes) = (
        number_in("PONTOON_DAYS_SEED").unwrap_or(1),
        number_in("PONTOON_DAYS_MINUTES"),
    );
    let Some(mut site) = Site::start(&[DISK_MB; 3]) else {
        return;
    };
    let (began, mut random) = (Instant::now(), SmallRng::seed_from_u64(seed));
    let end = Duration::from_secs(60 * minutes.unwrap_or(0));
    loop {
        let mut days = DAYS;
        days.shuffle(&mut random);
        for (name, event) in days {
            let since = Instant::now();
            println!("{:.0?}: {name}, on {} nodes", began.elapsed(), site.count());
            event(&mut Day {
                site: &mut site,
                random: &mut random,
                is_long: minutes.is_some(),
            });
            site.wait_until_well();
            let pause = site.clients.take_longest_pause();
            println!(
                "    well after {:.1?}; no write for {pause:.1?} at most",
                since.elapsed()
            );
        }
        if began.elapsed() >= end {
            return site.finish();
        }
    }
}
