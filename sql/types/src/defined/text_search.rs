//! Users' text search configurations and dictionaries. Each is a [`FunctionDesc`] with a [`Composition`].

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::keywords::quoted;
use serde::{Deserialize, Serialize};

use super::composition::Composition;
use super::user::UserTypes;
use super::user_function::FunctionDesc;
use crate::extension::list::UNACCENT_DICTIONARY;
use crate::oid::Oid;
use crate::search::Language;
use crate::search::token_type::TokenType;

/// The dictionaries of a configuration, by token type and then in the order in which they are asked.
pub type Mapping = Vec<(TokenType, Oid)>;

/// A dictionary of the template `snowball` if it has the option `language`, else of `simple`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DictionaryDesc {
    /// The options as they were written.
    pub options: Vec<(String, String)>,
}

impl DictionaryDesc {
    /// The value of an option, in lower case.
    pub fn option(&self, name: &str) -> Option<String> {
        let found = self.options.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.to_ascii_lowercase())
    }
}

/// The two kinds of objects that text search has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SearchObject {
    /// A row of pg_ts_config.
    Configuration,
    /// A row of pg_ts_dict.
    Dictionary,
}

impl SearchObject {
    /// The kind of a descriptor, if it is one of the two.
    pub fn of(own: &FunctionDesc) -> Option<Self> {
        match own.composition {
            Some(Composition::SearchConfiguration(_)) => Some(Self::Configuration),
            Some(Composition::SearchDictionary(_)) => Some(Self::Dictionary),
            _ => None,
        }
    }

    /// Its name in messages.
    pub fn kind_name(self) -> &'static str {
        match self {
            Self::Configuration => "text search configuration",
            Self::Dictionary => "text search dictionary",
        }
    }

    /// The parameters of its descriptors. No function has them, so each kind has its own names.
    pub fn parameter_types(self) -> Vec<Oid> {
        vec![
            Oid::VOID,
            if self == Self::Dictionary {
                Oid::REGDICTIONARY
            } else {
                Oid::REGCONFIG
            },
        ]
    }

    fn built_in(self) -> impl Iterator<Item = (Oid, String)> {
        Language::all().iter().map(move |own| match self {
            Self::Configuration => (own.oid, own.name.to_owned()),
            Self::Dictionary => own.dictionary(),
        })
    }

    /// The OID of the built-in or user-defined object with a name of one or two parts.
    pub fn find(self, parts: &[String], scope: &dyn UserTypes) -> Result<Oid, SqlError> {
        let mut reversed = parts.iter().rev().map(String::as_str);
        let (name, schema) = (reversed.next().unwrap_or_default(), reversed.next());
        schema.map_or(Ok(()), |schema| scope.check_qualifier(schema))?;
        let built_in = self.built_in().find(|(_, own)| own == name);
        let built_in = built_in.map(|(oid, _)| oid);
        let defined = || {
            let mut all = scope.user_functions_named(schema, name).into_iter();
            all.find(|own| Self::of(own) == Some(self))
                .map(|own| own.oid)
        };
        let is_unaccent = (self, name) == (Self::Dictionary, "unaccent")
            && scope.finds_built_in(UNACCENT_DICTIONARY, schema);
        built_in
            .filter(|_| matches!(schema, None | Some("pg_catalog")))
            .or_else(defined)
            .or(is_unaccent.then_some(UNACCENT_DICTIONARY))
            .ok_or_else(|| {
                let message = format!(
                    "{} \"{}\" does not exist",
                    self.kind_name(),
                    parts.join(".")
                );
                SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            })
    }

    /// The name of an object as SQL, after its schema unless the name alone finds it.
    pub fn visible_name(self, oid: Oid, scope: &dyn UserTypes) -> Option<String> {
        if (self, oid) == (Self::Dictionary, UNACCENT_DICTIONARY) {
            let schema = scope.member_qualifier(oid).map(|own| quoted(own) + ".");
            return Some(format!("{}unaccent", schema.unwrap_or_default()));
        }
        let defined = scope
            .user_function(oid)
            .filter(|own| Self::of(own) == Some(self));
        let built_in = || {
            self.built_in()
                .find(|(own, _)| *own == oid)
                .map(|(_, name)| name)
        };
        defined.map(|own| own.visible_name(scope)).or_else(built_in)
    }

    /// Whether a built-in object has this name, and so hides a user's.
    pub fn is_built_in_name(self, name: &str) -> bool {
        self.built_in().any(|(_, own)| own == name)
    }
}

/// The mapping of a built-in or user-defined configuration.
pub fn mapping_of(configuration: Oid, scope: &dyn UserTypes) -> Result<Mapping, SqlError> {
    if let Some(Composition::SearchConfiguration(mapping)) = scope
        .user_function(configuration)
        .and_then(|own| own.composition.as_ref())
    {
        return Ok(mapping.clone());
    }
    let language = Language::by_oid(configuration)?;
    let entry =
        |(ty, ..): (TokenType, &str, &str)| Some((ty, language.for_tokens(ty)?.dictionary().0));
    Ok(TokenType::all().filter_map(entry).collect())
}
