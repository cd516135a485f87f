//! [`Input`]: the bytes of the user's file, which can be read any number of times.
//!
//! Standard input and pipes are first copied to a temporary file without a name. gzip is recognised by content.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;

use crate::files::error::FileError;
use crate::files::format::Format;

const BUFFER_BYTES: usize = 64 << 10;
/// The bytes from which the format and UTF-16 are recognised.
const HEAD_BYTES: u64 = 1_024;

/// An open file. Its readers share one offset, so only the newest may be used.
pub(super) struct Input {
    file: File,
    is_gzip: bool,
    /// The size of the file as it is stored.
    pub(super) bytes: u64,
    /// The start of the content.
    pub(super) head: Vec<u8>,
}

impl Input {
    /// Opens a file, or standard input for `-`.
    pub(super) fn open(path: &Path) -> Result<Self, FileError> {
        let open = || match path.as_os_str() == "-" {
            true => copied(&mut io::stdin().lock()),
            false => match File::open(path)? {
                file if file.metadata()?.is_file() => Ok(file),
                mut stream => copied(&mut stream),
            },
        };
        let input = open().and_then(Self::new);
        input.map_err(|error| FileError::Io(format!("read {}", path.display()), error))
    }

    pub(super) fn new(file: File) -> io::Result<Self> {
        let bytes = file.metadata()?.len();
        let mut input = Self {
            file,
            is_gzip: false,
            bytes,
            head: Vec::new(),
        };
        input.read_head()?;
        if input.head.starts_with(b"\x1f\x8b") {
            input.is_gzip = true;
            input.read_head()?;
        }
        Ok(input)
    }

    fn read_head(&mut self) -> io::Result<()> {
        self.head.clear();
        let mut head = self.reader(&ProgressBar::hidden())?.take(HEAD_BYTES);
        head.read_to_end(&mut self.head).map(drop)
    }

    /// Reads the content from its start, and advances the bar by the stored bytes.
    pub(super) fn reader(&self, bar: &ProgressBar) -> io::Result<Box<dyn BufRead>> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        let stored = bar.wrap_read(file);
        Ok(match self.is_gzip {
            true => Box::new(BufReader::with_capacity(
                BUFFER_BYTES,
                MultiGzDecoder::new(stored),
            )),
            false => Box::new(BufReader::with_capacity(BUFFER_BYTES, stored)),
        })
    }

    /// The file, for a format that is not read in order.
    pub(super) fn into_file(self) -> io::Result<File> {
        match self.is_gzip {
            true => copied(&mut self.reader(&ProgressBar::hidden())?),
            false => Ok(self.file),
        }
    }

    /// The format, by the content where that is certain and else by the name.
    pub(super) fn format(&self, path: &Path) -> Result<Format, FileError> {
        let starts_with_any =
            |marks: &[&[u8]]| marks.iter().any(|mark| self.head.starts_with(mark));
        if starts_with_any(&[b"PK\x03\x04", b"\xd0\xcf\x11\xe0"]) {
            let message =
                "the file is a workbook or an archive\nSave the sheet as CSV, or unpack the file.";
            return Err(FileError::Invalid(message.to_owned()));
        }
        // Drops a byte-order mark, spaces and the zeros of UTF-16.
        let visible = Vec::from_iter(self.head.iter().copied().filter(u8::is_ascii_graphic));
        Ok(match (Format::of_name(path), visible.as_slice()) {
            _ if starts_with_any(&[b"PAR1\x15"]) => Format::Parquet,
            (Some(format), _) => format,
            _ if starts_with_any(&[b"PAR1"]) => Format::Parquet,
            (None, [b'{', ..] | [b'[', b'{' | b']', ..]) => Format::Jsonl,
            (None, _) => Format::Csv,
        })
    }
}

fn copied(stream: &mut dyn Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(stream, &mut file)?;
    Ok(file)
}
