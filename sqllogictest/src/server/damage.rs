//! [`Damager`]: damages one file of a stopped node's data directory, as a disk or a careless copy would.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The size of a zeroed block.
const BLOCK_BYTES: usize = 4 << 10;

/// Copies a data directory with its holes and hard links.
///
/// # Errors
/// When `cp` fails.
pub fn copy_data_dir(from: &Path, to: &Path) -> io::Result<()> {
    let mut command = Command::new("cp");
    let status = command.arg("-a").args([from, to]).status()?;
    match status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("cp has ended with {status}"))),
    }
}

/// The files below `folder`, as paths within `root`, in order.
///
/// # Errors
/// When a folder cannot be read.
pub fn files_below(root: &Path, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(folder))? {
        let path = folder.join(entry?.file_name());
        match root.join(&path).is_dir() {
            true => found.extend(files_below(root, &path)?),
            false => found.push(path),
        }
    }
    found.sort();
    Ok(found)
}

/// A damage that was done.
#[derive(Clone, Debug)]
pub struct DamageDone {
    /// The file, within the data directory.
    pub path: PathBuf,
    /// What has happened to it.
    pub what: String,
}

/// Draws damages from a seed.
#[derive(Debug)]
pub struct Damager(SmallRng);

impl Damager {
    /// The same seed draws the same damages of the same files.
    pub fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    /// Flips a bit, zeroes a block, cuts or removes a file of `directory`, or replaces it with its different copy in
    /// `older`. Files whose paths differ only in digits are one kind, and each kind of the store's replicas is four
    /// times as likely as another.
    ///
    /// # Errors
    /// When a file cannot be read or written.
    pub fn damage(&mut self, directory: &Path, older: &Path) -> io::Result<DamageDone> {
        let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for path in files_below(directory, Path::new(""))? {
            let kind = path
                .to_string_lossy()
                .replace(|c: char| c.is_ascii_digit(), "");
            // The ballast holds nothing, and may have gigabytes.
            if kind != "store/ballast" {
                kinds.entry(kind).or_default().push(path);
            }
        }
        let kinds = Vec::from_iter(kinds);
        let weight = |(kind, _): &(String, _)| if kind.matches('/').count() > 1 { 4 } else { 1 };
        loop {
            let (_, paths) = kinds
                .choose_weighted(&mut self.0, weight)
                .map_err(io::Error::other)?;
            let Some(path) = paths.choose(&mut self.0).cloned() else {
                continue;
            };
            if let Some(what) = self.damage_file(&directory.join(&path), &older.join(&path))? {
                return Ok(DamageDone { path, what });
            }
        }
    }

    /// `None` if the drawn damage would change nothing.
    fn damage_file(&mut self, path: &Path, older: &Path) -> io::Result<Option<String>> {
        let content = fs::read(path)?;
        let file = OpenOptions::new().write(true).open(path)?;
        let kind = self.0.random_range(0..5);
        if kind == 0 {
            return fs::remove_file(path).map(|()| Some("is removed".to_owned()));
        }
        if kind == 1 {
            let Some(copy) = fs::read(older).ok().filter(|copy| *copy != content) else {
                return Ok(None);
            };
            return fs::write(path, copy).map(|()| Some("is an older copy".to_owned()));
        }
        let used = used_bytes(&content);
        if used == 0 {
            return Ok(None);
        }
        // Half of the damages hit the end, where a crash tears writes too.
        let from = if self.0.random() {
            used.saturating_sub(2 * BLOCK_BYTES)
        } else {
            0
        };
        let at = self.0.random_range(from..used);
        Ok(Some(match kind {
            2 => {
                file.set_len(at as u64)?;
                format!("is cut at {at}")
            }
            3 => {
                let start = at - at % BLOCK_BYTES;
                let zeros = vec![0; BLOCK_BYTES.min(content.len() - start)];
                file.write_all_at(&zeros, start as u64)?;
                format!("has zeros in the block at {start}")
            }
            _ => {
                let bit = self.0.random_range(0..8);
                let flipped = content.get(at).map_or(0, |byte| byte ^ (1 << bit));
                file.write_all_at(&[flipped], at as u64)?;
                format!("has bit {bit} of byte {at} flipped")
            }
        }))
    }
}

/// The length without the zeros at the end, which a preallocated file has.
fn used_bytes(content: &[u8]) -> usize {
    let mut used = content;
    while let Some(shorter) = used.strip_suffix(&[0; BLOCK_BYTES]) {
        used = shorter;
    }
    used.iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}
