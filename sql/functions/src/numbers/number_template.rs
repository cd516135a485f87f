//! Parses and validates the numeric templates of `to_char` and `to_number`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;

/// A template pattern that occupies a position in the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NumberPattern {
    /// `9`: a digit; a leading zero prints as a blank.
    Nine,
    /// `0`: a digit.
    Zero,
    /// `.`, `D`
    Point,
    /// `,`, `G`
    Group,
    /// `L`; the currency of the C locale is a blank.
    Currency,
    /// `MI`
    Minus,
    /// `PL`
    Plus,
    /// `SG`
    PlusOrMinus,
    /// `TH`, `th`
    Ordinal { upper: bool },
    /// `RN`, `rn`
    Roman { upper: bool },
    /// Text to be copied.
    Literal(char),
}

/// Where `S` prints the sign.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Anchor {
    /// Before the first digit.
    Front,
    /// After the last digit.
    Back,
}

/// A parsed template: its patterns and the properties derived from them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Template {
    pub(crate) patterns: Vec<NumberPattern>,
    /// Digits before and after the decimal point.
    pub(crate) integer_digits: usize,
    pub(crate) fraction_digits: usize,
    /// The `9`s after `V`: `to_char` multiplies by ten to this power, `to_number` divides.
    pub(crate) shift: usize,
    /// The number of digit patterns before the first `0`, if there is one before the point.
    pub(crate) zeros_from: Option<usize>,
    /// The number of digit patterns up to and including the last `0`; 0 if there is none.
    pub(crate) zeros_to: usize,
    /// `S`: `Back` if it follows the decimal point, else `Front`, even in `99S`. `to_char` turns `Front` into
    /// `Back` if no integer digit follows the `S`.
    pub(crate) sign: Option<Anchor>,
    /// The value of `integer_digits` at the `S`.
    pub(crate) digits_before_sign: usize,
    /// `.` or `D` occurs.
    pub(crate) point: bool,
    /// `D` or `G`, which follow `lc_numeric`.
    pub(crate) follows_locale: bool,
    /// `FM`: suppresses padding and trailing zeros.
    pub(crate) fill_mode: bool,
    /// `PR`: a negative number is enclosed in `<>`.
    pub(crate) has_angle_brackets: bool,
    /// `MI` or `SG` occurs.
    pub(crate) minus: bool,
    /// `PL` or `SG` occurs.
    pub(crate) plus: bool,
    /// `V` occurs, so further `9`s count towards `shift`.
    pub(crate) multiplied: bool,
    /// `RN`
    pub(crate) roman: bool,
    /// `EEEE`
    pub(crate) scientific: bool,
    /// `B` precedes the digits. Its only effect is to conflict with `EEEE`.
    blank: bool,
}

fn refuse<T>(message: &str) -> Result<T, SqlError> {
    Err(SqlError::new(SqlState::SYNTAX_ERROR, message.to_owned()))
}

/// The keywords in upper case; lower case is also accepted.
const KEYWORDS: [&str; 20] = [
    ",", ".", "0", "9", "B", "C", "D", "EEEE", "FM", "G", "L", "MI", "PL", "PR", "RN", "SG", "SP",
    "S", "TH", "V",
];

/// The keyword at the start of a text, and whether it is written in capitals.
fn keyword(text: &str) -> Option<(&'static str, bool)> {
    KEYWORDS.iter().find_map(|word| {
        let head = text.get(..word.len())?;
        if head == *word {
            Some((*word, true))
        } else {
            (head == word.to_ascii_lowercase()).then_some((*word, false))
        }
    })
}

impl Template {
    /// Parses a template; `42601` if its patterns conflict.
    pub(crate) fn parse(text: &str) -> Result<Self, SqlError> {
        let (mut out, mut steps) = (Self::default(), InterruptCounter::default());
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            steps.step()?;
            if let Some((word, upper)) = keyword(rest) {
                out.add_keyword(word, upper)?;
                rest = rest.get(word.len()..).unwrap_or("");
                continue;
            }
            rest = rest.get(c.len_utf8()..).unwrap_or("");
            match c {
                '"' => rest = out.quoted(rest),
                '\\' if rest.starts_with('"') => {
                    out.patterns.push(NumberPattern::Literal('"'));
                    rest = rest.get(1..).unwrap_or("");
                }
                c => out.patterns.push(NumberPattern::Literal(c)),
            }
        }
        Ok(out)
    }

    /// Copies up to the next quote and returns the remaining text.
    fn quoted<'a>(&mut self, text: &'a str) -> &'a str {
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            match c {
                '"' => break,
                '\\' => self
                    .patterns
                    .extend(chars.next().map(NumberPattern::Literal)),
                c => self.patterns.push(NumberPattern::Literal(c)),
            }
        }
        chars.as_str()
    }

    fn add_keyword(&mut self, word: &str, upper: bool) -> Result<(), SqlError> {
        if self.scientific && word != "EEEE" {
            return refuse("\"EEEE\" must be the last pattern used");
        }
        self.follows_locale |= matches!(word, "D" | "G");
        let pattern = match word {
            "9" | "0" => self.digit(word)?,
            "." | "D" => self.decimal_point()?,
            "," | "G" => NumberPattern::Group,
            "L" => NumberPattern::Currency,
            "MI" | "PL" | "SG" => self.explicit_sign(word)?,
            "TH" => NumberPattern::Ordinal { upper },
            "RN" => {
                self.roman = true;
                NumberPattern::Roman { upper }
            }
            _ => return self.modify(word),
        };
        self.patterns.push(pattern);
        Ok(())
    }

    fn digit(&mut self, word: &str) -> Result<NumberPattern, SqlError> {
        if self.has_angle_brackets {
            return refuse(&format!("\"{word}\" must be ahead of \"PR\""));
        }
        if word == "9" {
            let counted = if self.multiplied {
                &mut self.shift
            } else if self.point {
                &mut self.fraction_digits
            } else {
                &mut self.integer_digits
            };
            *counted += 1;
            return Ok(NumberPattern::Nine);
        }
        if self.point {
            self.fraction_digits += 1;
        } else {
            self.zeros_from.get_or_insert(self.integer_digits);
            self.integer_digits += 1;
        }
        self.zeros_to = self.integer_digits + self.fraction_digits;
        Ok(NumberPattern::Zero)
    }

    fn decimal_point(&mut self) -> Result<NumberPattern, SqlError> {
        if self.point {
            return refuse("multiple decimal points");
        }
        if self.multiplied {
            return refuse("cannot use \"V\" and decimal point together");
        }
        self.point = true;
        Ok(NumberPattern::Point)
    }

    fn explicit_sign(&mut self, word: &str) -> Result<NumberPattern, SqlError> {
        if self.sign.is_some() {
            return refuse(&format!("cannot use \"S\" and \"{word}\" together"));
        }
        self.minus |= word != "PL";
        self.plus |= word != "MI";
        Ok(match word {
            "MI" => NumberPattern::Minus,
            "PL" => NumberPattern::Plus,
            _ => NumberPattern::PlusOrMinus,
        })
    }

    /// Applies a modifier, which changes how other patterns are printed.
    fn modify(&mut self, word: &str) -> Result<(), SqlError> {
        match word {
            "B" => {
                self.blank |= self.integer_digits == 0
                    && self.fraction_digits == 0
                    && self.zeros_from.is_none();
            }
            "FM" => self.fill_mode = true,
            "S" => {
                if self.sign.is_some() {
                    return refuse("cannot use \"S\" twice");
                }
                if self.plus || self.minus || self.has_angle_brackets {
                    return refuse("cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together");
                }
                self.digits_before_sign = self.integer_digits;
                self.sign = Some(if self.point {
                    Anchor::Back
                } else {
                    Anchor::Front
                });
            }
            "PR" => {
                if self.sign.is_some() || self.plus || self.minus {
                    return refuse("cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together");
                }
                self.has_angle_brackets = true;
            }
            "V" => {
                if self.point {
                    return refuse("cannot use \"V\" and decimal point together");
                }
                self.multiplied = true;
            }
            "EEEE" => {
                if self.scientific {
                    return refuse("cannot use \"EEEE\" twice");
                }
                let signed =
                    self.sign.is_some() || self.has_angle_brackets || self.minus || self.plus;
                if signed || self.blank || self.fill_mode || self.roman || self.multiplied {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        "\"EEEE\" is incompatible with other formats",
                    )
                    .with_detail(
                        "\"EEEE\" may only be used together with digit and decimal point patterns.",
                    ));
                }
                self.scientific = true;
            }
            _ => {}
        }
        Ok(())
    }
}
