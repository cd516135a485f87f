//! The lines that name running functions in the context of an error or a notice.

use std::sync::Arc;

use pontoon_parse::plpgsql::tree::Embedded;
use pontoon_types::defined::user_function::Language;
use pontoon_types::{FunctionDesc, Oid};

use super::frame::{Frame, StepPlace};

/// A running statement of a function.
pub struct CallSite {
    function: Arc<FunctionDesc>,
    place: StepPlace,
    /// Its text, if the context quotes that.
    statement: Option<Arc<str>>,
    outer: Option<Arc<CallSite>>,
}

impl Frame<'_> {
    pub(super) fn site_of(&self, sql: &Embedded) -> CallSite {
        let function = Arc::clone(&self.routine.function);
        let is_quoted = function.language == Language::Plpgsql && !sql.is_expression;
        CallSite {
            function,
            place: self.place,
            statement: is_quoted.then(|| Arc::clone(&sql.parsed.text)),
            outer: self.host.caller(),
        }
    }

    fn context_line(&self, function: &FunctionDesc, (line, step): StepPlace) -> String {
        let name = match function.oid {
            Oid::INVALID => function.name.clone(),
            _ => function.signature(self.env.eval.types()),
        };
        match (function.language, line) {
            (Language::Sql, _) => format!("SQL function \"{}\" statement {line}", function.name),
            (Language::Plpgsql, 0) => format!("PL/pgSQL function {name}"),
            (Language::Plpgsql, _) => format!("PL/pgSQL function {name} line {line} {step}"),
        }
    }

    /// This call's line. An error gathers those of the callers as it passes them.
    pub(super) fn context_at(&self, place: StepPlace) -> String {
        self.context_line(&self.routine.function, place)
    }

    /// The lines of this call and of all its callers.
    pub(super) fn stack_at(&self, place: StepPlace) -> String {
        let mut lines = vec![self.context_at(place)];
        for site in std::iter::successors(self.host.caller(), |own| own.outer.clone()) {
            lines.extend(
                site.statement
                    .iter()
                    .map(|text| format!("SQL statement \"{text}\"")),
            );
            lines.push(self.context_line(&site.function, site.place));
        }
        lines.join("\n")
    }
}
