//! `pontoon debug bundle`: an archive of what a bug report needs.
//!
//! Invariant: it holds no row, statement, name of a table, key or password. So it has only the admin pages that need
//! no login, figures, and facts of the machine. It leaves out the log, which may quote statements.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{CommandFactory, Subcommand};
use flate2::Compression;
use flate2::write::GzEncoder;

use super::args::Arguments;
use super::contact::print_flushed;
use crate::console::ConsoleFolder;
use crate::history::{FIGURES, History, Resolution, now_ms};
use crate::node::Failure;

/// Longer than a health probe takes to fail.
const PAGE_TIME_MAX: Duration = Duration::from_secs(10);
/// The name in the archive and the route of each page.
const PAGES: [(&str, &str); 3] = [
    ("health.txt", "/health"),
    ("cluster.txt", "/cluster"),
    ("metrics.txt", "/metrics"),
];
const SYSTEM_FILES: [&str; 7] = [
    "/etc/os-release",
    "/proc/sys/kernel/osrelease",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/io",
    "/sys/fs/cgroup/memory.max",
    "/sys/fs/cgroup/cpu.max",
];
/// What a node creates in its directory. Other names may be the user's.
const OWN_FOLDERS: [&str; 3] = ["store", "certs", "console"];

/// The commands of `pontoon debug`.
#[derive(Subcommand, Debug)]
pub(crate) enum DebugCommand {
    /// Write an archive with the version, the machine, the health, the metrics and the last day's figures of a node,
    /// without users' data. Works with a node that is down.
    Bundle {
        /// Data directory of the node.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// The archive, which must not exist [default: pontoon-debug-TIME.tar.gz].
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
}

pub(super) fn run(DebugCommand::Bundle { data_dir, output }: &DebugCommand) -> Result<(), Failure> {
    let format = fs::read_to_string(data_dir.join("FORMAT")).map_err(|error| Failure::DataDir {
        path: data_dir.clone(),
        reason: match error.kind() {
            io::ErrorKind::NotFound => "it is not the data directory of a node".to_owned(),
            _ => error.to_string(),
        },
        advice: "Name a node's directory with --data-dir DIR, and run as the user that owns it.",
    })?;
    let folder = ConsoleFolder::of(data_dir);
    let mut files = vec![
        (
            "version.txt",
            Arguments::command().render_version() + &format,
        ),
        ("system.txt", system(data_dir)),
        ("folders.txt", folders(data_dir)),
        ("history.csv", history(&folder)),
    ];
    let mut report = String::new();
    for (name, route) in PAGES {
        let page = fetch(&folder, route).unwrap_or_else(|error| {
            report = format!("The node has not answered, so its pages are missing: {error}\n");
            format!("GET {route}: {error}\n")
        });
        files.push((name, page));
    }
    let default = || {
        chrono::Utc::now()
            .format("pontoon-debug-%Y%m%d-%H%M%S.tar.gz")
            .to_string()
            .into()
    };
    let path = output.clone().unwrap_or_else(default);
    let written = write_archive(&path, &files);
    written
        .map_err(|error| Failure::Message(format!("cannot write {}: {error}", path.display())))?;
    print_flushed(&format!(
        "{report}Wrote {}. It has the addresses of the nodes, and no users' data.\n\
         The log is left out, since it may quote statements; add the lines that matter.\n",
        path.display()
    ));
    Ok(())
}

/// The status line, the headers and the body of an admin page.
fn fetch(folder: &ConsoleFolder, route: &str) -> io::Result<String> {
    let address = folder.address()?;
    let mut socket = TcpStream::connect_timeout(&address, PAGE_TIME_MAX)?;
    socket.set_read_timeout(Some(PAGE_TIME_MAX))?;
    socket.write_all(format!("GET {route} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut page = String::new();
    socket.read_to_string(&mut page)?;
    Ok(page)
}

fn system(data_dir: &Path) -> String {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let mut text = format!(
        "{} on {}, {processors} processors\n",
        std::env::consts::OS,
        std::env::consts::ARCH
    );
    // Writing to a string cannot fail.
    if let Ok(disk) = rustix::fs::statvfs(data_dir) {
        let [free, all] =
            [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let _ = writeln!(
            text,
            "disk of the data directory: {free} of {all} bytes are free"
        );
    }
    for path in SYSTEM_FILES {
        if let Ok(contents) = fs::read_to_string(path) {
            let _ = write!(text, "\n== {path}\n{contents}");
        }
    }
    text
}

fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

/// The number and the bytes of the files at or below `path`.
fn usage(path: &Path) -> [u64; 2] {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => {
            let each = entries(path).map(|entry| usage(&entry.path()));
            each.fold([0, 0], |[files, bytes], [more_files, more_bytes]| {
                [files + more_files, bytes + more_bytes]
            })
        }
        Ok(metadata) => [1, metadata.len()],
        // The store removes files all the time.
        Err(_) => [0, 0],
    }
}

/// The sizes of the node's folders, and of the parts of its store.
fn folders(data_dir: &Path) -> String {
    let mut paths = Vec::from(OWN_FOLDERS.map(PathBuf::from));
    paths.extend(
        entries(&data_dir.join("store")).map(|entry| Path::new("store").join(entry.file_name())),
    );
    paths.sort();
    let lines = paths.iter().map(|path| {
        let [files, bytes] = usage(&data_dir.join(path));
        format!("{files:>8} files {bytes:>16} bytes  {}\n", path.display())
    });
    lines.collect()
}

fn history(folder: &ConsoleFolder) -> String {
    let samples = History::open(&folder.history_path()).since(Resolution::Coarse, 0);
    let lines = samples.iter().map(|sample| {
        let values = sample.values.map(|value| {
            if value.is_nan() {
                String::new()
            } else {
                value.to_string()
            }
        });
        format!("{},{}\n", sample.at_ms, values.join(","))
    });
    format!(
        "time_ms,{}\n{}",
        FIGURES.join(","),
        String::from_iter(lines)
    )
}

fn write_archive(path: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(
        File::create_new(path)?,
        Compression::default(),
    ));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now_ms() / 1_000);
        archive.append_data(
            &mut header,
            format!("pontoon-debug/{name}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()?.sync_all()
}
