//! Runs operational fault scenarios in random order, under write load, on three to five nodes with
//! certificates, small disks and separate clocks. The cluster must be healthy again after each scenario, and
//! no acknowledged write may be lost.
//!
//! `PONTOON_DAYS_MINUTES=60` runs scenarios for an hour, seeded by `PONTOON_DAYS_SEED`. With `--nocapture`
//! the tests print each scenario, and the merged logs of all nodes. Mounting the disks needs root.

mod clients;
mod disks;
mod events;
mod site;

use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use events::{DISK_MB, SCENARIOS, Scenario};
use site::Site;

fn env_number(variable: &str) -> Option<u64> {
    std::env::var(variable)
        .ok()
        .map(|text| text.parse().unwrap())
}

#[test]
fn random_operational_faults_lose_no_acknowledged_write() {
    let (seed, minutes) = (
        env_number("PONTOON_DAYS_SEED").unwrap_or(1),
        env_number("PONTOON_DAYS_MINUTES"),
    );
    let Some(mut site) = Site::start(&[DISK_MB; 3]) else {
        return;
    };
    let (began, mut random) = (Instant::now(), SmallRng::seed_from_u64(seed));
    let end = Duration::from_secs(60 * minutes.unwrap_or(0));
    loop {
        let mut scenarios = SCENARIOS;
        scenarios.shuffle(&mut random);
        for (name, event) in scenarios {
            let since = Instant::now();
            println!("{:.0?}: {name}, on {} nodes", began.elapsed(), site.count());
            event(&mut Scenario {
                site: &mut site,
                random: &mut random,
                is_long: minutes.is_some(),
            });
            site.wait_until_healthy();
            let pause = site.clients.take_longest_stall();
            println!(
                "    healthy after {:.1?}; no write for {pause:.1?} at most",
                since.elapsed()
            );
        }
        if began.elapsed() >= end {
            return site.finish();
        }
    }
}
