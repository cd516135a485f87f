//! The list of sqllogictest records that PostgreSQL itself does not pass: `file<TAB>line<TAB>kind<TAB>why`.
//!
//! Records of kind `skip` are not run; those of kind `run` are run for their side effects. Neither kind
//! counts towards the pass rate.

use std::collections::HashMap;
use std::path::Path;

/// The treatment of a listed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exclusion {
    /// Not run.
    Skip,
    /// Run, not counted.
    Uncounted,
}

/// The records that do not count.
#[derive(Debug, Default)]
pub struct Exclusions {
    by_file_and_line: HashMap<(String, usize), Exclusion>,
}

impl Exclusions {
    /// Reads a list.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(path: &Path) -> std::io::Result<Self> {
        Ok(Self::parse(&std::fs::read_to_string(path)?))
    }

    fn parse(text: &str) -> Self {
        let mut by_file_and_line = HashMap::new();
        for line in text.lines() {
            let mut fields = line.split('\t');
            if let (Some(file), Some(line), Some(kind)) =
                (fields.next(), fields.next(), fields.next())
                && let Ok(line) = line.parse()
            {
                let kind = if kind == "run" {
                    Exclusion::Uncounted
                } else {
                    Exclusion::Skip
                };
                by_file_and_line.insert((file.to_owned(), line), kind);
            }
        }
        Self { by_file_and_line }
    }

    pub(super) fn of(&self, file: &str, line: usize) -> Option<Exclusion> {
        self.by_file_and_line.get(&(file.to_owned(), line)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_skipped_from_uncounted_records() {
        let list = Exclusions::parse("a.test\t3\tskip\twhy\nb.test\t4\trun\twhy\n");
        assert_eq!(list.of("a.test", 3), Some(Exclusion::Skip));
        assert_eq!(list.of("b.test", 4), Some(Exclusion::Uncounted));
        assert_eq!(list.of("b.test", 5), None);
    }
}
