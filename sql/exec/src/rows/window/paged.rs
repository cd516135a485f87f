//! [`PagedList`]: a list that is appended to and read by position. Items beyond its memory go to a spill file.

use std::collections::VecDeque;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_types::Datum;
use pontoon_types::array::{read_datum, write_datum};

use crate::spill::{Extent, RandomFile, SpillFiles};

/// The memory of the items of a page.
const PAGE_BYTES: usize = 64 << 10;
/// A frame is read at its start, at its end and at the current row.
const CACHED_PAGES_MAX: usize = 4;

/// An item of a list.
pub(crate) trait Item: Sized {
    fn memory(&self) -> usize;
    fn write(&self, out: &mut Vec<u8>);
    /// `None` at the end of the bytes.
    fn read(from: &mut &[u8]) -> Option<Self>;
}

impl Item for Datum {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.estimated_memory()
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_datum(self, out);
    }

    fn read(from: &mut &[u8]) -> Option<Self> {
        read_datum(from, 0)
    }
}

impl Item for usize {
    fn memory(&self) -> usize {
        size_of::<Self>()
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }

    fn read(from: &mut &[u8]) -> Option<Self> {
        let (bytes, rest) = from.split_first_chunk()?;
        *from = rest;
        Some(Self::from_le_bytes(*bytes))
    }
}

pub(crate) struct PagedList<T> {
    /// The first items, and their memory.
    resident: Vec<T>,
    bytes: usize,
    /// The files for the items beyond this memory; `None` if all are resident.
    limit: Option<(SpillFiles, usize)>,
    pages: Option<Box<Pages<T>>>,
    len: usize,
}

struct Pages<T> {
    file: RandomFile,
    /// The position of the first item of each written page, and its place in the file.
    written: Vec<(usize, Extent)>,
    /// The items that follow, and their memory.
    open: Vec<T>,
    open_bytes: usize,
    /// Pages with the position of their first item, the last used one first.
    cached: VecDeque<(usize, Vec<T>)>,
}

impl<T> Default for PagedList<T> {
    fn default() -> Self {
        Self {
            resident: Vec::new(),
            bytes: 0,
            limit: None,
            pages: None,
            len: 0,
        }
    }
}

impl<T: Item> PagedList<T> {
    pub(crate) fn spilling(files: &SpillFiles, bytes_max: usize) -> Self {
        Self {
            limit: Some((files.clone(), bytes_max)),
            ..Self::default()
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn clear(&mut self) {
        self.resident.clear();
        (self.bytes, self.pages, self.len) = (0, None, 0);
    }

    /// The items of a list that does not spill.
    pub(super) fn into_resident(self) -> Vec<T> {
        debug_assert!(self.pages.is_none(), "a list without a limit spilled");
        self.resident
    }

    pub(super) fn push(&mut self, item: T) -> Result<(), SqlError> {
        let bytes = item.memory();
        memory_limit::track_allocation(bytes)?;
        self.len += 1;
        let pages = match (&mut self.pages, &self.limit) {
            (Some(pages), _) => pages,
            (none, Some((files, bytes_max))) if self.bytes + bytes > *bytes_max => {
                none.insert(Box::new(Pages {
                    file: files.create()?,
                    written: Vec::new(),
                    open: Vec::new(),
                    open_bytes: 0,
                    cached: VecDeque::new(),
                }))
            }
            _ => {
                self.bytes += bytes;
                self.resident.push(item);
                return Ok(());
            }
        };
        pages.open.push(item);
        pages.open_bytes += bytes;
        if pages.open_bytes >= PAGE_BYTES {
            let (first, mut encoded) = (self.len - pages.open.len(), Vec::new());
            pages
                .open
                .drain(..)
                .for_each(|item| item.write(&mut encoded));
            pages.written.push((first, pages.file.append(&encoded)?));
            pages.open_bytes = 0;
        }
        Ok(())
    }

    pub(crate) fn get(&mut self, at: usize) -> Result<Option<&T>, SqlError> {
        let Some(pages) = self.pages.as_mut().filter(|_| at >= self.resident.len()) else {
            return Ok(self.resident.get(at));
        };
        if let Some(at) = at.checked_sub(self.len - pages.open.len()) {
            return Ok(pages.open.get(at));
        }
        match pages
            .cached
            .iter()
            .position(|(first, items)| (*first..first + items.len()).contains(&at))
        {
            Some(0) => {}
            Some(hit) => pages
                .cached
                .remove(hit)
                .into_iter()
                .for_each(|page| pages.cached.push_front(page)),
            None => {
                let page = pages
                    .written
                    .partition_point(|(first, _)| *first <= at)
                    .checked_sub(1)
                    .and_then(|page| pages.written.get(page));
                let (first, extent) =
                    page.ok_or_else(|| SqlError::internal("a list lacks a page"))?;
                let bytes = pages.file.read(*extent)?;
                let mut rest = &bytes[..];
                pages.cached.truncate(CACHED_PAGES_MAX - 1);
                pages
                    .cached
                    .push_front((*first, std::iter::from_fn(|| T::read(&mut rest)).collect()));
            }
        }
        let found = pages
            .cached
            .front()
            .and_then(|(first, items)| items.get(at - first));
        found
            .map(Some)
            .ok_or_else(|| SqlError::internal("a page of a list is damaged"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_found_in_memory_in_pages_and_in_the_open_page() {
        let files = SpillFiles::in_memory();
        let mut list = PagedList::spilling(&files, 1_000);
        (0..100_000).for_each(|n: usize| list.push(n * 3).unwrap());
        assert!(files.used_bytes() > 700_000);
        for at in (0..100_000)
            .step_by(7)
            .flat_map(|at| [at, 99_999 - at, at * 31 % 100_000])
            .take(3_000)
        {
            assert_eq!(list.get(at).unwrap(), Some(&(at * 3)));
        }
        assert_eq!(list.get(100_000).unwrap(), None);
        list.clear();
        assert_eq!((list.len(), files.used_bytes()), (0, 0));
    }
}
