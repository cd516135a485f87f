//! Text input of the geometric types. The parentheses around a point, and those around a list of points, are
//! optional.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;

use super::area::{Circle, Rectangle};
use super::line::{Line, NO_DIRECTION, SAME_POINTS, Segment};
use super::outline::{Outline, Polygon};
use super::point::{Computed, Point};
use crate::errors::invalid_input;
use crate::io::{is_space, parse_float};

/// Reads the text of a value from left to right.
pub(super) struct ShapeText<'a> {
    type_name: &'static str,
    whole: &'a str,
    rest: &'a str,
}

impl<'a> ShapeText<'a> {
    /// Reads all of a text by one of the rules below.
    pub(super) fn parse<T>(
        type_name: &'static str,
        whole: &'a str,
        rule: fn(&mut Self) -> Computed<T>,
    ) -> Computed<T> {
        let rest = whole.trim_start_matches(is_space);
        let mut text = Self {
            type_name,
            whole,
            rest,
        };
        let shape = rule(&mut text)?;
        text.require(text.rest.is_empty()).map(|()| shape)
    }

    fn require(&self, holds: bool) -> Computed<()> {
        holds
            .then_some(())
            .ok_or_else(|| invalid_input(self.type_name, self.whole))
    }

    /// Skips a character and the white space after it.
    fn eat(&mut self, c: char) -> bool {
        let rest = self.rest.strip_prefix(c);
        self.rest = rest.map_or(self.rest, |rest| rest.trim_start_matches(is_space));
        rest.is_some()
    }

    fn expect(&mut self, c: char) -> Computed<()> {
        let is_found = self.eat(c);
        self.require(is_found)
    }

    /// Skips the comma that may follow a point, and the white space after it unless the point `is_last`.
    fn separator(&mut self, is_last: bool) {
        match self.rest.strip_prefix(',') {
            Some(rest) if is_last => self.rest = rest,
            _ => drop(self.eat(',')),
        }
    }

    fn number(&mut self) -> Computed<f64> {
        let rest = self
            .rest
            .trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "+-.".contains(c));
        let digits = self.rest.strip_suffix(rest).unwrap_or_default();
        self.rest = rest.trim_start_matches(is_space);
        parse_float(digits, "double precision").map_err(|error| match error.state {
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE => error,
            _ => invalid_input(self.type_name, self.whole),
        })
    }

    pub(super) fn point(&mut self) -> Computed<Point> {
        let is_enclosed = self.eat('(');
        let x = self.number()?;
        self.expect(',')?;
        let y = self.number()?;
        if is_enclosed {
            self.expect(')')?;
        }
        Ok(Point { x, y })
    }

    /// Whether the next character is an opening parenthesis, and the last one in the text.
    fn at_only_parenthesis(&self) -> bool {
        self.rest.rfind('(') == Some(0)
    }

    fn at_two_parentheses(&self) -> bool {
        let inner = self.rest.strip_prefix('(');
        inner.is_some_and(|inner| inner.trim_start_matches(is_space).starts_with('('))
    }

    /// A list of `count` points. It is open if it is in brackets, which needs `may_be_open`.
    fn points(&mut self, count: usize, may_be_open: bool) -> Computed<Outline> {
        let is_open = may_be_open && self.eat('[');
        let is_enclosed =
            is_open || (self.at_two_parentheses() || self.at_only_parenthesis()) && self.eat('(');
        let (mut points, mut steps) = (Vec::new(), InterruptCounter::default());
        while points.len() < count {
            steps.step()?;
            memory_limit::push(&mut points, self.point()?, 0)?;
            self.separator(points.len() == count);
        }
        if is_enclosed && !(is_open && self.eat(']')) {
            self.expect(')')?;
        }
        Ok(Outline {
            points,
            is_closed: !is_open,
        })
    }

    fn two_points(&mut self, may_be_open: bool) -> Computed<Segment> {
        match self.points(2, may_be_open)?.points.as_slice() {
            [from, to] => Ok(Segment(*from, *to)),
            _ => Err(invalid_input(self.type_name, self.whole)),
        }
    }

    /// The number of points in the whole text.
    fn count(&self) -> Computed<usize> {
        let commas = self.whole.matches(',').count();
        self.require(commas % 2 == 1).map(|()| commas.div_ceil(2))
    }

    pub(super) fn segment(&mut self) -> Computed<Segment> {
        self.two_points(true)
    }

    pub(super) fn rectangle(&mut self) -> Computed<Rectangle> {
        self.two_points(false)
            .map(|Segment(a, b)| Rectangle::new(b, a))
    }

    /// `{a,b,c}`, or two points.
    pub(super) fn line(&mut self) -> Computed<Line> {
        let invalid = |message| {
            Err(SqlError::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                message,
            ))
        };
        if !self.eat('{') {
            let segment = self.segment()?;
            self.require(self.rest.is_empty())?;
            return if segment.0.is_same(segment.1) {
                invalid(SAME_POINTS)
            } else {
                segment.line()
            };
        }
        let mut coefficient = |end| self.number().and_then(|n| self.expect(end).map(|()| n));
        let line = Line {
            a: coefficient(',')?,
            b: coefficient(',')?,
            c: coefficient('}')?,
        };
        self.require(self.rest.is_empty())?;
        if line.has_direction() {
            Ok(line)
        } else {
            invalid(NO_DIRECTION)
        }
    }

    pub(super) fn path(&mut self) -> Computed<Outline> {
        let count = self.count()?;
        let is_enclosed = self.at_only_parenthesis() && self.eat('(');
        let path = self.points(count, true)?;
        if is_enclosed {
            self.expect(')')?;
        }
        Ok(path)
    }

    pub(super) fn polygon(&mut self) -> Computed<Polygon> {
        self.points(self.count()?, false).map(Polygon)
    }

    pub(super) fn circle(&mut self) -> Computed<Circle> {
        let is_enclosed = self.eat('<') || self.at_two_parentheses() && self.eat('(');
        let center = self.point()?;
        self.separator(false);
        let radius = self.number()?;
        self.require(radius >= 0.0 || radius.is_nan())?;
        if is_enclosed && !self.eat('>') {
            self.expect(')')?;
        }
        Ok(Circle { center, radius })
    }
}
