//! [`Printer`]: collects the entries of a script, and prints the names and expressions in them.
//!
//! Definitions come from the functions behind `pg_get_*def`, under an empty search path and the default styles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::stored_sql::named_relations::named_in;
use pontoon_catalog::types::type_scope::{shown_sql, types_in};
use pontoon_engine::Engine;
use pontoon_engine::run::Runner;
use pontoon_types::collation::DEFAULT_COLLATION;
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::defined::catalog_text::string_literal;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, format_type, io};

use super::order::{Entry, Section};

/// A runner with an empty search path. Its transaction reads nothing.
pub(super) async fn script_runner(engine: &Arc<Engine>) -> Result<Runner, SqlError> {
    let mut runner = engine.internal_runner(POSTGRES_DATABASE, engine.begin_reading().await?)?;
    Arc::make_mut(&mut runner.values).search_path = Arc::default();
    Ok(runner)
}

/// `schema.name`.
pub(super) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(name))
}

/// The qualified name of a table, a view or a composite type.
pub(super) fn name_of(table: &TableDesc) -> String {
    qualified(&table.schema_name, &table.name)
}

/// The items with commas between them.
pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

/// The items in parentheses, one on each line.
pub(super) fn lines(items: impl IntoIterator<Item = String>) -> String {
    let items = Vec::from_iter(items.into_iter().map(|item| format!("\n    {item}")));
    format!("({}\n)", items.join(","))
}

/// Parameters that are stored as `name=value`, in parentheses.
pub(super) fn parameter_list(options: &[String]) -> String {
    let pairs = options.iter().filter_map(|option| option.split_once('='));
    let pairs = pairs.map(|(name, value)| format!("{name}={}", string_literal(value)));
    format!("({})", list(pairs))
}

/// ` WITH (...)`, unless there are no parameters.
pub(super) fn with_clause(options: &[String]) -> String {
    match options {
        [] => String::new(),
        options => format!(" WITH {}", parameter_list(options)),
    }
}

/// COMMENT ON. `subject` has the kind and the name of the object.
pub(super) fn comment_on(subject: &str, text: Option<&str>) -> String {
    let text = text.map_or_else(|| "NULL".to_owned(), string_literal);
    format!("COMMENT ON {subject} IS {text}")
}

/// What a statement tests against the rows of the table with this OID.
#[derive(Clone, Debug)]
pub enum RowValidation {
    /// An index, by its OID.
    Index(Oid, Oid),
    /// A check, by its name.
    Check(Oid, String),
}

/// The state of one script.
pub(super) struct Printer<'a> {
    pub(super) catalog: &'a Arc<CatalogSnapshot>,
    pub(super) runner: &'a Runner,
    pub(super) eval: Arc<dyn EvalContext>,
    /// The database in which the script runs; `None` for a new one.
    pub(super) target: Option<&'a CatalogSnapshot>,
    /// The relations that keep their links to each other; `None` for all.
    pub(super) chosen: Option<&'a BTreeSet<Oid>>,
    /// The foreign keys that refer to a table of `target`.
    pub(super) keys_to_target: BTreeSet<Oid>,
    pub(super) entries: Vec<Entry>,
    /// The roles that the entries name.
    pub(super) roles: BTreeSet<Oid>,
    /// By the text of the statement.
    pub(super) validations: BTreeMap<String, RowValidation>,
}

impl<'a> Printer<'a> {
    /// A printer of whole databases.
    pub(super) fn new(runner: &'a Runner, catalog: &'a Arc<CatalogSnapshot>) -> Self {
        Self {
            catalog,
            runner,
            eval: runner.eval(catalog),
            target: None,
            chosen: None,
            keys_to_target: BTreeSet::new(),
            entries: Vec::new(),
            roles: BTreeSet::new(),
            validations: BTreeMap::new(),
        }
    }

    pub(super) fn is_chosen(&self, relation: Oid) -> bool {
        self.chosen.is_none_or(|chosen| chosen.contains(&relation))
    }

    /// The parents that a table has in the script.
    pub(super) fn parents(&self, table: &TableDesc) -> Vec<&'a TableDesc> {
        self.linked(table, &table.inheritance.parents)
    }

    /// The children or partitions that a table has in the script.
    pub(super) fn children(&self, table: &TableDesc) -> Vec<&'a TableDesc> {
        self.linked(table, &table.inheritance.children)
    }

    fn linked(&self, table: &TableDesc, others: &[Oid]) -> Vec<&'a TableDesc> {
        let is_kept = |other: &&Oid| self.is_chosen(table.oid) && self.is_chosen(**other);
        let (kept, catalog) = (others.iter().filter(is_kept), self.catalog);
        Vec::from_iter(kept.filter_map(|oid| Some(&**catalog.tables.get(oid)?)))
    }

    /// Adds an entry that needs only the earlier sections.
    pub(super) fn add(&mut self, section: Section, statement: String) {
        self.entries.push(Entry::new(section, vec![statement]));
    }

    /// Adds an entry that needs `used`.
    pub(super) fn add_using(&mut self, section: Section, statement: String, used: Vec<Oid>) {
        let mut entry = Entry::new(section, vec![statement]);
        entry.uses(used);
        self.entries.push(entry);
    }

    /// Adds the entry that creates `object` and needs `used`.
    pub(super) fn create(
        &mut self,
        section: Section,
        object: Oid,
        statements: Vec<String>,
        used: impl IntoIterator<Item = Oid>,
    ) {
        let mut entry = Entry::new(section, statements);
        entry.creates(object).uses(used);
        self.entries.push(entry);
    }

    /// Adds a comment, if there is one.
    pub(super) fn comment(&mut self, subject: &str, text: Option<&str>) {
        if text.is_some() {
            self.add(Section::Comments, comment_on(subject, text));
        }
    }

    pub(super) fn schema_name(&self, schema: Oid) -> &'a str {
        self.catalog
            .schemas
            .get(&schema)
            .map_or("", |own| &own.name)
    }

    pub(super) fn name_in(&self, schema: Oid, name: &str) -> String {
        qualified(self.schema_name(schema), name)
    }

    pub(super) fn type_name(&self, ty: PgType) -> String {
        format_type::exact(ty, self.eval.types())
    }

    /// The name of an object as a value of the OID alias type `alias`, such as `regproc`.
    pub(super) fn alias_text(&self, object: Oid, alias: Oid) -> String {
        io::to_text(&Datum::Oid(object), alias, &*self.eval)
    }

    /// A type with its COLLATE clause, unless the type implies that collation.
    pub(super) fn collated_type(&self, ty: PgType, collation: Option<Oid>) -> String {
        let domain = ty.oid.underlying_user_type();
        let implied = domain.and_then(|oid| self.catalog.domain(oid)?.collation);
        let written = collation.filter(|own| *own != implied.unwrap_or(DEFAULT_COLLATION));
        match written.and_then(|oid| self.eval.types().collation_name(oid)) {
            Some(name) => format!("{} COLLATE {name}", self.type_name(ty)),
            None => self.type_name(ty),
        }
    }

    /// A stored expression with the names of its objects.
    pub(super) fn expression(&self, sql: &str) -> String {
        shown_sql(sql, &*self.eval)
    }

    /// The objects that stored SQL uses, but for the relations that a query reads.
    pub(super) fn used_by(&self, sql: &str) -> Vec<Oid> {
        types_in(sql).chain(named_in(sql, self.catalog)).collect()
    }

    /// Whether an expression can be part of a CREATE statement without causing a cycle: it uses only objects that
    /// cannot depend on a table or a domain.
    pub(super) fn is_self_contained(&self, sql: &str) -> bool {
        self.used_by(sql).into_iter().all(|oid| {
            let ty = self.catalog.types.get(&oid);
            ty.is_some_and(|ty| ty.oid.is_enum() && ty.as_domain().is_none())
                || self.catalog.collations.contains_key(&oid)
                || self.catalog.extensions.contains_key(&oid)
        })
    }

    /// The result of a function such as `pg_get_indexdef`.
    pub(super) fn definition(
        &self,
        function: CatalogFunction,
        object: Oid,
    ) -> Result<String, SqlError> {
        let lookup = self.eval.catalog();
        let found = lookup.describe(function, &[Datum::Oid(object)])?;
        let missing = || SqlError::internal(format!("object {} has no definition", object.0));
        found.as_str().map(str::to_owned).ok_or_else(missing)
    }
}
