//! [`Input`]: the bytes of the user's file, which can be read any number of times.
//!
//! Standard input and pipes are first copied to a temporary file without a name. Compression is recognised by
//! content.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use indicatif::ProgressBar;
use lzma_rust2::XzReader;

use crate::files::error::FileError;
use crate::files::format::Format;

const BUFFER_BYTES: usize = 64 << 10;
/// The bytes from which the format and UTF-16 are recognised.
const HEAD_BYTES: u64 = 1_024;
/// The dictionary of `xz -9` has 64 MiB.
const XZ_MEMORY_KB_MAX: u32 = 512 << 10;
/// The first bytes of zip, an old workbook, 7z, RAR, LZ4 and `compress`.
const ARCHIVE_MARKS: [&[u8]; 6] = [
    b"PK\x03\x04",
    b"\xd0\xcf\x11\xe0",
    b"7z\xbc\xaf",
    b"Rar!\x1a",
    b"\x04\x22\x4d\x18",
    b"\x1f\x9d",
];
/// Where tar has its mark.
const TAR_MARK_OFFSET: usize = 257;

#[derive(Clone, Copy)]
enum Compression {
    Gzip,
    Bzip2,
    Xz,
    Zstandard,
}

impl Compression {
    fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, ..]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, ..] => Some(Self::Bzip2),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Self::Zstandard),
            _ => None,
        }
    }
}

/// The file's name without the extension of a compression that only an import reads.
pub(super) fn unpacked_name(path: &Path) -> &Path {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    match (extension.to_str(), path.file_stem()) {
        (Some("bz2" | "xz" | "zst"), Some(stem)) => Path::new(stem),
        _ => path,
    }
}

/// An open file. Its readers share one offset, so only the newest may be used.
pub(super) struct Input {
    file: File,
    compression: Option<Compression>,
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
            compression: None,
            bytes,
            head: Vec::new(),
        };
        input.read_head()?;
        input.compression = Compression::of(&input.head);
        if input.compression.is_some() {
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
        let content: Box<dyn Read> = match self.compression {
            None => Box::new(stored),
            Some(Compression::Gzip) => Box::new(MultiGzDecoder::new(stored)),
            Some(Compression::Bzip2) => Box::new(MultiBzDecoder::new(stored)),
            Some(Compression::Xz) => Box::new(XzReader::new_mem_limit(
                BufReader::new(stored),
                true,
                XZ_MEMORY_KB_MAX,
            )),
            Some(Compression::Zstandard) => Box::new(zstd::Decoder::new(stored)?),
        };
        Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, content)))
    }

    /// The file, for a format that is not read in order.
    pub(super) fn into_file(self) -> io::Result<File> {
        match self.compression {
            Some(_) => copied(&mut self.reader(&ProgressBar::hidden())?),
            None => Ok(self.file),
        }
    }

    /// The format, by the content where that is certain and else by the name.
    pub(super) fn format(&self, path: &Path) -> Result<Format, FileError> {
        let starts_with_any =
            |marks: &[&[u8]]| marks.iter().any(|mark| self.head.starts_with(mark));
        let tar_mark = self.head.get(TAR_MARK_OFFSET..).unwrap_or_default();
        let is_tar = tar_mark.starts_with(b"ustar") && self.head.contains(&0);
        if is_tar || starts_with_any(&ARCHIVE_MARKS) {
            let message =
                "the file is a workbook or an archive\nSave the sheet as CSV, or unpack the file.";
            return Err(FileError::Invalid(message.to_owned()));
        }
        // Drops a byte-order mark, spaces and the zeros of UTF-16.
        let visible = Vec::from_iter(self.head.iter().copied().filter(u8::is_ascii_graphic));
        Ok(
            match (Format::of_name(unpacked_name(path)), visible.as_slice()) {
                _ if starts_with_any(&[b"PAR1\x15"]) => Format::Parquet,
                (Some(format), _) => format,
                _ if starts_with_any(&[b"PAR1"]) => Format::Parquet,
                (None, [b'{', ..] | [b'[', b'{' | b']', ..]) => Format::Jsonl,
                (None, _) => Format::Csv,
            },
        )
    }
}

fn copied(stream: &mut dyn Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(stream, &mut file)?;
    Ok(file)
}
