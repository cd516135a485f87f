//! [`BodySettings`]: the settings `plpgsql.*` under which a body is parsed.

use pontoon_base::error::Severity;

use super::tree::NameConflict;

/// A value of `plpgsql.extra_warnings` and `plpgsql.extra_errors`.
#[derive(Clone, Copy)]
pub enum ExtraCheck {
    ShadowedVariables,
    StrictMultiAssignment,
    TooManyRows,
}

/// In the order of [`ExtraCheck`].
const CHECK_NAMES: [&str; 3] = [
    "shadowed_variables",
    "strict_multi_assignment",
    "too_many_rows",
];

/// All of them but `check_asserts`, which ASSERT reads.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct BodySettings {
    pub conflict: NameConflict,
    pub prints_strict_params: bool,
    /// A bit for each [`ExtraCheck`].
    warnings: u8,
    errors: u8,
}

fn checks(list: &str) -> Option<u8> {
    match list {
        "" | "none" => Some(0),
        "all" => Some(u8::MAX),
        _ => list.split(',').try_fold(0, |bits, name| {
            Some(bits | 1 << CHECK_NAMES.iter().position(|own| *own == name.trim())?)
        }),
    }
}

impl BodySettings {
    /// With a setting changed, which may be none of these. An empty value is the default; `None` for an invalid one.
    pub fn with(mut self, name: &str, value: &str) -> Option<Self> {
        let Some(name) = name.strip_prefix("plpgsql.") else {
            return Some(self);
        };
        match (name, value.to_ascii_lowercase().as_str()) {
            ("variable_conflict", "" | "error") => self.conflict = NameConflict::Error,
            ("variable_conflict", "use_variable") => self.conflict = NameConflict::UseVariable,
            ("variable_conflict", "use_column") => self.conflict = NameConflict::UseColumn,
            ("print_strict_params", "on" | "true" | "t" | "yes" | "y" | "1") => {
                self.prints_strict_params = true
            }
            ("print_strict_params", "" | "off" | "false" | "f" | "no" | "n" | "0") => {
                self.prints_strict_params = false
            }
            ("variable_conflict" | "print_strict_params", _) => return None,
            ("extra_warnings", list) => self.warnings = checks(list)?,
            ("extra_errors", list) => self.errors = checks(list)?,
            _ => {}
        }
        Some(self)
    }

    /// How a finding of a check is reported; `None` if the check is off.
    pub fn severity(self, check: ExtraCheck) -> Option<Severity> {
        let levels = [
            (self.errors, Severity::Error),
            (self.warnings, Severity::Warning),
        ];
        levels
            .into_iter()
            .find_map(|(bits, severity)| (bits & 1 << check as u8 != 0).then_some(severity))
    }
}
