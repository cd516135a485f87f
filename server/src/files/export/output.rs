//! [`Output`]: the destination of an export.
//!
//! A file is written under a temporary name in its directory, synced and then renamed, so its own name never
//! refers to a part of the rows. An error or a signal removes the temporary file. Standard output, pipes and
//! devices are written directly.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use super::options::ExportOptions;
use super::writer::Sink;
use crate::files::error::FileError;
use crate::files::format::{Format, is_gzip_name};

const BUFFER_BYTES: usize = 128 << 10;

enum Stream {
    Plain(BufWriter<Box<Sink<'static>>>),
    Gzip(Box<BufWriter<GzEncoder<Box<Sink<'static>>>>>),
}

/// An open destination. Dropping it abandons the export.
pub(super) struct Output {
    stream: Stream,
    /// The temporary file, and the name that it gets.
    partial: Option<(NamedTempFile, PathBuf)>,
}

impl Output {
    pub(super) fn create(options: &ExportOptions, format: Format) -> Result<Self, FileError> {
        let path = &options.file;
        if options.is_standard_output() && format == Format::Parquet && io::stdout().is_terminal() {
            return Err(FileError::Invalid(
                "Parquet is not text; name a file for it".to_owned(),
            ));
        }
        let open = || -> io::Result<(Box<Sink<'static>>, _)> {
            Ok(match fs::metadata(path) {
                _ if options.is_standard_output() => (Box::new(io::stdout()), None),
                Ok(special) if !special.is_file() => (Box::new(File::create(path)?), None),
                existing => {
                    // Follows a symbolic link, so that the link stays.
                    let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
                    let partial =
                        partial_file(&target, existing.ok().map(|file| file.permissions()))?;
                    (
                        Box::new(partial.as_file().try_clone()?),
                        Some((partial, target)),
                    )
                }
            })
        };
        let (sink, partial) =
            open().map_err(|error| FileError::Io(format!("write {}", path.display()), error))?;
        let stream = match is_gzip_name(path) {
            true => {
                let encoder = GzEncoder::new(sink, Compression::default());
                Stream::Gzip(Box::new(BufWriter::with_capacity(BUFFER_BYTES, encoder)))
            }
            false => Stream::Plain(BufWriter::with_capacity(BUFFER_BYTES, sink)),
        };
        Ok(Self { stream, partial })
    }

    pub(super) fn sink(&mut self) -> &mut Sink<'static> {
        match &mut self.stream {
            Stream::Plain(sink) => sink,
            Stream::Gzip(sink) => sink,
        }
    }

    /// A file without a name, on the destination's disk if there is one.
    pub(super) fn scratch_file(&self) -> Result<File, FileError> {
        let directory = self
            .partial
            .as_ref()
            .and_then(|(_, target)| target.parent());
        directory
            .map_or_else(tempfile::tempfile, tempfile::tempfile_in)
            .map_err(FileError::unwritable)
    }

    /// Makes the content durable, and gives the file its name.
    pub(super) fn complete(self) -> io::Result<()> {
        match self.stream {
            Stream::Plain(mut sink) => sink.flush()?,
            Stream::Gzip(sink) => sink.into_inner()?.finish()?.flush()?,
        }
        if let Some((partial, target)) = self.partial {
            partial.as_file().sync_all()?;
            partial.persist(target)?;
        }
        Ok(())
    }
}

/// A new file beside `target`, with the permissions of the file that it replaces.
fn partial_file(target: &Path, replaced: Option<Permissions>) -> io::Result<NamedTempFile> {
    let directory = target.parent().unwrap_or(target);
    // Reports a missing directory without the temporary name.
    fs::metadata(directory)?;
    let partial = tempfile::Builder::new()
        .prefix(".pontoon-export-")
        .suffix(".partial")
        .permissions(replaced.clone().unwrap_or(Permissions::from_mode(0o666)))
        .tempfile_in(directory)?;
    // The umask has applied to the mode above.
    replaced.map_or(Ok(()), |mode| partial.as_file().set_permissions(mode))?;
    remove_on_signal(partial.path().to_owned())?;
    Ok(partial)
}

/// Makes SIGINT and SIGTERM remove the file before they end the process.
fn remove_on_signal(path: PathBuf) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        )
    };
    let wait = move || {
        let kind = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            }
        });
        // The file is gone if the export is complete.
        let _ = fs::remove_file(path);
        std::process::exit(128 + kind.as_raw_value())
    };
    std::thread::Builder::new()
        .spawn(wait)
        .map(drop::<std::thread::JoinHandle<()>>)
}
