//! The options of a view, which its descriptor holds as `name=value`.

use crate::desc::TableDesc;

/// The option that WITH CHECK OPTION sets.
pub const CHECK_OPTION: &str = "check_option";

/// Which conditions a row that is written through a view must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOption {
    /// That of the view, and those of the views below it that have a check option.
    Local,
    /// That of the view, and those of all views below it.
    Cascaded,
}

impl CheckOption {
    /// The option with that value, in any case.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::Local, Self::Cascaded]
            .into_iter()
            .find(|option| option.keyword().eq_ignore_ascii_case(value))
    }

    /// Its keyword in SQL.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Local => "LOCAL",
            Self::Cascaded => "CASCADED",
        }
    }
}

impl TableDesc {
    /// Whether a boolean option is set and true.
    pub fn is_option_on(&self, name: &str) -> bool {
        let value = self.option(name);
        value.is_some_and(|value| pontoon_types::io::parse_bool(value).unwrap_or(true))
    }

    /// The check option of a view.
    pub fn check_option(&self) -> Option<CheckOption> {
        let mut options = self
            .options
            .iter()
            .filter_map(|option| option.split_once('='));
        CheckOption::parse(options.find(|(name, _)| *name == CHECK_OPTION)?.1)
    }
}
