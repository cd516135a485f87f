//! Finds user-defined types and extensions: by name, and in the SQL that the catalog stores (defaults, checks,
//! generated columns, views). Stored SQL names them by OID; this module also restores the names for display.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::Privileges;
use pontoon_parse::lexer::{Lexed, lex_beginning};
use pontoon_types::defined::catalog_text::{self, EXTENSION_SCHEMA, TYPE_SCHEMA, VALUE_SCHEMA};
use pontoon_types::defined::text_search::SearchObject;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{FunctionDesc, Oid, PgType, TypeDesc, UserTypes, format_type, io};
use sqlparser::tokenizer::Token;

use super::collation::{collations_in, user_defined};
use super::function::{functions_in, with_qualified_calls};
use super::standard_domains::STANDARD_DOMAINS;
use crate::desc::{CatalogSnapshot, ColumnDesc, IndexDesc, PG_CATALOG, TableDesc};
use crate::names::path_schemas;
use crate::relations::index::IndexSql;
use crate::stored_sql::column_reference::{ColumnKey, with_column_names};
use crate::stored_sql::constants::{objects_in, with_session_constants};
use crate::stored_sql::pretty::with_case_lines;

/// A catalog with a search path, which together give types their names.
pub trait TypeScope {
    fn scope(&self) -> (&CatalogSnapshot, &[String]);

    /// The role that looks names up; `None` in stored SQL, whose names were looked up when it was defined.
    fn lookup_role(&self) -> Option<Oid>;
}

/// Implements [`UserTypes`] for a type that implements [`TypeScope`]. The orphan rule forbids a blanket `impl`.
#[macro_export]
macro_rules! user_types_by_scope {
    ($scope:ty) => {
        const _: () = {
            use pontoon_base::error::SqlError;
            use pontoon_types::{FunctionDesc, Oid, TypeDesc, UserTypes};

            impl UserTypes for $scope {
                fn user_type(&self, oid: Oid) -> Option<&TypeDesc> {
                    <dyn TypeScope>::user_type(self, oid)
                }
                fn user_type_named(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
                    <dyn TypeScope>::user_type_named(self, schema, name)
                }
                fn finds_built_in(&self, oid: Oid, schema: Option<&str>) -> bool {
                    <dyn TypeScope>::finds_built_in(self, oid, schema)
                }
                fn member_qualifier(&self, member: Oid) -> Option<&str> {
                    <dyn TypeScope>::member_qualifier(self, member)
                }
                fn collation_qualifier_and_name(&self, oid: Oid) -> Option<(Option<&str>, &str)> {
                    <dyn TypeScope>::collation_qualifier_and_name(self, oid)
                }
                fn attribute_name(&self, column: (Oid, i16)) -> Option<&str> {
                    <dyn TypeScope>::attribute_name(self, column)
                }
                fn user_function(&self, oid: Oid) -> Option<&FunctionDesc> {
                    <dyn TypeScope>::user_function(self, oid)
                }
                fn user_functions_named(
                    &self,
                    schema: Option<&str>,
                    name: &str,
                ) -> Vec<&FunctionDesc> {
                    <dyn TypeScope>::user_functions_named(self, schema, name)
                }
                fn function_qualifier(&self, function: &FunctionDesc) -> Option<&str> {
                    <dyn TypeScope>::function_qualifier(self, function)
                }
                fn check_qualifier(&self, schema: &str) -> Result<(), SqlError> {
                    <dyn TypeScope>::check_qualifier(self, schema)
                }
                fn has_schema(&self, name: &str) -> bool {
                    <dyn TypeScope>::has_schema(self, name)
                }
                fn qualifier(&self, ty: &TypeDesc) -> Option<&str> {
                    <dyn TypeScope>::qualifier(self, ty)
                }
            }
        };
    };
}

impl UserTypes for dyn TypeScope + '_ {
    fn user_type(&self, oid: Oid) -> Option<&TypeDesc> {
        self.scope().0.type_desc(oid)
    }

    fn user_type_named(&self, schema: Option<&str>, name: &str) -> Option<Oid> {
        let (catalog, search_path) = self.scope();
        let find = |schema| {
            let array = || {
                let mut types = catalog
                    .types
                    .values()
                    .filter(|ty| ty.schema == schema && name.starts_with('_'));
                types
                    .find(|ty| catalog.array_name(ty) == name)
                    .map(|ty| ty.oid.user_array())
            };
            (catalog.type_in(schema, name))
                .or_else(|| catalog.row_type_in(schema, name))
                .or_else(array)
        };
        match schema {
            Some(schema) => catalog.schema_named(schema).and_then(find),
            None => catalog
                .row_type_in(PG_CATALOG, name)
                .or_else(|| path_schemas(catalog, search_path).find_map(find)),
        }
        .or_else(|| {
            let ty = registry().extension_types().find(|ty| ty.name == name)?;
            self.finds_built_in(ty.oid, schema).then_some(ty.oid)
        })
    }

    /// "Built in" covers the objects of pg_catalog and of extensions.
    fn finds_built_in(&self, oid: Oid, schema: Option<&str>) -> bool {
        let (catalog, search_path) = self.scope();
        catalog
            .schema_of_built_in(oid)
            .is_some_and(|own| match schema {
                Some(name) if let Some(named) = catalog_text::parse_extension_schema(name) => {
                    oid.extension() == Some(named)
                }
                Some(name) => catalog.schema_named(name) == Some(own),
                None => {
                    own == PG_CATALOG || path_schemas(catalog, search_path).any(|each| each == own)
                }
            })
    }

    /// Takes the OID of an extension, or of one of its types, functions or operators.
    fn member_qualifier(&self, member: Oid) -> Option<&str> {
        let (catalog, _) = self.scope();
        let schema = catalog.schema_of_built_in(member.extension()?)?;
        (!self.finds_built_in(member, None)).then_some(&catalog.schemas.get(&schema)?.name)
    }

    fn collation_qualifier_and_name(&self, oid: Oid) -> Option<(Option<&str>, &str)> {
        let (catalog, search_path) = self.scope();
        let collation = catalog.collation(oid)?;
        let is_hidden = collation.schema != PG_CATALOG
            && catalog
                .visible_collation(search_path, &collation.name)
                .is_none_or(|found| found.oid != oid);
        let schema = catalog.schemas.get(&collation.schema).filter(|_| is_hidden);
        Some((schema.map(|schema| &*schema.name), &collation.name))
    }

    fn attribute_name(&self, column: ColumnKey) -> Option<&str> {
        self.scope().0.column_name(column)
    }

    fn user_function(&self, oid: Oid) -> Option<&FunctionDesc> {
        self.scope().0.functions.get(&oid).map(AsRef::as_ref)
    }

    fn user_functions_named(&self, schema: Option<&str>, name: &str) -> Vec<&FunctionDesc> {
        let (catalog, search_path) = self.scope();
        catalog
            .functions_named(search_path, schema, name)
            .into_iter()
            .map(AsRef::as_ref)
            .collect()
    }

    fn function_qualifier(&self, function: &FunctionDesc) -> Option<&str> {
        let (mut functions, mut operators) = (
            registry().functions_named(&function.name).iter(),
            registry().operators_named(&function.name).iter(),
        );
        let is_hidden = functions
            .any(|own| own.args == function.parameter_types && !own.is_of_later_version())
            || SearchObject::of(function).is_some_and(|kind| kind.is_built_in_name(&function.name))
            || operators.any(|own| [own.left, own.right] == function.operands())
            || self
                .user_functions_named(None, &function.name)
                .iter()
                .all(|own| own.oid != function.oid);
        is_hidden.then_some(&self.scope().0.schemas.get(&function.schema)?.name)
    }

    fn check_qualifier(&self, schema: &str) -> Result<(), SqlError> {
        let (catalog, _) = self.scope();
        match self.lookup_role().zip(catalog.schema_named(schema)) {
            Some((role, schema)) => catalog.rights(role).check_schema(schema, Privileges::USAGE),
            None => Ok(()),
        }
    }

    fn has_schema(&self, name: &str) -> bool {
        self.scope().0.schema_named(name).is_some() || name.starts_with(EXTENSION_SCHEMA)
    }

    fn qualifier(&self, ty: &TypeDesc) -> Option<&str> {
        let is_hidden = registry().types().any(|built_in| built_in.name == ty.name)
            || self.user_type_named(None, &ty.name) != Some(ty.oid);
        is_hidden.then_some(&self.scope().0.schemas.get(&ty.schema)?.name)
    }
}

impl CatalogSnapshot {
    /// The type of that name in that schema; not an array type.
    pub fn type_in(&self, schema: Oid, name: &str) -> Option<Oid> {
        let mut types = self
            .types
            .values()
            .map(AsRef::as_ref)
            .chain(&*STANDARD_DOMAINS);
        types
            .find(|ty| ty.schema == schema && ty.name == name)
            .map(|ty| ty.oid)
            .or_else(|| {
                let ty = registry().extension_types().find(|ty| ty.name == name)?;
                (self.schema_of_built_in(ty.oid) == Some(schema)).then_some(ty.oid)
            })
    }

    /// The name of a type's array type: the type's name, prefixed with enough underscores to make it unique.
    pub fn array_name(&self, ty: &TypeDesc) -> String {
        // Relations can be too many to compare their names with each other.
        if ty.oid.is_composite() {
            return format!("_{}", ty.name);
        }
        let stem = ty.name.trim_start_matches('_');
        let same_stem = self.types.values().filter(|other| {
            other.schema == ty.schema && other.name.trim_start_matches('_') == stem
        });
        let longest = same_stem.map(|other| other.name.len() - stem.len()).max();
        "_".repeat(longest.unwrap_or(0) + 1) + &ty.name
    }
}

/// A user-defined type (`pg_type."1073774592"`) or a constant of one (`'\x02'::pg_value."1073774592"`), as
/// stored SQL names it by OID (see [`catalog_text`]).
struct Reference {
    /// Its position in the SQL text.
    bytes: Range<usize>,
    ty: Oid,
    /// The literal of a constant, with the stored bytes of enum values in place of labels; `None` for a type.
    value: Option<String>,
}

/// The OID and the number of tokens of a `schema."oid"` at the start of `tokens`. In a view a third part, the
/// type's name, may follow: five tokens instead of three.
fn name_at(tokens: &[Lexed], schema: &str) -> Option<(Oid, usize)> {
    let token = |at: usize| tokens.get(at).map(|lexed| &lexed.token.token);
    match (token(0)?, token(1)?, token(2)?) {
        (Token::Word(first), Token::Period, Token::Word(number)) if first.value == schema => {
            let length = if token(3) == Some(&Token::Period) {
                5
            } else {
                3
            };
            Some((catalog_text::parse_name(schema, &number.value)?, length))
        }
        _ => None,
    }
}

/// The reference that `tokens` begin with. A constant includes a following cast to its own type.
fn reference_at(tokens: &[Lexed]) -> Option<Reference> {
    let cast_at = |at: usize, schema| {
        let (colons, name) = tokens.get(at..)?.split_first()?;
        let (ty, length) = name_at(name, schema)?;
        (colons.token.token == Token::DoubleColon).then_some((ty, at + 1 + length))
    };
    let first = tokens.first()?;
    let ((ty, length), value) = match &first.token.token {
        Token::SingleQuotedString(value) => {
            let (ty, length) = cast_at(1, VALUE_SCHEMA)?;
            let repeated = cast_at(length, TYPE_SCHEMA)
                .filter(|(again, _)| Some(*again) == ty.underlying_user_type());
            (
                repeated.map_or((ty, length), |(_, length)| {
                    (ty, length + brackets(tokens, length))
                }),
                Some(value.clone()),
            )
        }
        _ => (name_at(tokens, TYPE_SCHEMA)?, None),
    };
    let bytes = first.start..tokens.get(length - 1)?.end;
    Some(Reference { bytes, ty, value })
}

/// The number of tokens of a `[]` at index `at`: 2, or 0 if there is none.
fn brackets(tokens: &[Lexed], at: usize) -> usize {
    let next = tokens
        .iter()
        .skip(at)
        .take(2)
        .map(|lexed| &lexed.token.token);
    2 * usize::from(next.eq(&[Token::LBracket, Token::RBracket]))
}

fn references(sql: &str) -> Vec<Reference> {
    if !sql.contains(TYPE_SCHEMA) && !sql.contains(VALUE_SCHEMA) {
        return Vec::new();
    }
    let tokens = lex_beginning(sql);
    let mut found: Vec<_> = (0..tokens.len())
        .filter_map(|at| reference_at(tokens.get(at..)?))
        .collect();
    found.dedup_by(|inner, outer| inner.bytes.start < outer.bytes.end);
    found
}

/// A member (type, function or operator) of an extension in stored SQL. Ranges are in bytes.
struct MemberReference {
    extension: Oid,
    /// The qualifier: the pseudo-schema `pg_extension_...` that stands for the extension.
    schema: Range<usize>,
    name: Range<usize>,
    /// The qualified name, with the `OPERATOR(...)` around it.
    whole: Range<usize>,
}

fn member_references(sql: &str) -> Vec<MemberReference> {
    if !sql.contains(EXTENSION_SCHEMA) {
        return Vec::new();
    }
    let tokens = lex_beginning(sql);
    let reference_at = |at: usize| {
        let [schema, period, name] = tokens.get(at..)?.first_chunk()?;
        let (Token::Word(word), Token::Period) = (&schema.token.token, &period.token.token) else {
            return None;
        };
        Some(MemberReference {
            extension: catalog_text::parse_extension_schema(&word.value)?,
            schema: schema.start..schema.end,
            name: name.start..name.end,
            whole: match name.token.token {
                Token::Word(_) => schema.start..name.end,
                _ => tokens.get(at.checked_sub(2)?)?.start..tokens.get(at + 3)?.end,
            },
        })
    };
    (0..tokens.len()).filter_map(reference_at).collect()
}

/// The user-defined types that stored SQL names.
pub fn user_types_in(sql: &str) -> impl Iterator<Item = Oid> + use<> {
    let named = references(sql).into_iter();
    named.filter_map(|found| found.ty.underlying_user_type())
}

/// The user-defined types, collations and functions, and the extensions, that stored SQL uses, and the relations of
/// its `regclass` constants.
pub fn types_in(sql: &str) -> impl Iterator<Item = Oid> + use<> {
    let extensions = member_references(sql)
        .into_iter()
        .map(|found| found.extension);
    user_types_in(sql)
        .chain(extensions)
        .chain(objects_in(sql))
        .chain(collations_in(sql).into_iter().map(|(oid, _)| oid))
        .chain(functions_in(sql).into_iter().map(|(oid, _)| oid))
}

/// Whether stored SQL has a constant of one of `types`, or casts anything but NULL to one.
pub fn builds_value_of(sql: &str, types: &BTreeSet<Oid>) -> bool {
    references(sql).iter().any(|found| {
        let before = sql
            .get(..found.bytes.start)
            .unwrap_or_default()
            .to_ascii_lowercase();
        (found.ty.underlying_user_type()).is_some_and(|ty| types.contains(&ty))
            && !before.ends_with("null::")
    })
}

/// Stored SQL as a session sees it: with the current names of its columns, types, enum labels, collations, functions
/// and extensions' schemas, and with its constants in the session's time zone and styles.
pub fn shown_sql(sql: &str, cx: &dyn EvalContext) -> String {
    shown_on_one_line(&with_case_lines(sql), cx)
}

/// [`shown_sql`] that breaks no line within a CASE.
pub fn shown_on_one_line(sql: &str, cx: &dyn EvalContext) -> String {
    let sql = with_column_names(sql, |key| cx.types().attribute_name(key));
    let sql = &with_session_constants(&with_qualified_calls(&sql, cx.types()), cx);
    let mut shown = sql.clone();
    for member in member_references(sql).into_iter().rev() {
        match cx.types().member_qualifier(member.extension) {
            Some(schema) => shown.replace_range(member.schema, &quoted(schema)),
            None => shown.replace_range(member.whole, sql.get(member.name).unwrap_or_default()),
        }
    }
    for Reference { bytes, ty, value } in references(&shown).into_iter().rev() {
        let mut text = format_type(PgType::new(ty), cx.types());
        if let Some(value) = value {
            let Ok(value) = catalog_text::parse_value(&value, PgType::new(ty), cx) else {
                continue;
            };
            text = format!(
                "'{}'::{text}",
                io::to_text(&value, ty, cx).replace('\'', "''")
            );
        }
        shown.replace_range(bytes, &text);
    }
    for (oid, bytes) in collations_in(&shown).into_iter().rev() {
        if let Some(name) = cx.types().collation_name(oid) {
            shown.replace_range(bytes, &name);
        }
    }
    for (oid, bytes) in functions_in(&shown).into_iter().rev() {
        if let Some(function) = cx.types().user_function(oid) {
            let name = function.visible_name(cx.types());
            match function.as_operator().is_some() && name != function.name {
                true => shown.replace_range(bytes, &format!("OPERATOR({name})")),
                false => shown.replace_range(bytes, &name),
            }
        }
    }
    shown
}

impl ColumnDesc {
    /// The user-defined types and extensions without which the column cannot exist: those of its type and of
    /// its generation expression, but not those of its default.
    pub fn required_types(&self) -> impl Iterator<Item = Oid> {
        self.declared_type()
            .oid
            .defining_object()
            .into_iter()
            .chain(self.generated.iter().flat_map(|sql| types_in(sql)))
            .chain(user_defined(self.collation))
    }
}

impl IndexDesc {
    /// The user-defined types and extensions of its expressions and operator classes.
    pub fn required_types(&self) -> impl Iterator<Item = Oid> {
        let classes = self.columns.iter().filter_map(|key| key.class?.extension());
        self.all_sql()
            .flat_map(|sql| types_in(&sql.text))
            .chain(classes)
            .chain(
                self.columns
                    .iter()
                    .filter_map(|key| user_defined(key.collation)),
            )
    }
}

impl TableDesc {
    /// The expressions in its partition key.
    pub fn partition_sql(&self) -> impl Iterator<Item = &IndexSql> {
        let keys = self.inheritance.key.iter().flat_map(|key| &key.columns);
        keys.flat_map(|key| &key.expression).map(|key| &key.sql)
    }

    /// The SQL over its columns: that of generated columns, checks, row filters, indexes and its partition key.
    pub fn row_expressions_mut(&mut self) -> Vec<&mut String> {
        let mut all = Vec::from_iter(self.columns.iter_mut().flat_map(|c| &mut c.generated));
        all.extend(self.checks.iter_mut().map(|check| &mut check.expr));
        all.extend(self.publications.iter_mut().flat_map(|own| &mut own.filter));
        let mut keys = Vec::from_iter(
            self.inheritance
                .key
                .iter_mut()
                .flat_map(|key| &mut key.columns),
        );
        let computed = self
            .indexes
            .iter_mut()
            .filter(|own| own.is_partial_or_has_expressions());
        for index in computed.map(Arc::make_mut) {
            keys.extend(&mut index.columns);
            all.extend(index.predicate.as_mut().map(|sql| &mut sql.text));
        }
        let expressions = keys.into_iter().flat_map(|key| &mut key.expression);
        all.extend(expressions.map(|key| &mut key.sql.text));
        all
    }

    /// The SQL of its defaults, generated columns, checks, row filters, indexes, partition key, policies, rules,
    /// triggers and view query.
    pub fn stored_sql(&self) -> impl Iterator<Item = &String> {
        let of_columns = self
            .live_columns()
            .flat_map(|(_, c)| c.default.iter().chain(&c.generated));
        let of_indexes = self.indexes.iter().flat_map(|index| index.all_sql());
        of_columns
            .chain(self.publications.iter().flat_map(|own| &own.filter))
            .chain(self.checks.iter().map(|check| &check.expr))
            .chain(of_indexes.chain(self.partition_sql()).map(|sql| &sql.text))
            .chain(self.held_queries().map(|own| &own.sql))
            .chain(self.triggers.iter().flat_map(|own| &own.condition))
            .chain(&self.view)
    }

    /// The user-defined types and extensions of OF, its columns, defaults, checks, indexes, policies and view query.
    pub fn used_types(&self) -> BTreeSet<Oid> {
        self.stored_sql()
            .flat_map(|sql| types_in(sql))
            .chain(
                self.live_columns()
                    .flat_map(|(_, column)| column.required_types()),
            )
            .chain(self.indexes.iter().flat_map(|index| index.required_types()))
            .chain(self.triggers.iter().flat_map(|own| own.required_types()))
            .chain(self.of_type)
            .collect()
    }
}
