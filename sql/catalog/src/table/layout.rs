//! The encoding of a row as a value in the store. Any column is found in constant time. Sizes are in bytes:
//!
//! ```text
//! flags 1 | slots n 2 | row id 8 (if flagged) | null bitmap (n+7)/8 | fixed slots
//!         | end offset of each variable column, 2 or 4 bytes (flag) | their bytes
//! ```
//!
//! A row has a slot for each attnum from 1 to `n`, dropped columns included (they hold NULL). A row written
//! under an older schema has fewer slots, and the rest are filled from [`ColumnDesc::missing`]. A column's
//! type changes in place only if its stored values stay valid, as from varchar to text. Key columns are also
//! stored in the value, so reading a row does not decode its key.
//!
//! A *position* is an index into the columns of the table's descriptor. The *hidden row id*, the generated
//! key of a table created without a primary key, has a position but no slot.
//!
//! [`ColumnDesc::missing`]: crate::desc::ColumnDesc::missing

use pontoon_base::error::SqlError;
use pontoon_types::io::row_format::damaged;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Representation};

use crate::desc::TableDesc;

/// Low bits of the flags: the version of this format.
const VERSION: u8 = 1;
const VERSION_MASK: u8 = 0x0f;
/// End offsets take four bytes instead of two.
const WIDE: u8 = 0x10;
/// The hidden row id follows the header.
const ROW_ID: u8 = 0x20;

/// One slot of the rows of a table.
#[derive(Clone, Debug)]
pub struct Slot {
    /// How the value is stored.
    pub representation: Representation,
    /// For a fixed-width type, its byte offset among the fixed slots; else its index among the
    /// variable-length columns.
    at: usize,
    /// The value in rows that have no such slot.
    missing: Datum,
    /// The position of its column.
    position: usize,
}

impl Slot {
    /// Its value in a row whose values are in the order of the descriptor's columns.
    fn value_in<'r>(&self, row: &'r [Datum]) -> &'r Datum {
        row.get(self.position).unwrap_or(&Datum::Null)
    }
}

/// The physical layout of a table's rows. Cached per table version.
#[derive(Clone, Debug)]
pub struct Layout {
    /// By attnum - 1.
    slots: Vec<Slot>,
    /// At index `n`, for a row with `n` slots: the bytes of its fixed slots, and its number of
    /// variable-length columns.
    sections: Vec<(usize, usize)>,
    /// For each position in the descriptor its slot; `None` for the hidden row id.
    slot_by_position: Vec<Option<usize>>,
    /// Position of the hidden row id in the descriptor, if the table has one.
    row_id: Option<usize>,
}

impl Layout {
    /// The layout of a table's rows.
    pub fn new(table: &TableDesc, eval: &dyn EvalContext) -> Result<Self, SqlError> {
        let mut slot_by_position = Vec::with_capacity(table.columns.len());
        let mut row_id = None;
        let mut order: Vec<(usize, usize)> = Vec::with_capacity(table.columns.len());
        for (position, column) in table.columns.iter().enumerate() {
            match usize::try_from(column.attnum)
                .ok()
                .and_then(|n| n.checked_sub(1))
            {
                Some(slot) => {
                    slot_by_position.push(Some(slot));
                    order.push((slot, position));
                }
                None => {
                    slot_by_position.push(None);
                    row_id = Some(position);
                }
            }
        }
        order.sort_unstable();
        let (mut slots, mut sections) = (Vec::with_capacity(order.len()), vec![(0, 0)]);
        let (mut fixed, mut variable) = (0, 0);
        for (expected, (slot, position)) in order.into_iter().enumerate() {
            let column = table
                .columns
                .get(position)
                .filter(|_| slot == expected)
                .ok_or_else(|| SqlError::internal("column numbers have a gap"))?;
            let stored = Representation::of_column(column.ty.oid).ok_or_else(|| {
                SqlError::unsupported(format_args!("a column of type {}", column.ty.oid.0))
            })?;
            let at = match stored.width() {
                Some(width) => {
                    fixed += width;
                    fixed - width
                }
                None => {
                    variable += 1;
                    variable - 1
                }
            };
            let missing = match &column.missing {
                Some(text) => {
                    pontoon_types::defined::catalog_text::parse_value(text, column.ty, eval)?
                }
                None => Datum::Null,
            };
            slots.push(Slot {
                representation: stored,
                at,
                missing,
                position,
            });
            sections.push((fixed, variable));
        }
        Ok(Self {
            slots,
            sections,
            slot_by_position,
            row_id,
        })
    }

    /// The number of columns in the table's descriptor, including dropped ones and the hidden row id.
    pub fn width(&self) -> usize {
        self.slot_by_position.len()
    }

    /// The slot of a position; `None` for the hidden row id.
    pub fn slot(&self, position: usize) -> Option<&Slot> {
        self.slots.get((*self.slot_by_position.get(position)?)?)
    }

    /// Encodes `row`, whose values are in the order of the descriptor's columns.
    pub fn encode(&self, row: &[Datum]) -> Result<Vec<u8>, SqlError> {
        let mut out = Vec::new();
        self.encode_into(row, &mut out).map(|()| out)
    }

    /// Replaces the content of `out` with [`Self::encode`].
    pub fn encode_into(&self, row: &[Datum], out: &mut Vec<u8>) -> Result<(), SqlError> {
        let (fixed, variable) = self.sections.last().copied().unwrap_or_default();
        let count = self.slots.len();
        let slots_u16 = u16::try_from(count).map_err(|_| SqlError::internal("too many columns"))?;
        let text_bytes: usize = row.iter().filter_map(Datum::as_str).map(str::len).sum();
        out.clear();
        out.reserve_exact(12 + count / 8 + fixed + variable * 12 + text_bytes);
        out.push(VERSION);
        out.extend_from_slice(&slots_u16.to_le_bytes());
        if let Some(Datum::Int8(id)) = self.row_id.and_then(|p| row.get(p)) {
            set_flag(out, ROW_ID);
            out.extend_from_slice(&id.to_le_bytes());
        }
        for eight in self.slots.chunks(8) {
            let is_null = |(i, slot): (usize, &Slot)| u8::from(slot.value_in(row).is_null()) << i;
            out.push(eight.iter().enumerate().map(is_null).sum());
        }
        for slot in &self.slots {
            match (slot.representation.width(), slot.value_in(row)) {
                (Some(width), Datum::Null) => out.resize(out.len() + width, 0),
                (Some(_), value) => slot.representation.append(value, out)?,
                (None, _) => {}
            }
        }
        let offsets = out.len();
        if text_bytes <= usize::from(u16::MAX) && self.append_variable(row, 2, out)? {
            return Ok(());
        }
        out.truncate(offsets);
        set_flag(out, WIDE);
        let too_big = || {
            SqlError::new(
                pontoon_base::error::SqlState::PROGRAM_LIMIT_EXCEEDED,
                "row is too big",
            )
        };
        self.append_variable(row, 4, out)?
            .then_some(())
            .ok_or_else(too_big)
    }

    /// Appends the end offsets of the variable-length columns, of `width` bytes each, and then their values.
    /// Returns false as soon as an offset does not fit.
    fn append_variable(
        &self,
        row: &[Datum],
        width: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, SqlError> {
        let (_, variable) = self.sections.last().copied().unwrap_or_default();
        let offsets = out.len();
        let data = offsets + variable * width;
        out.resize(data, 0);
        for slot in self
            .slots
            .iter()
            .filter(|slot| slot.representation.width().is_none())
        {
            let value = slot.value_in(row);
            if !value.is_null() {
                slot.representation.append(value, out)?;
            }
            let end = (out.len() - data) as u64;
            let at = offsets + slot.at * width;
            match out.get_mut(at..at + width) {
                Some(place) if end >> (8 * width) == 0 => {
                    place
                        .iter_mut()
                        .zip(end.to_le_bytes())
                        .for_each(|(to, byte)| *to = byte);
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Finds the sections of a row.
    pub fn view<'a>(&self, bytes: &'a [u8]) -> Result<RowView<'a>, SqlError> {
        let [flags, low, high, ..] = *bytes else {
            return Err(damaged());
        };
        if flags & VERSION_MASK != VERSION {
            return Err(damaged());
        }
        let slots = usize::from(u16::from_le_bytes([low, high]));
        // A row has more slots than the descriptor only if the transaction that added the columns rolled
        // back, and such rows are not visible.
        let &(fixed_bytes, variable) = self.sections.get(slots).ok_or_else(damaged)?;
        let bitmap = 3 + if flags & ROW_ID != 0 { 8 } else { 0 };
        let fixed = bitmap + slots.div_ceil(8);
        let offsets = fixed + fixed_bytes;
        let wide = flags & WIDE != 0;
        let data = offsets + variable * if wide { 4 } else { 2 };
        if bytes.len() < data {
            return Err(damaged());
        }
        Ok(RowView {
            bytes,
            slots,
            bitmap,
            fixed,
            offsets,
            data,
            wide,
        })
    }

    /// The value at a position of the descriptor.
    pub fn datum(&self, row: &RowView<'_>, position: usize) -> Result<Datum, SqlError> {
        match self.slot_by_position.get(position) {
            Some(Some(slot)) => match self.field(row, *slot)? {
                Field::Bytes(stored, bytes) => stored.read(bytes),
                Field::Null => Ok(Datum::Null),
                Field::Missing(value) => Ok(value.clone()),
            },
            Some(None) => row.row_id().map(Datum::Int8),
            None => Err(SqlError::internal("no such column position")),
        }
    }

    /// All values by position in the descriptor.
    pub fn datums(&self, bytes: &[u8]) -> Result<Vec<Datum>, SqlError> {
        let view = self.view(bytes)?;
        (0..self.slot_by_position.len())
            .map(|p| self.datum(&view, p))
            .collect()
    }

    /// Sets the values at `positions` of `row`, and leaves the others.
    pub fn read_into(
        &self,
        bytes: &[u8],
        positions: &[usize],
        row: &mut [Datum],
    ) -> Result<(), SqlError> {
        let view = self.view(bytes)?;
        for position in positions {
            if let Some(place) = row.get_mut(*position) {
                *place = self.datum(&view, *position)?;
            }
        }
        Ok(())
    }

    /// The bytes of the slot number `slot`.
    pub(super) fn field<'a>(
        &'a self,
        row: &RowView<'a>,
        slot: usize,
    ) -> Result<Field<'a>, SqlError> {
        let desc = self.slots.get(slot).ok_or_else(damaged)?;
        if slot >= row.slots {
            return Ok(Field::Missing(&desc.missing));
        }
        if row.is_null(slot) {
            return Ok(Field::Null);
        }
        let bytes = match desc.representation.width() {
            Some(width) => {
                let from = row.fixed + desc.at;
                row.bytes.get(from..from + width)
            }
            None => {
                let end = row.end(desc.at).ok_or_else(damaged)?;
                let start = match desc.at.checked_sub(1) {
                    Some(before) => row.end(before).ok_or_else(damaged)?,
                    None => 0,
                };
                row.bytes.get(row.data + start..row.data + end)
            }
        };
        bytes
            .map(|b| Field::Bytes(desc.representation, b))
            .ok_or_else(damaged)
    }

    /// The slot number of a position; `None` for the hidden row id.
    pub(super) fn slot_number(&self, position: usize) -> Option<usize> {
        self.slot_by_position.get(position).copied().flatten()
    }

    /// The value of rows without this slot.
    pub(super) fn missing(&self, slot: usize) -> Option<&Datum> {
        self.slots.get(slot).map(|s| &s.missing)
    }
}

/// The content of a slot.
pub(super) enum Field<'a> {
    /// A value.
    Bytes(Representation, &'a [u8]),
    /// NULL.
    Null,
    /// The row is older than the column.
    Missing(&'a Datum),
}

/// An encoded row with its section offsets parsed.
#[derive(Clone, Copy, Debug)]
pub struct RowView<'a> {
    bytes: &'a [u8],
    /// The number of slots that the row was written with.
    slots: usize,
    /// This and the next three fields are the starts of the sections in `bytes`.
    bitmap: usize,
    fixed: usize,
    offsets: usize,
    data: usize,
    /// Whether the [`WIDE`] flag is set.
    wide: bool,
}

impl RowView<'_> {
    fn is_null(&self, slot: usize) -> bool {
        self.bytes
            .get(self.bitmap + slot / 8)
            .is_none_or(|b| b >> (slot % 8) & 1 == 1)
    }

    /// The end offset, relative to `data`, of the variable-length column with index `variable`.
    fn end(&self, variable: usize) -> Option<usize> {
        if self.wide {
            let from = self.offsets + variable * 4;
            let bytes = self.bytes.get(from..from + 4)?.try_into().ok()?;
            usize::try_from(u32::from_le_bytes(bytes)).ok()
        } else {
            let from = self.offsets + variable * 2;
            let bytes = self.bytes.get(from..from + 2)?.try_into().ok()?;
            Some(usize::from(u16::from_le_bytes(bytes)))
        }
    }

    /// The hidden row id: the 8 bytes between the 3-byte header and the bitmap. Fails if the row has none.
    pub fn row_id(&self) -> Result<i64, SqlError> {
        let bytes = self
            .bytes
            .get(3..11)
            .filter(|_| self.bitmap == 11)
            .ok_or_else(damaged)?;
        Ok(i64::from_le_bytes(bytes.try_into().map_err(|_| damaged())?))
    }
}

fn set_flag(out: &mut [u8], flag: u8) {
    if let Some(first) = out.first_mut() {
        *first |= flag;
    }
}
