//! [`FolderSource`]: the Parquet files below a folder as one table, as Spark, Hive and Arrow write them.
//!
//! Fields are matched by name, and a file that lacks one has NULL. A folder named `key=value` adds a field to the
//! rows of its files. Names that begin with `_` or `.` are the writers' own marks and checksums.

use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use percent_encoding::percent_decode_str;

use super::source::ParquetSource;
use crate::files::error::{FileError, Position, shown};
use crate::files::format::Format;
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::record::{Cell, Field, Record, Source, Visitor};
use crate::files::report::Amount;

/// It also ends a cycle of links.
const DEPTH_MAX: usize = 32;
/// The name of a partition of NULL.
const HIVE_NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// One file of the folder.
struct Part {
    path: PathBuf,
    /// The path below the folder. It is leaked, so that a [`Position`] can hold it until the command ends.
    name: &'static str,
    /// The index among all fields of each of its own.
    places: Vec<usize>,
    /// The fields that its folders give.
    constants: Vec<(usize, Cell)>,
}

/// A folder of Parquet files.
pub(in crate::files::import) struct FolderSource<'a> {
    options: &'a ImportOptions,
    parts: Vec<Part>,
    fields: Vec<Field>,
    rows: u64,
}

fn list(folder: &Path, depth: usize, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if depth > DEPTH_MAX {
        return Err(io::Error::other("its folders are nested too deeply"));
    }
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match name.starts_with(['_', '.']) && !name.contains('=') {
            true => {}
            false if path.is_dir() => list(&path, depth + 1, files)?,
            false => files.push(path),
        }
    }
    Ok(())
}

impl<'a> FolderSource<'a> {
    pub(in crate::files::import) fn open(options: &'a ImportOptions) -> Result<Self, FileError> {
        options.check(Format::Parquet)?;
        let (folder, mut files) = (&options.file, Vec::new());
        if folder.join("_delta_log").is_dir() {
            return Err(FileError::Invalid(
                "the folder is a Delta Lake table, whose files also hold removed rows\nExport it as Parquet first.".to_owned(),
            ));
        }
        list(folder, 0, &mut files)
            .map_err(|error| FileError::Io(format!("read {}", folder.display()), error))?;
        if files.is_empty() {
            return Err(FileError::Invalid("the folder has no files".to_owned()));
        }
        files.sort();
        let mut source = Self {
            options,
            parts: Vec::new(),
            fields: Vec::new(),
            rows: 0,
        };
        files.into_iter().try_for_each(|path| source.add(path))?;
        Ok(source)
    }

    fn open_part(&self, path: &Path) -> Result<ParquetSource<'a>, FileError> {
        let input = Input::open(path)?;
        if !input.head.starts_with(b"PAR1") {
            return Err(FileError::Invalid(format!(
                "{} is not a Parquet file\nA folder may have only those. Import other files one by one.",
                path.display()
            )));
        }
        ParquetSource::open(input, self.options).map_err(|error| naming(error, path))
    }

    fn add(&mut self, path: PathBuf) -> Result<(), FileError> {
        let file = self.open_part(&path)?;
        if let Amount::Rows(rows) = file.amount() {
            self.rows += rows;
        }
        let below = path.strip_prefix(&self.options.file).unwrap_or(&path);
        let name: &'static str = below.display().to_string().leak();
        let places = file.fields().iter().map(|field| self.place(field, name));
        let places = places.collect::<Result<Vec<_>, _>>()?;
        let mut constants = Vec::new();
        for folder in below.parent().into_iter().flatten() {
            let folder = folder.to_string_lossy();
            let Some((key, value)) = folder.split_once('=') else {
                continue;
            };
            let [key, value] =
                [key, value].map(|text| percent_decode_str(text).decode_utf8_lossy());
            if file.fields().iter().all(|field| field.name != key) {
                let cell = match value == HIVE_NULL || self.options.is_null(&value) {
                    true => Cell::Null,
                    false => Cell::Spelled(value.into_owned()),
                };
                constants.push((
                    self.place(&Field::new(&key, self.fields.len()), name)?,
                    cell,
                ));
            }
        }
        self.parts.push(Part {
            path,
            name,
            places,
            constants,
        });
        Ok(())
    }

    /// The index of the field with that name, which is added if it is new.
    fn place(&mut self, field: &Field, file: &str) -> Result<usize, FileError> {
        let mut known = self.fields.iter().enumerate();
        match known.find(|(_, known)| known.name == field.name) {
            Some((at, known)) if known.declared == field.declared || !self.options.create => Ok(at),
            Some((at, _))
                if self
                    .options
                    .types
                    .iter()
                    .any(|(column, _)| *column == field.name) =>
            {
                Ok(at)
            }
            Some(_) => Err(FileError::Invalid(format!(
                "the field {} has another type in {file} than in the files before it\nChoose one with --type.",
                shown(&field.name)
            ))),
            None => {
                self.fields.push(field.clone());
                Ok(self.fields.len() - 1)
            }
        }
    }
}

fn naming(error: FileError, path: &Path) -> FileError {
    match error {
        FileError::Io(_, cause) => FileError::Io(format!("read {}", path.display()), cause),
        other => other,
    }
}

impl Source for FolderSource<'_> {
    fn scan(&mut self, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result<(), FileError> {
        for part in &self.parts {
            let (mut row, mut flow) = (0, ControlFlow::Continue(()));
            let mut file = self.open_part(&part.path)?;
            let scanned = file.scan(&ProgressBar::hidden(), &mut |record| {
                let mut cells = vec![Cell::Null; self.fields.len()];
                let own = part.places.iter().copied().zip(record.cells);
                for (at, cell) in own.chain(part.constants.iter().cloned()) {
                    if let Some(place) = cells.get_mut(at) {
                        *place = cell;
                    }
                }
                row += 1;
                bar.inc(1);
                let position = Position::RowOf(row, part.name);
                flow = visit(Record { position, cells })?;
                Ok(flow)
            });
            scanned.map_err(|error| naming(error, &part.path))?;
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn fields(&self) -> &[Field] {
        &self.fields
    }

    fn amount(&self) -> Amount {
        Amount::Rows(self.rows)
    }
}
