//! `to_number`: parses a number according to a template.

use pontoon_base::error::SqlError;
use pontoon_types::datum::Datum;
use pontoon_types::numeric::Numeric;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::typmod;

use super::number_template::{NumberPattern, Template};

/// Characters that may belong to the number, so `skip_other` stops at them.
const NUMBER_CHARS: &str = "0123456789.,+-";

/// `to_number(text, template)`.
pub(crate) fn read(text: &str, template: &Template) -> Result<Numeric, SqlError> {
    for (word, wanted) in [("EEEE", template.scientific), ("RN", template.roman)] {
        if wanted {
            return Err(SqlError::unsupported(format!("\"{word}\" for input")));
        }
    }
    let mut reader = Reader {
        template,
        text,
        at: 0,
        sign: ' ',
        digits: String::new(),
        digits_before_point: 0,
        digits_after_point: 0,
        point: false,
    };
    for pattern in &template.patterns {
        if reader.peek().is_none() {
            break;
        }
        reader.read_pattern(*pattern);
    }
    let Reader {
        sign,
        digits,
        digits_after_point,
        ..
    } = reader;
    let number = format!("{sign}{}", digits.strip_suffix('.').unwrap_or(&digits));
    let precision = template.integer_digits + template.shift + digits_after_point;
    let ty = PgType::with_typmod(
        Oid::NUMERIC,
        typmod::numeric(precision as i32, digits_after_point as i32),
    );
    match typmod::apply(Datum::Numeric(Numeric::parse(&number)?), ty, true)? {
        Datum::Numeric(v) if template.shift > 0 => {
            let by = Numeric::new(1, 0).scaled_by_ten(-(template.shift as i32));
            v.mul(&by.rescale(by.scale().max(POWER_SCALE)))
        }
        Datum::Numeric(v) => Ok(v),
        _ => Ok(Numeric::ZERO),
    }
}

/// A template with n digits after `V` multiplies the number by 10^-n. That factor has at least this scale, as
/// in PostgreSQL, which determines the scale of the result.
const POWER_SCALE: u16 = 16;

struct Reader<'a> {
    template: &'a Template,
    text: &'a str,
    /// Byte offset of the next character in `text`.
    at: usize,
    /// `+` or `-`; a blank until a sign is read.
    sign: char,
    digits: String,
    digits_before_point: usize,
    digits_after_point: usize,
    /// The decimal point has been read.
    point: bool,
}

impl Reader<'_> {
    fn peek(&self) -> Option<char> {
        self.text.get(self.at..)?.chars().next()
    }

    fn skip(&mut self) {
        self.at += self.peek().map_or(0, char::len_utf8);
    }

    fn skip_if(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.skip();
        }
        found
    }

    /// Skips up to `count` characters, stopping at one that may belong to the number.
    fn skip_other(&mut self, count: usize) {
        for _ in 0..count {
            if self.peek().is_none_or(|c| NUMBER_CHARS.contains(c)) {
                break;
            }
            self.skip();
        }
    }

    fn read_pattern(&mut self, pattern: NumberPattern) {
        match pattern {
            NumberPattern::Nine | NumberPattern::Zero | NumberPattern::Point => {
                self.number(pattern != NumberPattern::Point)
            }
            NumberPattern::Group => {
                if !self.template.fill_mode {
                    self.skip_if(',');
                }
            }
            NumberPattern::Currency => self.skip_other(1),
            NumberPattern::Minus => self.explicit_sign(&['-']),
            NumberPattern::Plus => self.explicit_sign(&['+']),
            NumberPattern::PlusOrMinus => self.explicit_sign(&['-', '+']),
            NumberPattern::Ordinal { .. } => self.skip_other(2),
            NumberPattern::Roman { .. } => {}
            NumberPattern::Literal(_) => self.skip(),
        }
    }

    /// Reads the sign for `MI`, `PL` or `SG`, if the next character is one of `wanted`.
    fn explicit_sign(&mut self, wanted: &[char]) {
        match self.peek() {
            Some(sign) if wanted.contains(&sign) => {
                self.sign = sign;
                self.skip();
            }
            _ => self.skip_other(1),
        }
    }

    /// Consumes a digit or the decimal point, and a leading or trailing sign.
    fn number(&mut self, is_digit_pattern: bool) {
        self.skip_if(' ');
        let begun = self.digits_before_point + self.digits_after_point > 0;
        if self.sign == ' ' && is_digit_pattern && !begun {
            self.opening_sign();
        }
        let Some(c) = self.peek() else { return };
        let mut read = false;
        if c.is_ascii_digit() {
            if self.point && self.digits_after_point == self.template.fraction_digits {
                return self.skip();
            }
            self.digits.push(c);
            if self.point {
                self.digits_after_point += 1;
            } else {
                self.digits_before_point += 1;
            }
            read = true;
        } else if self.template.point && !self.point && c == '.' {
            self.digits.push('.');
            self.point = true;
            read = true;
        }
        if self.sign == ' ' && self.digits_before_point + self.digits_after_point > 0 {
            self.closing_sign(read);
        }
        // any character at a digit position is consumed
        self.skip();
    }

    fn opening_sign(&mut self) {
        match self.peek() {
            Some(sign @ ('-' | '+')) => {
                self.sign = sign;
                self.skip();
            }
            Some('<') if self.template.has_angle_brackets => {
                self.sign = '-';
                self.skip();
            }
            _ => {}
        }
    }

    /// Reads a trailing sign. `read` says that the current character was read as a digit or the point. The
    /// sign of `S` follows such a character; that of `MI`, `PL` or `SG` may stand in place of one.
    fn closing_sign(&mut self, read: bool) {
        let rest = self.text.get(self.at..).unwrap_or("");
        let mut chars = rest.chars();
        let here = chars.next();
        if self.template.sign.is_some() {
            if let (true, Some(sign @ ('-' | '+'))) = (read, chars.next()) {
                self.sign = sign;
                self.skip();
            }
        } else if !read
            && (self.template.plus || self.template.minus)
            && let Some(sign @ ('-' | '+')) = here
        {
            self.sign = sign;
        }
    }
}
