//! Clears the sign of NaNs in binary results before they are compared.
//!
//! IEEE 754 leaves the sign of a computed NaN open: that of `-NaN + NaN` depends on the order in which the
//! compiler passes the operands. The text form has no sign.

use super::types::Type;
use crate::wire::Column;

/// Changes the body of a DataRow in place; `None` where it ends too early.
pub(super) fn clear_signs(row: &mut [u8], columns: &[Column]) -> Option<()> {
    let mut rest = row.get_mut(size_of::<u16>()..)?;
    for column in columns {
        let (length, tail) = rest.split_first_chunk_mut()?;
        // NULL has the length -1.
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
        let (value, tail) = tail.split_at_mut_checked(length)?;
        if is_nan(value, column.type_oid) {
            *value.first_mut()? &= 0x7f;
        }
        rest = tail;
    }
    Some(())
}

fn is_nan(value: &[u8], type_oid: u32) -> bool {
    match (value.try_into(), value.try_into()) {
        (Ok(bytes), _) if type_oid == Type::Float4.oid() => f32::from_be_bytes(bytes).is_nan(),
        (_, Ok(bytes)) if type_oid == Type::Float8.oid() => f64::from_be_bytes(bytes).is_nan(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a value that follows a NULL keeps its sign.
    fn stays_negative(value: &[u8], ty: Type) -> bool {
        let length = u8::try_from(value.len()).unwrap();
        // Two columns, the length -1 of the NULL, the length of the value.
        let head = [0, 2, 255, 255, 255, 255, 0, 0, 0, length];
        let mut row = [&head, value].concat();
        let (name, type_oid) = (String::new(), ty.oid());
        let column = Column { name, type_oid };
        clear_signs(&mut row, &[column.clone(), column]).unwrap();
        row[head.len()] >= 0x80
    }

    #[test]
    fn only_a_nan_loses_its_sign() {
        assert!(!stays_negative(&(-f32::NAN).to_be_bytes(), Type::Float4));
        assert!(!stays_negative(&(-f64::NAN).to_be_bytes(), Type::Float8));
        assert!(stays_negative(&(-0.0_f64).to_be_bytes(), Type::Float8));
        assert!(stays_negative(
            &f64::NEG_INFINITY.to_be_bytes(),
            Type::Float8
        ));
        assert!(stays_negative(&(-1_i64).to_be_bytes(), Type::Int8));
    }
}
