//! Changes the wall clocks of single nodes, through a preloaded library.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use pontoon_sqllogictest::server::{NodeHost, PontoonNode};

use super::Cluster;

const SOURCE: &str = include_str!("clock.c");

/// The clock of one node.
#[derive(Debug)]
pub(super) struct Clock {
    ahead: File,
}

impl Clock {
    /// Sets the clock's offset from the machine's clock, in seconds. A negative offset sets it behind.
    pub(super) fn set_ahead(&self, seconds: i64) {
        self.ahead.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
    }
}

/// Compiles the library into a folder, and returns its path.
pub(super) fn compile(folder: &Path) -> String {
    let source = folder.join("clock.c");
    fs::write(&source, SOURCE).unwrap();
    let library = folder.join("clock.so");
    let library = library.to_str().unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-o", library]);
    compiler.arg(source);
    assert!(compiler.status().unwrap().success());
    library.to_owned()
}

/// Starts three nodes, each with a separately adjustable clock.
pub(super) fn start_cluster() -> (Cluster, Vec<Clock>) {
    let folder = tempfile::tempdir().unwrap();
    let library = &compile(folder.path());
    let (mut nodes, mut clocks) = (Vec::<PontoonNode>::new(), Vec::new());
    for number in 1..=3 {
        let path = folder.path().join(format!("n{number}"));
        let (clock, host) = make(&path.with_extension("clock"), library);
        let first = nodes.first().map(PontoonNode::rpc_address);
        let mut flags = vec!["--insecure"];
        flags.extend(first.iter().flat_map(|first| ["--join", first]));
        nodes.push(PontoonNode::start_at(host, &path, &flags).unwrap());
        clocks.push(clock);
    }
    (Cluster { nodes, folder }, clocks)
}

/// Creates a clock whose offset is stored in the file `path`, and a host that runs processes with it.
pub(super) fn make(path: &Path, library: &str) -> (Clock, NodeHost) {
    fs::write(path, 0_i64.to_ne_bytes()).unwrap();
    let ahead = File::options().write(true).open(path).unwrap();
    let wrapper = vec![
        "env".to_owned(),
        format!("LD_PRELOAD={library}"),
        format!("PONTOON_TEST_CLOCK={}", path.display()),
    ];
    let host = NodeHost {
        wrapper,
        ..NodeHost::local()
    };
    (Clock { ahead }, host)
}
