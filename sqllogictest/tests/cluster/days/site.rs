//! [`Site`]: the machines of a cluster, and what an operator does with them. The tests of this module run
//! operational fault scenarios on a site, in random order and under write load.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use pontoon_sqllogictest::server::{
    NodeHost, PontoonNode, SmallDisk, kill_command, pontoon_binary, report_skip,
};
use pontoon_sqllogictest::wire::Client;

use super::clients::Clients;
use crate::clock::{self, Clock};
use crate::operational_faults::assert_no_errors_or_debug_output;
use crate::{retry, wait_for};

/// A node with its disk and its clock.
pub(super) struct Machine {
    /// The name of the node in the cluster.
    pub(super) name: String,
    pub(super) node: PontoonNode,
    pub(super) disk: SmallDisk,
    pub(super) clock: Clock,
    /// How the node's processes are started, so that they see `clock`.
    host: NodeHost,
}

pub(super) struct Site {
    pub(super) clients: Clients,
    pub(super) machines: Vec<Machine>,
    /// Seconds by which all clocks are ahead.
    pub(super) ahead: i64,
    /// The number of machines created so far, including removed ones.
    made: usize,
    /// The path of the shared library that is preloaded into each node to shift its clock.
    clock_library: String,
    folder: tempfile::TempDir,
}

impl Site {
    /// Starts one node per disk size, given in megabytes; `None` if the disks cannot be mounted.
    pub(super) fn start(disks: &[u32]) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        if SmallDisk::mount(&folder.path().join("probe"), 1).is_none() {
            report_skip("mounting a small file system needs root");
            return None;
        }
        let mut site = Self {
            clients: Clients::default(),
            machines: Vec::new(),
            ahead: 0,
            made: 0,
            clock_library: clock::compile(folder.path()),
            folder,
        };
        disks.iter().for_each(|megabytes| site.add(*megabytes));
        site.wait_until_healthy();
        site.clients.take_longest_stall();
        Some(site)
    }

    pub(super) fn count(&self) -> usize {
        self.machines.len()
    }

    /// Joins a new node through the first one, which must be running; or bootstraps the cluster.
    pub(super) fn add(&mut self, megabytes: u32) {
        self.made += 1;
        let name = format!("n{}", self.made);
        let path = self.folder.path().join(&name);
        let disk = SmallDisk::mount(&path.with_extension("disk"), megabytes).unwrap();
        // The text log is on another file system, so it is still written when the disk is full.
        fs::create_dir(disk.path().join("data")).unwrap();
        symlink(disk.path().join("data"), &path).unwrap();
        let (clock, host) = clock::make(&path.with_extension("clock"), &self.clock_library);
        clock.set_ahead(self.ahead);
        let join = self.machines.first().map(|first| {
            let token = first.cli(&["node", "token"]).trim().to_owned();
            (first.node.rpc_address(), token)
        });
        let flags = join
            .iter()
            .flat_map(|(at, token)| ["--join", at, "--join-token", token]);
        let flags: Vec<&str> = flags.collect();
        let mut node = PontoonNode::start_at(host.clone(), &path, &flags).unwrap();
        node.set_flags(&[]);
        if join.is_none() {
            Clients::create_tables(&mut Client::connect(&node.address()).unwrap());
        }
        self.clients.start(node.address());
        self.machines.push(Machine {
            name,
            node,
            disk,
            clock,
            host,
        });
    }

    /// Removes a machine from the site, and stops its client.
    pub(super) fn take(&mut self, place: usize) -> Machine {
        let machine = self.machines.remove(place);
        self.clients.stop(&machine.node.address());
        machine
    }

    /// Waits until each node reports all nodes alive and writable, and each range has three live voters that
    /// are caught up.
    pub(super) fn wait_until_healthy(&mut self) {
        let healthy = format!("all {} nodes answer\n", self.count());
        for machine in &mut self.machines {
            assert!(machine.node.is_alive(), "{} has exited", machine.name);
            machine.wait_for_status(&healthy);
            wait_for("ok\n", || {
                machine.node.admin_page("/health?scope=write").unwrap()
            });
        }
        // In `moves`, 'missing' is a span of keys that no range leader reports.
        let unhealthy = "SELECT '[' || concat_ws(', ', \
            (SELECT string_agg(m::text, ' ') FROM pontoon_internal.moves m WHERE what IN ('stuck', 'missing')), \
            (SELECT string_agg(r::text, ' ') FROM (SELECT range_id, array_agg(entries_behind) FROM pontoon_internal.replicas \
                JOIN pontoon_internal.nodes USING (node_id) GROUP BY 1 \
                HAVING count(*) FILTER (WHERE is_voter AND is_live AND entries_behind < 100) < 3) r)) || ']'";
        let first = self.machines[0].node.address();
        wait_for("[]", || {
            retry(|| Client::connect(&first)?.scalar(unhealthy)).unwrap()
        });
        self.clients.wait_for_writes(10);
    }

    /// The merged logs of all current and removed nodes, each line prefixed with the name of its node.
    fn logs(&self) -> String {
        let mut lines = BTreeSet::new();
        for number in 1..=self.made {
            let log = fs::read_to_string(self.folder.path().join(format!("n{number}.log")));
            let log = log.unwrap_or_default();
            lines.extend(log.lines().map(|line| (line.to_owned(), number)));
        }
        lines
            .iter()
            .map(|(line, number)| format!("n{number} {line}\n"))
            .collect()
    }

    /// Checks the data and the logs.
    pub(super) fn finish(mut self) {
        let addresses: Vec<_> = self
            .machines
            .iter()
            .map(|machine| machine.node.address())
            .collect();
        self.clients.check(&addresses);
        assert_no_errors_or_debug_output(&self.logs());
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for machine in &self.machines {
                println!(
                    "{}",
                    machine.node.admin_page("/cluster").unwrap_or_default()
                );
            }
        }
        println!("{}", self.logs());
    }
}

impl Machine {
    /// Runs a `pontoon` command against this node, with this machine's clock, and returns its output.
    pub(super) fn cli(&self, words: &[&str]) -> String {
        let mut command = Command::new("timeout");
        command
            .arg("180")
            .args(&self.host.wrapper)
            .arg(pontoon_binary())
            .args(words);
        command.arg("--data-dir").arg(self.node.data_dir());
        let done = command
            .args(["--host", &self.node.rpc_address()])
            .output()
            .unwrap();
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    }

    pub(super) fn wait_for_status(&self, what: &str) -> String {
        wait_for(what, || self.cli(&["node", "status"]))
    }

    pub(super) fn client(&self) -> Client {
        retry(|| Client::connect(&self.node.address()))
    }

    pub(super) fn signal(&self, name: &str) {
        let mut kill = kill_command();
        assert!(
            kill.args([name, &self.node.pid().to_string()])
                .status()
                .unwrap()
                .success()
        );
    }

    /// Stops the node gracefully, and starts it again.
    pub(super) fn restart(&mut self) {
        self.node.terminate().unwrap();
        assert_eq!(self.node.wait_for_exit().unwrap(), Some(0), "{}", self.name);
        self.node.start_again().unwrap();
    }
}
