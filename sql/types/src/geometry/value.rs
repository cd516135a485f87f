//! The geometric types as SQL values: their binary format, which is also what is stored, their text output,
//! and their subscripts.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::OutputCheck;

use super::area::{Circle, Rectangle};
use super::line::{Line, NO_DIRECTION, Segment};
use super::outline::{Outline, POINTS_MAX, Polygon};
use super::point::{Computed, Point};
use super::text::ShapeText;
use crate::body::DatumResult;
use crate::datum::Datum;
use crate::errors::wrong_argument;
use crate::io::binary::BinaryReader;
use crate::io::{ExtraDigits, write_float8};
use crate::oid::Oid;
use crate::other::{OtherValue, TypeOps};

pub(crate) const POINT: TypeOps =
    type_ops::<Point>(|text| ShapeText::parse("point", text, ShapeText::point).map(Shape::datum));
pub(crate) const LINE: TypeOps =
    type_ops::<Line>(|text| ShapeText::parse("line", text, ShapeText::line).map(Shape::datum));
pub(crate) const LSEG: TypeOps = type_ops::<Segment>(|text| {
    ShapeText::parse("lseg", text, ShapeText::segment).map(Shape::datum)
});
pub(crate) const BOX: TypeOps = type_ops::<Rectangle>(|text| {
    ShapeText::parse("box", text, ShapeText::rectangle).map(Shape::datum)
});
pub(crate) const PATH: TypeOps =
    type_ops::<Outline>(|text| ShapeText::parse("path", text, ShapeText::path).map(Shape::datum));
pub(crate) const POLYGON: TypeOps = type_ops::<Polygon>(|text| {
    ShapeText::parse("polygon", text, ShapeText::polygon).map(Shape::datum)
});
pub(crate) const CIRCLE: TypeOps = type_ops::<Circle>(|text| {
    ShapeText::parse("circle", text, ShapeText::circle).map(Shape::datum)
});

const fn type_ops<S: Shape>(input: fn(&str) -> DatumResult) -> TypeOps {
    TypeOps {
        oid: S::OID,
        input,
        receive: |bytes| S::decode(bytes).and_then(S::validated).map(S::datum),
        output: |bytes| text::<S>(bytes, ExtraDigits::EXACT),
        send: |bytes| S::decode(bytes).ok().map(|_| bytes.to_vec()),
    }
}

fn text<S: Shape>(bytes: &[u8], extra: ExtraDigits) -> Option<String> {
    let mut out = String::new();
    S::decode(bytes).ok()?.write(extra, &mut out);
    Some(out)
}

/// Appends the text format of a value of a geometric type.
pub(crate) fn write(value: &OtherValue, extra: ExtraDigits, out: &mut String) {
    let text = match value.ty() {
        Oid::POINT => text::<Point>,
        Oid::LINE => text::<Line>,
        Oid::LSEG => text::<Segment>,
        Oid::BOX => text::<Rectangle>,
        Oid::PATH => text::<Outline>,
        Oid::POLYGON => text::<Polygon>,
        _ => text::<Circle>,
    };
    out.extend(text(value.bytes(), extra));
}

pub fn is_geometric(ty: Oid) -> bool {
    matches!(
        ty,
        Oid::POINT | Oid::LINE | Oid::LSEG | Oid::BOX | Oid::PATH | Oid::POLYGON | Oid::CIRCLE
    )
}

/// `value[index]`: a coordinate of a point, a coefficient of a line, or a point of a segment or a box. They
/// count from 0, and any other index gives NULL.
pub fn subscript(value: &OtherValue, index: i64) -> Datum {
    let is_point = matches!(value.ty(), Oid::LSEG | Oid::BOX);
    let mut parts = value.bytes().chunks(if is_point {
        size_of::<Point>()
    } else {
        size_of::<f64>()
    });
    match usize::try_from(index)
        .ok()
        .and_then(|index| parts.nth(index))
    {
        Some(part) if is_point => OtherValue::datum(Oid::POINT, part),
        Some(part) if let Ok(bytes) = part.try_into() => Datum::Float8(f64::from_be_bytes(bytes)),
        _ => Datum::Null,
    }
}

/// The value of a geometric type.
pub trait Shape: Sized {
    const OID: Oid;

    /// Reads the binary format.
    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self>;
    /// Appends the binary format.
    fn encode(&self, out: &mut Vec<u8>);
    /// Appends the text format.
    fn write(&self, extra: ExtraDigits, out: &mut String);

    /// Checks a value that a client sent in binary format. `decode` omits this check, because SQL functions
    /// can return values that would fail it.
    fn validated(self) -> Computed<Self> {
        Ok(self)
    }

    fn decode(bytes: &[u8]) -> Computed<Self> {
        let mut reader = BinaryReader(bytes);
        let shape = Self::read(&mut reader)?;
        reader.finish().map(|()| shape)
    }

    fn of(value: &Datum) -> Computed<Self> {
        match value {
            Datum::Other(value) if value.ty() == Self::OID => Self::decode(value.bytes()),
            _ => Err(wrong_argument("geometric function")),
        }
    }

    fn datum(self) -> Datum {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        OtherValue::datum(Self::OID, &bytes)
    }
}

fn malformed<T>(message: impl Into<String>) -> Computed<T> {
    Err(SqlError::new(
        SqlState::INVALID_BINARY_REPRESENTATION,
        message.into(),
    ))
}

fn read_number(reader: &mut BinaryReader<'_>) -> Computed<f64> {
    reader.take().map(f64::from_be_bytes)
}

/// Reads a count and that many points.
fn read_points(reader: &mut BinaryReader<'_>, type_name: &str) -> Computed<Vec<Point>> {
    match u32::from_be_bytes(reader.take()?) as usize {
        count @ 1..=POINTS_MAX => (0..count).map(|_| Point::read(reader)).collect(),
        _ => malformed(format!(
            "invalid number of points in external \"{type_name}\" value"
        )),
    }
}

fn encode_points(points: &[Point], out: &mut Vec<u8>) {
    out.extend((points.len() as u32).to_be_bytes());
    points.iter().for_each(|point| point.encode(out));
}

/// Writes items with commas between them.
fn write_list<T>(
    items: &[T],
    [opening, closing]: [&str; 2],
    write: fn(&T, ExtraDigits, &mut String),
    extra: ExtraDigits,
    out: &mut String,
) {
    out.push_str(opening);
    let mut output_check = OutputCheck::new(out);
    for (index, item) in items.iter().enumerate() {
        output_check.checkpoint(out);
        out.extend((index > 0).then_some(','));
        write(item, extra, out);
    }
    out.push_str(closing);
}

fn write_number(number: &f64, extra: ExtraDigits, out: &mut String) {
    write_float8(*number, extra, out);
}

impl Shape for Point {
    const OID: Oid = Oid::POINT;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        let (x, y) = (read_number(reader)?, read_number(reader)?);
        Ok(Self { x, y })
    }
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.x, self.y].into_iter().flat_map(f64::to_be_bytes));
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        write_list(&[self.x, self.y], ["(", ")"], write_number, extra, out);
    }
}

impl Shape for Line {
    const OID: Oid = Oid::LINE;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        let (a, b, c) = (
            read_number(reader)?,
            read_number(reader)?,
            read_number(reader)?,
        );
        Ok(Self { a, b, c })
    }
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(
            [self.a, self.b, self.c]
                .into_iter()
                .flat_map(f64::to_be_bytes),
        );
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        write_list(
            &[self.a, self.b, self.c],
            ["{", "}"],
            write_number,
            extra,
            out,
        );
    }
    fn validated(self) -> Computed<Self> {
        if self.has_direction() {
            Ok(self)
        } else {
            malformed(NO_DIRECTION)
        }
    }
}

impl Shape for Segment {
    const OID: Oid = Oid::LSEG;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        Ok(Self(Point::read(reader)?, Point::read(reader)?))
    }
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        write_list(&[self.0, self.1], ["[", "]"], Point::write, extra, out);
    }
}

impl Shape for Rectangle {
    const OID: Oid = Oid::BOX;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        Segment::read(reader).map(|Segment(high, low)| Self { high, low })
    }
    fn encode(&self, out: &mut Vec<u8>) {
        Segment(self.high, self.low).encode(out);
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        write_list(&[self.high, self.low], ["", ""], Point::write, extra, out);
    }
    fn validated(self) -> Computed<Self> {
        Ok(Self::new(self.low, self.high))
    }
}

impl Shape for Outline {
    const OID: Oid = Oid::PATH;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        let is_closed = reader.take()? != [0];
        let points = read_points(reader, "path")?;
        Ok(Self { points, is_closed })
    }
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.is_closed.into());
        encode_points(&self.points, out);
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        let ends = if self.is_closed {
            ["(", ")"]
        } else {
            ["[", "]"]
        };
        write_list(&self.points, ends, Point::write, extra, out);
    }
}

impl Shape for Polygon {
    const OID: Oid = Oid::POLYGON;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        read_points(reader, "polygon").map(Self::new)
    }
    fn encode(&self, out: &mut Vec<u8>) {
        encode_points(&self.0.points, out);
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        self.0.write(extra, out);
    }
}

impl Shape for Circle {
    const OID: Oid = Oid::CIRCLE;

    fn read(reader: &mut BinaryReader<'_>) -> Computed<Self> {
        let (center, radius) = (Point::read(reader)?, read_number(reader)?);
        Ok(Self { center, radius })
    }
    fn encode(&self, out: &mut Vec<u8>) {
        self.center.encode(out);
        out.extend(self.radius.to_be_bytes());
    }
    fn write(&self, extra: ExtraDigits, out: &mut String) {
        out.push('<');
        self.center.write(extra, out);
        write_list(&[self.radius], [",", ">"], write_number, extra, out);
    }
    fn validated(self) -> Computed<Self> {
        match self.radius < 0.0 {
            true => malformed("invalid radius in external \"circle\" value"),
            false => Ok(self),
        }
    }
}
