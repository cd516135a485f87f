//! [`ColumnBuilder`]: builds a variable-length Arrow column within the node's memory limit.
//!
//! Arrow's builders allocate without limit and panic beyond 2 GiB. Every column whose value sizes depend on
//! user input is built here.

use std::sync::Arc;

use arrow::array::{ArrayRef, GenericByteBuilder};
use arrow::datatypes::{BinaryType, ByteArrayType, Utf8Type};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::{self, Reservation};

/// Maximum bytes of a column: Arrow addresses them with 31 bits.
const COLUMN_BYTES_MAX: usize = i32::MAX as usize;
/// Smaller columns do not count towards a statement's allocated bytes.
const COUNTED_BYTES_MIN: usize = 1 << 20;

/// Builds a column of texts.
pub type TextBuilder = ColumnBuilder<Utf8Type>;
/// Builds a column of byte strings.
pub type BytesBuilder = ColumnBuilder<BinaryType>;

/// A column builder that reserves memory before its buffer doubles.
pub struct ColumnBuilder<T: ByteArrayType> {
    values: GenericByteBuilder<T>,
    reservation: Option<Reservation>,
}

impl<T: ByteArrayType> ColumnBuilder<T> {
    /// An empty column with capacity for about `rows` rows.
    pub fn new(rows: usize) -> Self {
        Self {
            values: GenericByteBuilder::with_capacity(rows, rows * 16),
            reservation: None,
        }
    }

    /// Appends a value, or NULL.
    ///
    /// # Errors
    /// `53200` when the column gets too large for Arrow; those of [`memory_limit::reserve`].
    #[inline]
    pub fn push(&mut self, value: Option<&T::Native>) -> Result<(), SqlError> {
        let Some(value) = value else {
            self.values.append_null();
            return Ok(());
        };
        let bytes = self.values.values_slice().len() + size_of_val(value);
        if bytes > self.values.values_capacity().min(COLUMN_BYTES_MAX) {
            self.grow(bytes)?;
        }
        self.values.append_value(value);
        Ok(())
    }

    /// Reserves memory for a column of `bytes` bytes. The buffer itself grows in the next append.
    #[cold]
    fn grow(&mut self, bytes: usize) -> Result<(), SqlError> {
        if bytes > COLUMN_BYTES_MAX {
            return Err(column_too_large(bytes));
        }
        // The previous reservation is released first: its buffer is allocated by now and so part of the
        // process's measured memory usage, and would count twice.
        self.reservation = None;
        self.reservation = Some(memory_limit::reserve(bytes)?);
        Ok(())
    }

    /// The column.
    ///
    /// # Errors
    /// Those of [`memory_limit::track_allocation`]: a statement may hold many columns.
    pub fn finish(mut self) -> Result<ArrayRef, SqlError> {
        self.reservation = None;
        let bytes = self.values.values_slice().len();
        if bytes >= COUNTED_BYTES_MIN {
            memory_limit::track_allocation(bytes)?;
        }
        Ok(Arc::new(self.values.finish()))
    }
}

/// The error for a column of more bytes than Arrow can address.
pub fn column_too_large(bytes: usize) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(format!("Cannot hold {bytes} bytes of one column at once."))
        .with_hint("Compute shorter values, or compute them for fewer rows.")
}
