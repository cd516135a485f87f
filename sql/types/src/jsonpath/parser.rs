//! Parses a path by recursive descent.
//!
//! After an opening parenthesis, either a predicate or an operand can follow. So both are parsed by the same
//! rules, and each operator then checks the kind of what it got.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit::GrowthCheck;
use pontoon_base::stack::{too_deep, with_stack};

use super::item::Item;
use super::lexer::{PathLexer, PathToken};
use super::tree::{
    Arithmetic, COMPARISONS, Conversion, JsonPath, LAST_LEVEL, Method, PathExpr, PathRegex,
    PathStep, Predicate, Source,
};
use crate::errors::invalid_input;
use crate::io::parse_integer;
use crate::numeric::Numeric;
use crate::regex::cache::regex_matches;

/// The maximum height of a syntax tree.
const HEIGHT_MAX: usize = 1_000;
/// The maximum nesting of parentheses, brackets and signs. The canonical text, in which a path is stored, has
/// at most three for each level of the tree, so it always parses again.
const NESTING_MAX: usize = 4 * HEIGHT_MAX;

type Parsed<T = PathExpr> = Result<T, SqlError>;

pub fn parse(text: &str) -> Parsed<JsonPath> {
    let mut lexer = PathLexer::new(text);
    let mut parser = PathParser {
        token: lexer.next_token()?,
        lexer,
        tokens: 0,
        growth: GrowthCheck::default(),
        nesting: 0,
        filters: 0,
        subscripts: 0,
        misplaced: None,
    };
    if parser.token == PathToken::End {
        return Err(invalid_input("jsonpath", text));
    }
    let is_lax = parser.eat_word("lax")? || !parser.eat_word("strict")?;
    let root = parser.disjunction()?;
    parser.require(parser.token == PathToken::End)?;
    match parser.misplaced {
        Some(message) => Err(SqlError::new(SqlState::SYNTAX_ERROR, message)),
        None => Ok(JsonPath { is_lax, root }),
    }
}

struct PathParser<'a> {
    lexer: PathLexer<'a>,
    /// The next token.
    token: PathToken<'a>,
    /// The number of tokens so far, from which `growth` checks the tree's size against the memory limit.
    tokens: usize,
    growth: GrowthCheck,
    nesting: usize,
    /// The number of filters that enclose the next token; `@` needs one.
    filters: usize,
    /// The number of subscripts that enclose the next token; `last` needs one.
    subscripts: usize,
    /// The error for the first `@` or `last` that refers to nothing. Syntax errors take precedence.
    misplaced: Option<&'static str>,
}

/// A new expression whose highest operand has this `height`; fails if the tree gets too high.
fn above(height: usize, source: Source) -> Parsed {
    if height >= HEIGHT_MAX {
        return Err(too_deep());
    }
    Ok(PathExpr {
        source,
        steps: Vec::new(),
        height: height + 1,
    })
}

fn unary(operand: PathExpr, make: impl FnOnce(PathExpr) -> Predicate) -> Parsed {
    above(operand.height, Source::Predicate(Box::new(make(operand))))
}

fn binary(
    left: PathExpr,
    right: PathExpr,
    make: impl FnOnce([PathExpr; 2]) -> Predicate,
) -> Parsed {
    let height = left.height.max(right.height);
    above(height, Source::Predicate(Box::new(make([left, right]))))
}

/// A sign before a number becomes a part of it.
fn signed(sign: Arithmetic, mut operand: PathExpr) -> Parsed {
    match &mut operand.source {
        Source::Literal(Item::Number(number)) if operand.steps.is_empty() => {
            if sign == Arithmetic::Subtract {
                *number = number.neg();
            }
            Ok(operand)
        }
        _ => above(operand.height, Source::Sign(sign, Box::new(operand))),
    }
}

fn regex(pattern: String, flags: &str) -> Parsed<PathRegex> {
    const FLAGS: &str = "ismxq";
    if let Some(flag) = flags.chars().find(|flag| !FLAGS.contains(*flag)) {
        let detail = format!("Unrecognized flag character \"{flag}\" in LIKE_REGEX predicate.");
        let message = "invalid input syntax for type jsonpath";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_detail(detail));
    }
    if flags.contains('x') && !flags.contains('q') {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "XQuery \"x\" flag (expanded regular expressions) is not implemented",
        ));
    }
    let flags = FLAGS.chars().filter(|flag| flags.contains(*flag)).collect();
    let regex = PathRegex { pattern, flags };
    regex_matches(&regex.pattern, &regex.engine_flags(), "")?;
    Ok(regex)
}

impl PathStep {
    fn height(&self) -> usize {
        match self {
            Self::Filter(predicate) => predicate.height + 1,
            Self::Subscripts(ranges) => {
                let bounds = ranges.iter().flat_map(|(from, to)| to.iter().chain([from]));
                bounds.map(|bound| bound.height + 1).max().unwrap_or(0)
            }
            _ => 0,
        }
    }
}

impl<'a> PathParser<'a> {
    fn advance(&mut self) -> Parsed<PathToken<'a>> {
        self.tokens += 1;
        self.growth
            .check_size(self.tokens * size_of::<PathStep>())?;
        Ok(std::mem::replace(&mut self.token, self.lexer.next_token()?))
    }

    fn unexpected<T>(&self) -> Parsed<T> {
        Err(self.lexer.error("syntax error"))
    }

    fn require(&self, holds: bool) -> Parsed<()> {
        if holds { Ok(()) } else { self.unexpected() }
    }

    fn at(&self, symbol: &str) -> bool {
        self.token == PathToken::Symbol(symbol)
    }

    fn at_word(&self, keyword: &str) -> bool {
        matches!(&self.token, PathToken::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    fn eat(&mut self, symbol: &str) -> Parsed<bool> {
        Ok(self.at(symbol) && self.advance().map(|_| true)?)
    }

    fn eat_word(&mut self, keyword: &str) -> Parsed<bool> {
        Ok(self.at_word(keyword) && self.advance().map(|_| true)?)
    }

    fn expect(&mut self, symbol: &str) -> Parsed<()> {
        self.require(self.at(symbol))?;
        self.advance().map(drop)
    }

    fn expect_word(&mut self, keyword: &str) -> Parsed<()> {
        self.require(self.at_word(keyword))?;
        self.advance().map(drop)
    }

    fn string(&mut self) -> Parsed<String> {
        let PathToken::String(text) = &mut self.token else {
            return self.unexpected();
        };
        let text = std::mem::take(text);
        self.advance().map(|_| text)
    }

    fn predicate(&mut self, rule: fn(&mut Self) -> Parsed) -> Parsed {
        let found = rule(self)?;
        self.require(found.is_predicate()).map(|()| found)
    }

    fn operand(&mut self, rule: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        let found = rule(self)?;
        self.require(!found.is_predicate()).map(|()| found)
    }

    fn nested(&mut self, rule: fn(&mut Self) -> Parsed) -> Parsed {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(too_deep());
        }
        let found = with_stack(|| rule(self));
        self.nesting -= 1;
        found
    }

    fn disjunction(&mut self) -> Parsed {
        let mut left = self.conjunction()?;
        while left.is_predicate() && self.eat("||")? {
            left = binary(left, self.predicate(Self::conjunction)?, Predicate::Or)?;
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> Parsed {
        let mut left = self.condition()?;
        while left.is_predicate() && self.eat("&&")? {
            left = binary(left, self.predicate(Self::condition)?, Predicate::And)?;
        }
        Ok(left)
    }

    /// `(predicate)` or `exists (operand)`.
    fn delimited(&mut self) -> Parsed {
        let is_exists = self.eat_word("exists")?;
        self.expect("(")?;
        let inner = match is_exists {
            true => unary(self.operand(Self::inner_sum)?, Predicate::Exists)?,
            false => self.predicate(|parser| parser.nested(Self::disjunction))?,
        };
        self.expect(")").map(|()| inner)
    }

    fn condition(&mut self) -> Parsed {
        if self.eat("!")? {
            return unary(self.delimited()?, Predicate::Not);
        }
        if self.at_word("exists") {
            return self.delimited();
        }
        let left = self.sum()?;
        if left.is_predicate() {
            return Ok(left);
        }
        if let Some((_, meaning)) = COMPARISONS.iter().find(|(symbol, _)| self.at(symbol)) {
            self.advance()?;
            let right = self.operand(Self::sum)?;
            return binary(left, right, |both| Predicate::Compare(*meaning, both));
        }
        if self.eat_word("starts")? {
            self.expect_word("with")?;
            self.require(matches!(
                self.token,
                PathToken::String(_) | PathToken::Variable(_)
            ))?;
            return binary(left, self.primary()?, Predicate::StartsWith);
        }
        if self.eat_word("like_regex")? {
            let pattern = self.string()?;
            let flags = self.eat_word("flag")?.then(|| self.string()).transpose()?;
            let regex = regex(pattern, &flags.unwrap_or_default())?;
            return unary(left, |text| Predicate::LikeRegex(text, regex));
        }
        Ok(left)
    }

    /// Operands of `rule` with these operators between them, which associate to the left.
    fn chain(&mut self, operators: &[Arithmetic], rule: fn(&mut Self) -> Parsed) -> Parsed {
        let mut left = rule(self)?;
        while let Some(operator) = operators.iter().find(|each| self.at(each.symbol()))
            && !left.is_predicate()
        {
            self.advance()?;
            let right = self.operand(rule)?;
            let height = left.height.max(right.height);
            left = above(
                height,
                Source::Arithmetic(*operator, Box::new([left, right])),
            )?;
        }
        Ok(left)
    }

    fn inner_sum(&mut self) -> Parsed {
        self.nested(Self::sum)
    }

    fn sum(&mut self) -> Parsed {
        use Arithmetic::{Add, Divide, Modulo, Multiply, Subtract};
        self.chain(&[Add, Subtract], |parser| {
            parser.chain(&[Multiply, Divide, Modulo], Self::factor)
        })
    }

    fn factor(&mut self) -> Parsed {
        for sign in [Arithmetic::Add, Arithmetic::Subtract] {
            if self.eat(sign.symbol())? {
                return signed(sign, self.operand(|parser| parser.nested(Self::factor))?);
            }
        }
        let mut found = if self.eat("(")? {
            let inner = self.nested(Self::disjunction)?;
            self.expect(")")?;
            if inner.is_predicate() && self.eat_word("is")? {
                self.expect_word("unknown")?;
                return unary(inner, Predicate::IsUnknown);
            }
            inner
        } else {
            self.primary()?
        };
        while let Some(step) = self.step()? {
            found.height = found.height.max(step.height());
            found.steps.push(step);
        }
        if found.height > HEIGHT_MAX {
            return Err(too_deep());
        }
        Ok(found)
    }

    fn primary(&mut self) -> Parsed {
        let source = match &self.token {
            PathToken::String(text) => Source::Literal(Item::String(text.as_str().into())),
            PathToken::Number(text) => Source::Literal(Item::Number(Numeric::parse(text)?)),
            PathToken::Variable(name) => Source::Variable(name.clone()),
            PathToken::Symbol("$") => Source::Root,
            PathToken::Symbol("@") => Source::Current,
            PathToken::Word(word) if word == "null" => Source::Literal(Item::Null),
            PathToken::Word(word) if let Ok(truth) = word.parse() => {
                Source::Literal(Item::Bool(truth))
            }
            _ if self.at_word("last") => Source::Last,
            _ => return self.unexpected(),
        };
        self.misplaced = self.misplaced.or(match source {
            Source::Current if self.filters == 0 => Some("@ is not allowed in root expressions"),
            Source::Last if self.subscripts == 0 => {
                Some("LAST is allowed only in array subscripts")
            }
            _ => None,
        });
        self.advance()?;
        above(0, source)
    }

    fn step(&mut self) -> Parsed<Option<PathStep>> {
        Ok(Some(if self.eat(".")? {
            self.step_after_dot()?
        } else if self.eat("[")? {
            let step = match self.eat("*")? {
                true => PathStep::Elements,
                false => self.subscripts()?,
            };
            self.expect("]").map(|()| step)?
        } else if self.eat("?")? {
            self.require(self.at("("))?;
            self.filters += 1;
            let predicate = self.delimited()?;
            self.filters -= 1;
            PathStep::Filter(predicate)
        } else {
            return Ok(None);
        }))
    }

    fn subscripts(&mut self) -> Parsed<PathStep> {
        let mut ranges = Vec::new();
        self.subscripts += 1;
        while ranges.is_empty() || self.eat(",")? {
            let from = self.operand(Self::inner_sum)?;
            let to = self.eat_word("to")?.then(|| self.operand(Self::inner_sum));
            ranges.push((from, to.transpose()?));
        }
        self.subscripts -= 1;
        Ok(PathStep::Subscripts(ranges))
    }

    fn step_after_dot(&mut self) -> Parsed<PathStep> {
        if self.eat("*")? {
            return Ok(PathStep::Members);
        }
        if self.eat("**")? {
            return self.levels();
        }
        let PathToken::Word(name) = self.token.clone() else {
            return self.string().map(PathStep::Member);
        };
        let is_datetime = self.at_word("datetime");
        let method = Method::ALL.into_iter().find(|m| self.at_word(m.name()));
        let conversion = Conversion::ALL
            .into_iter()
            .find(|(_, name, _)| self.at_word(name));
        self.advance()?;
        if let Some((to, _, arguments_max)) = conversion
            && self.eat("(")?
        {
            let mut digits = Vec::new();
            while digits.len() < arguments_max && !self.at(")") {
                if !digits.is_empty() {
                    self.expect(",")?;
                }
                let is_negative = to == Conversion::Decimal && !self.eat("+")? && self.eat("-")?;
                self.require(!self.at_word("last"))?;
                let value = self.level()?.cast_signed();
                digits.push(if is_negative { -value } else { value });
            }
            return self.expect(")").map(|()| PathStep::Conversion(to, digits));
        }
        if !(is_datetime || method.is_some()) || !self.eat("(")? {
            return Ok(PathStep::Member(name));
        }
        let step = match method {
            Some(method) => PathStep::Method(method),
            None => PathStep::DateTime((!self.at(")")).then(|| self.string()).transpose()?),
        };
        self.expect(")").map(|()| step)
    }

    /// What follows `.**`.
    fn levels(&mut self) -> Parsed<PathStep> {
        if !self.eat("{")? {
            return Ok(PathStep::Descendants(0, LAST_LEVEL));
        }
        let first = self.level()?;
        let last = self.eat_word("to")?.then(|| self.level()).transpose()?;
        self.expect("}")?;
        Ok(PathStep::Descendants(first, last.unwrap_or(first)))
    }

    fn level(&mut self) -> Parsed<u32> {
        let level = match self.token {
            PathToken::Number(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                parse_integer(text, "integer", 0, i32::MAX.into())? as u32
            }
            _ if self.at_word("last") => LAST_LEVEL,
            _ => return self.unexpected(),
        };
        self.advance().map(|_| level)
    }
}
