//! [`Attributes`]: the list in parentheses of CREATE AGGREGATE and CREATE OPERATOR.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::ddl::composition::AttributeValue;
use pontoon_parse::ddl::function::WrittenType;
use pontoon_parse::statement::Name;

/// The attributes that have not been read yet.
pub(super) struct Attributes<'a>(Vec<&'a (String, AttributeValue)>);

impl<'a> Attributes<'a> {
    pub(super) fn new(all: &'a [(String, AttributeValue)]) -> Self {
        Self(all.iter().collect())
    }

    /// Removes the attribute with one of these spellings. The last mention counts.
    pub(super) fn take(&mut self, spellings: &[&str]) -> Option<&'a AttributeValue> {
        let found = self
            .0
            .extract_if(.., |(name, _)| spellings.contains(&name.as_str()));
        found.last().map(|(_, value)| value)
    }

    pub(super) fn name(&mut self, spellings: &[&str]) -> Option<&'a Name> {
        match self.take(spellings)? {
            AttributeValue::Name(name) => Some(name),
            _ => None,
        }
    }

    pub(super) fn ty(&mut self, spellings: &[&str]) -> Option<&'a WrittenType> {
        match self.take(spellings)? {
            AttributeValue::Type(ty) => Some(ty),
            _ => None,
        }
    }

    pub(super) fn text(&mut self, spellings: &[&str]) -> Option<&'a str> {
        match self.take(spellings)? {
            AttributeValue::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, SqlError> {
        match self.text(&[name]).map(str::to_ascii_lowercase).as_deref() {
            None | Some("false" | "off" | "0") => Ok(false),
            Some("true" | "on" | "1") => Ok(true),
            _ => Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("{name} requires a Boolean value"),
            )),
        }
    }

    /// PostgreSQL's warning for each attribute that is left. `kind` is that of the new object.
    pub(super) fn unrecognized(self, kind: &str) -> Vec<String> {
        self.0
            .iter()
            .map(|(name, _)| format!("{kind} attribute \"{name}\" not recognized"))
            .collect()
    }
}
