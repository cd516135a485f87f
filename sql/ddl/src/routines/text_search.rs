//! CREATE and ALTER of text search configurations and dictionaries.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::names;
use pontoon_parse::ddl::composition::{AttributeValue, CreateComposed};
use pontoon_parse::ddl::text_search::{AlterMapping, MappingAction};
use pontoon_parse::statement::Name;
use pontoon_types::defined::composition::Composition;
use pontoon_types::defined::text_search::{DictionaryDesc, Mapping, SearchObject, mapping_of};
use pontoon_types::search::Language;
use pontoon_types::search::token_type::TokenType;
use pontoon_types::{FunctionDesc, Oid};

use super::attributes::Attributes;
use crate::execute::Ddl;

/// PostgreSQL leaves these duplicates to the indexes of its catalog, and migrations catch that error.
fn duplicate(index: &str) -> SqlError {
    let message = format!("duplicate key value violates unique constraint \"{index}\"");
    SqlError::new(SqlState::UNIQUE_VIOLATION, message)
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn required(what: &str) -> SqlError {
    SqlError::new(
        SqlState::INVALID_OBJECT_DEFINITION,
        format!("text search {what} is required"),
    )
}

/// The name of a parser or a template, without pg_catalog.
fn built_in_name(name: &Name) -> String {
    let name = names::parts(name).join(".");
    name.trim_start_matches("pg_catalog.").to_owned()
}

fn missing(kind: &str, name: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_OBJECT,
        format!("text search {kind} \"{name}\" does not exist"),
    )
}

fn new_dictionary(attributes: &[(String, AttributeValue)]) -> Result<DictionaryDesc, SqlError> {
    let template = Attributes::new(attributes).name(&["template"]);
    let (shown, own_option) =
        match built_in_name(template.ok_or_else(|| required("template"))?).as_str() {
            "simple" => ("simple dictionary", "accept"),
            "snowball" => ("Snowball", "language"),
            name @ ("ispell" | "synonym" | "thesaurus" | "unaccent") => {
                return Err(SqlError::unsupported(format!(
                    "a dictionary of the template {name}"
                )));
            }
            name => return Err(missing("template", name)),
        };
    let mut dictionary = DictionaryDesc::default();
    for (name, value) in attributes {
        match value {
            AttributeValue::Text(text) if name == "stopwords" || name == own_option => {
                dictionary.options.push((name.clone(), text.clone()));
            }
            _ if name == "template" => {}
            _ => {
                return Err(invalid(format!(
                    "unrecognized {shown} parameter: \"{name}\""
                )));
            }
        }
    }
    Attributes::new(attributes).flag("accept")?;
    match dictionary.option("language") {
        None if own_option == "language" => {
            return Err(invalid("missing Language parameter".to_owned()));
        }
        Some(name) if name == "simple" || Language::named(&name).is_err() => {
            let message = format!(
                "no Snowball stemmer available for language \"{name}\" and encoding \"UTF8\""
            );
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        _ => {}
    }
    match dictionary.option("stopwords") {
        Some(name) if !Language::named(&name).is_ok_and(Language::has_stop_words) => Err(
            SqlError::unsupported(format!("the file of stop words \"{name}\"")),
        ),
        _ => Ok(dictionary),
    }
}

fn token_type(name: &str) -> Result<TokenType, SqlError> {
    let found = TokenType::all().find(|(_, own, _)| *own == name);
    found
        .map(|(ty, ..)| ty)
        .ok_or_else(|| invalid(format!("token type \"{name}\" does not exist")))
}

impl Ddl {
    fn search_oid(&self, kind: SearchObject, name: &Name) -> Result<Oid, SqlError> {
        self.rights().check_qualifier(name)?;
        kind.find(&names::parts(name), self)
    }

    /// The user-defined configuration or dictionary that a statement names.
    pub(super) fn search_object(
        &self,
        kind: SearchObject,
        name: &Name,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let found = self.catalog().functions.get(&self.search_oid(kind, name)?);
        found.cloned().ok_or_else(|| {
            SqlError::unsupported("changing a built-in configuration or dictionary")
                .with_hint("Create a configuration with COPY, and change that.")
        })
    }

    fn new_mapping(&self, attributes: &[(String, AttributeValue)]) -> Result<Mapping, SqlError> {
        let syntax = |message: String| Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        if let Some((name, _)) = attributes
            .iter()
            .find(|(name, _)| name != "parser" && name != "copy")
        {
            return syntax(format!(
                "text search configuration parameter \"{name}\" not recognized"
            ));
        }
        let mut list = Attributes::new(attributes);
        match (
            list.name(&["parser"]).map(built_in_name),
            list.name(&["copy"]),
        ) {
            (Some(_), Some(_)) => syntax("cannot specify both PARSER and COPY options".to_owned()),
            (Some(parser), None) if parser == "default" => Ok(Mapping::new()),
            (Some(parser), None) => Err(missing("parser", &parser)),
            (None, Some(source)) => {
                mapping_of(self.search_oid(SearchObject::Configuration, source)?, self)
            }
            (None, None) => Err(required("parser")),
        }
    }

    pub(super) async fn create_search_object(
        &mut self,
        kind: SearchObject,
        create: &CreateComposed,
    ) -> Result<(), SqlError> {
        let (composition, index) = match kind {
            SearchObject::Configuration => (
                Composition::SearchConfiguration(self.new_mapping(&create.attributes)?),
                "pg_ts_config_cfgname_index",
            ),
            SearchObject::Dictionary => (
                Composition::SearchDictionary(new_dictionary(&create.attributes)?),
                "pg_ts_dict_dictname_index",
            ),
        };
        let new = FunctionDesc {
            parameter_types: kind.parameter_types(),
            parameter_names: vec![String::new(); 2],
            result: Oid::VOID,
            composition: Some(composition),
            ..self.new_composed(&create.signature.name)?
        };
        match self.namesake(&new) {
            Some(_) => Err(duplicate(index)),
            None => self.put_new_function(new, false).await.map(drop),
        }
    }

    pub(super) async fn alter_mapping(&mut self, alter: &AlterMapping) -> Result<(), SqlError> {
        let mut configuration = self.owned_function(&alter.signature)?;
        let mut mapping = mapping_of(configuration.oid, self)?;
        let types = alter.token_types.iter().map(|name| token_type(name));
        let types = types.collect::<Result<Vec<_>, _>>()?;
        let dictionary = |name| self.search_oid(SearchObject::Dictionary, name);
        match &alter.action {
            MappingAction::Add(_) if mapping.iter().any(|(ty, _)| types.contains(ty)) => {
                return Err(duplicate("pg_ts_config_map_index"));
            }
            MappingAction::Add(names) | MappingAction::Set(names) => {
                let dictionaries = names
                    .iter()
                    .map(dictionary)
                    .collect::<Result<Vec<_>, _>>()?;
                for ty in types {
                    mapping.retain(|(own, _)| *own != ty);
                    mapping.extend(dictionaries.iter().map(|own| (ty, *own)));
                }
            }
            MappingAction::Replace(old, new) => {
                let (old, new) = (dictionary(old)?, dictionary(new)?);
                let is_chosen = |entry: &&mut (TokenType, Oid)| {
                    entry.1 == old && (types.is_empty() || types.contains(&entry.0))
                };
                mapping
                    .iter_mut()
                    .filter(is_chosen)
                    .for_each(|entry| entry.1 = new);
            }
            MappingAction::Drop(if_exists) => {
                for (ty, name) in types.into_iter().zip(&alter.token_types) {
                    let message = format!("mapping for token type \"{name}\" does not exist");
                    match mapping.extract_if(.., |(own, _)| *own == ty).count() {
                        0 if *if_exists => self.notice(
                            SqlState::SUCCESSFUL_COMPLETION,
                            format!("{message}, skipping"),
                        ),
                        0 => return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)),
                        _ => {}
                    }
                }
            }
        }
        mapping.sort_by_key(|(ty, _)| *ty);
        configuration.composition = Some(Composition::SearchConfiguration(mapping));
        let oid = self.change.put(configuration)?.oid;
        self.rebuild_indexes_that_use(oid).await
    }
}
