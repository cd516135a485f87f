//! The committed list of a suite's known failures, and its comparison with a run.
//!
//! A list has one line for each record that does not pass: `file:number<TAB>kind`. A run must equal it, so a
//! new failure, another kind of failure, and a listed record that passes or is gone are all differences.
//! A timeout and a record that is not reached are never listed, and so always differences.
//!
//! The kind `slow` marks a record that exceeded a short time limit while the list was written. Runs skip it,
//! and give the others a much longer limit, so that the speed of a machine decides no result.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::tally::{FailureKind, Tally, shortened};

const SLOW: &str = "slow";

/// The known failures of one suite.
#[derive(Debug)]
pub struct KnownFailures {
    path: PathBuf,
    /// The run covers only the files whose name contains this.
    filter: String,
    kinds_by_place: BTreeMap<String, String>,
}

/// How a run compares with its list.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The number of records that failed as listed.
    pub known: usize,
    /// A description of each record whose result differs from the list.
    pub differences: Vec<String>,
}

impl KnownFailures {
    /// Reads a list, for a run of the files whose name contains `filter`. A missing list is empty.
    ///
    /// # Errors
    /// When the list is unreadable or malformed.
    pub fn read(path: &Path, filter: &str) -> io::Result<Self> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            other => other?,
        };
        let mut kinds_by_place = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let malformed =
                || io::Error::other(format!("{}: malformed line {line:?}", path.display()));
            let (place, kind) = line.split_once('\t').ok_or_else(malformed)?;
            kinds_by_place.insert(place.to_owned(), kind.to_owned());
        }
        Ok(Self {
            path: path.to_owned(),
            filter: filter.to_owned(),
            kinds_by_place,
        })
    }

    /// The places of the records that a run must skip.
    pub fn slow(&self) -> BTreeSet<String> {
        let slow = self.kinds_by_place.iter().filter(|(_, kind)| *kind == SLOW);
        slow.map(|(place, _)| place.clone()).collect()
    }

    /// Compares a run with the list.
    pub fn compare(&self, tally: &Tally) -> Comparison {
        let mut unseen = self.kinds_by_place.clone();
        unseen.retain(|place, _| file_and_number(place).0.contains(&self.filter));
        for place in tally.files.iter().flat_map(|file| &file.slow) {
            unseen.remove(place);
        }
        let mut comparison = Comparison::default();
        for failure in tally.failures() {
            let (listed, kind) = (unseen.remove(&failure.place), failure.kind.to_string());
            if is_listable(&failure.kind) && listed.as_ref() == Some(&kind) {
                comparison.known += 1;
                continue;
            }
            comparison.differences.push(format!(
                "{}: {kind}, but {}\n    {}\n    {}",
                failure.place,
                listed.map_or_else(
                    || "not listed".to_owned(),
                    |kind| format!("listed as {kind}")
                ),
                shortened(&failure.sql, 200),
                shortened(&failure.detail, 400),
            ));
        }
        for (place, kind) in unseen {
            let stale = format!("{place}: listed as {kind}, but passes or no longer exists");
            comparison.differences.push(stale);
        }
        comparison
    }

    /// Replaces the entries of the files that the run covers, and writes the list.
    ///
    /// # Errors
    /// When the list cannot be written.
    pub fn rewrite(&mut self, tally: &Tally) -> io::Result<()> {
        let entries = &mut self.kinds_by_place;
        entries.retain(|place, _| !file_and_number(place).0.contains(&self.filter));
        for failure in tally
            .failures()
            .filter(|failure| is_listable(&failure.kind))
        {
            entries.insert(failure.place.clone(), failure.kind.to_string());
        }
        for place in tally.files.iter().flat_map(|file| &file.slow) {
            entries.insert(place.clone(), SLOW.to_owned());
        }
        let mut entries: Vec<_> = entries.iter().collect();
        entries.sort_by_key(|&(place, _)| file_and_number(place));
        let mut text = "# Known failures. Generated: see docs/internals/building.md.\n".to_owned();
        for (place, kind) in entries {
            text.extend([place, "\t", kind, "\n"]);
        }
        fs::write(&self.path, text)
    }
}

fn is_listable(kind: &FailureKind) -> bool {
    !matches!(kind, FailureKind::Timeout | FailureKind::Unreached)
}

fn file_and_number(place: &str) -> (&str, Option<usize>) {
    let (file, number) = place.rsplit_once(':').unwrap_or((place, ""));
    (file, number.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::FailureKind::{Internal, Lost, Refused, Timeout, Unreached, Wrong};
    use crate::tally::{Failure, FileResult};

    fn run(failures: &[(&str, FailureKind)]) -> Tally {
        let mut file = FileResult::default();
        for (place, kind) in failures {
            file.failures
                .push(Failure::of_kind((*place).to_owned(), "", kind.clone()));
        }
        Tally { files: vec![file] }
    }

    fn list(text: &str, filter: &str) -> (KnownFailures, tempfile::NamedTempFile) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        (KnownFailures::read(file.path(), filter).unwrap(), file)
    }

    #[test]
    fn only_the_listed_kind_at_the_listed_place_is_known() {
        let (list, _file) = list("a:1\trefused\n", "");
        let counts = |failures: &[(&str, FailureKind)]| {
            let comparison = list.compare(&run(failures));
            (comparison.known, comparison.differences.len())
        };
        assert_eq!(counts(&[("a:1", Refused)]), (1, 0));
        assert_eq!(counts(&[]), (0, 1));
        assert_eq!(counts(&[("a:2", Refused)]), (0, 2));
        for kind in [Wrong, Internal, Lost, Timeout, Unreached] {
            assert_eq!(counts(&[("a:1", kind)]), (0, 1));
        }
    }

    #[test]
    fn timeouts_and_unreached_records_cannot_be_listed() {
        let (mut list, _file) = list("a:1\ttimeout\na:2\tunreached\n", "");
        let run = run(&[("a:1", Timeout), ("a:2", Unreached)]);
        assert_eq!(list.compare(&run).differences.len(), 2);
        list.rewrite(&run).unwrap();
        assert!(list.kinds_by_place.is_empty());
    }

    #[test]
    fn a_run_of_some_files_leaves_the_entries_of_the_others() {
        let (mut list, file) = list("a:1\twrong\nb:1\twrong\n", "b");
        let mut run = run(&[("b:10", Refused)]);
        run.files[0].slow.push("b:9".to_owned());
        list.rewrite(&run).unwrap();
        let text = fs::read_to_string(file).unwrap();
        assert!(
            text.ends_with("\na:1\twrong\nb:9\tslow\nb:10\trefused\n"),
            "{text}"
        );
        assert!(list.compare(&run).differences.is_empty());
    }
}
