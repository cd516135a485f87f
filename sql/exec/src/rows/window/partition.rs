//! [`Partition`]: the rows of one partition in window order, with their peer groups.

use std::ops::Range;

use pontoon_base::error::SqlError;
use pontoon_parse::Exclusion;
use pontoon_types::Datum;

use super::paged::{Item, PagedList};
use crate::rows::Values;
use crate::spill::SpillFiles;

struct Member {
    /// The number of its peer group.
    group: usize,
    /// The value of the first key in ORDER BY, to which RANGE offsets apply.
    key: Datum,
    /// The call's arguments; `None` if FILTER rejects the row.
    args: Option<Values>,
}

impl Item for Member {
    fn memory(&self) -> usize {
        size_of::<Self>()
            + self.key.estimated_memory()
            + self.args.iter().flatten().map(Item::memory).sum::<usize>()
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.group.write(out);
        self.key.write(out);
        self.args
            .as_ref()
            .map_or(0, |args| args.len() + 1)
            .write(out);
        self.args.iter().flatten().for_each(|arg| arg.write(out));
    }

    fn read(from: &mut &[u8]) -> Option<Self> {
        let (group, key) = (usize::read(from)?, Datum::read(from)?);
        let args = match usize::read(from)?.checked_sub(1) {
            Some(count) => Some(
                (0..count)
                    .map(|_| Datum::read(from))
                    .collect::<Option<_>>()?,
            ),
            None => None,
        };
        Some(Self { group, key, args })
    }
}

/// Rows are identified by their positions in it.
#[derive(Default)]
pub(crate) struct Partition {
    members: PagedList<Member>,
    /// The first row of each peer group.
    group_starts: PagedList<usize>,
}

impl Partition {
    /// A partition that holds about `bytes_max` in memory.
    pub(crate) fn spilling(files: &SpillFiles, bytes_max: usize) -> Self {
        Self {
            members: PagedList::spilling(files, bytes_max),
            group_starts: PagedList::spilling(files, bytes_max / 8),
        }
    }

    /// Appends a row. `starts_group` if its ORDER BY values differ from those of the last one.
    pub(crate) fn push(
        &mut self,
        key: Datum,
        args: Option<Values>,
        starts_group: bool,
    ) -> Result<(), SqlError> {
        if starts_group || self.len() == 0 {
            self.group_starts.push(self.len())?;
        }
        self.members.push(Member {
            group: self.group_starts.len() - 1,
            key,
            args,
        })
    }

    pub(crate) fn clear(&mut self) {
        self.members.clear();
        self.group_starts.clear();
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// The number of a row's peer group.
    pub(super) fn group_of(&mut self, at: usize) -> Result<usize, SqlError> {
        Ok(self.members.get(at)?.map_or(0, |member| member.group))
    }

    /// The rows of a peer group; an empty range at the end if there is none of that number.
    pub(super) fn group(&mut self, number: usize) -> Result<Range<usize>, SqlError> {
        let len = self.len();
        let mut start = |number: usize| {
            self.group_starts
                .get(number)
                .map(|start| start.copied().unwrap_or(len))
        };
        Ok(start(number)?..start(number.saturating_add(1))?)
    }

    pub(super) fn peers_of(&mut self, at: usize) -> Result<Range<usize>, SqlError> {
        let number = self.group_of(at)?;
        self.group(number)
    }

    pub(super) fn key_at(&mut self, at: usize) -> Result<&Datum, SqlError> {
        Ok(self
            .members
            .get(at)?
            .map_or(&Datum::Null, |member| &member.key))
    }

    /// The call's arguments for a row; `None` if FILTER rejects it.
    pub(super) fn args_at(&mut self, at: usize) -> Result<Option<&Values>, SqlError> {
        Ok(self
            .members
            .get(at)?
            .and_then(|member| member.args.as_ref()))
    }

    /// The rows that remain of the `frame` of the row at `at` after EXCLUDE.
    pub(super) fn remaining(
        &mut self,
        frame: Range<usize>,
        at: usize,
        exclusion: Option<Exclusion>,
    ) -> Result<impl DoubleEndedIterator<Item = usize> + use<>, SqlError> {
        let excluded = match exclusion {
            None => 0..0,
            Some(Exclusion::CurrentRow) => at..at + 1,
            Some(Exclusion::Group | Exclusion::Ties) => self.peers_of(at)?,
        };
        let own = (exclusion == Some(Exclusion::Ties) && frame.contains(&at)).then_some(at);
        Ok((frame.start..frame.end.min(excluded.start))
            .chain(own)
            .chain(frame.start.max(excluded.end)..frame.end))
    }
}
