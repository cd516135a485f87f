//! Prints schemas, extensions and collations. Of a schema that every new database has, a script has only the changes.

use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::desc::{PG_CATALOG, PG_TOAST, PONTOON_INTERNAL, SchemaDesc};
use pontoon_catalog::store::cache::initial_schemas;
use pontoon_catalog::types::extension::{ExtensionDesc, all_extensions};
use pontoon_types::collation::{CollationDesc, Provider};
use pontoon_types::defined::catalog_text::string_literal;

use super::order::{Entry, Section};
use super::printer::{Printer, comment_on};
use super::rights::GrantedObject;

/// What a new database has under the name of `schema`.
fn initial_form(schema: &SchemaDesc) -> Option<SchemaDesc> {
    let mut initial = initial_schemas().into_iter();
    match schema.oid {
        PG_TOAST => Some(schema.clone()),
        PONTOON_INTERNAL => Some(SchemaDesc {
            comment: schema.comment.clone(),
            ..initial.find(|own| own.oid == PG_CATALOG)?
        }),
        _ => initial.find(|own| own.name == schema.name),
    }
}

impl Printer<'_> {
    pub(super) fn schema(&mut self, schema: &SchemaDesc) {
        let subject = format!("SCHEMA {}", quoted(&schema.name));
        let mut granted = GrantedObject::new(&subject, AclClass::Schema, schema.owner);
        match initial_form(schema).filter(|_| self.target.is_none()) {
            Some(mut initial) => {
                if initial.owner != schema.owner {
                    self.owner(&subject, schema.owner);
                }
                if initial.comment != schema.comment {
                    let comment = comment_on(&subject, schema.comment.as_deref());
                    self.add(Section::Comments, comment);
                }
                initial.grants.change_owner(initial.owner, schema.owner);
                granted.initial = initial.grants.acl.unwrap_or(granted.initial);
            }
            None => {
                let statement = format!("CREATE {subject}");
                self.create(Section::Schemas, schema.oid, vec![statement], []);
                self.owner(&subject, schema.owner);
                self.comment(&subject, schema.comment.as_deref());
            }
        }
        self.grants(&granted, &schema.grants);
    }

    /// No statement sets the owner of an extension, so it belongs to the role that runs the script.
    pub(super) fn extension(&mut self, installed: &ExtensionDesc) {
        let Some(extension) = all_extensions().find(|own| own.oid == installed.oid) else {
            return;
        };
        // Pontoon installs it in pg_catalog under any clause, and PostgreSQL refuses that schema.
        let public = self.catalog.schema_named("public");
        let schema = public
            .filter(|_| extension.name == "pg_stat_statements")
            .unwrap_or(installed.schema);
        let name = quoted(extension.name);
        let statement = format!(
            "CREATE EXTENSION IF NOT EXISTS {name} WITH SCHEMA {}",
            quoted(self.schema_name(schema))
        );
        let required = all_extensions().filter(|own| Some(own.name) == extension.required());
        let mut entry = Entry::new(Section::Extensions, vec![statement]);
        entry.uses(required.map(|own| own.oid).chain([schema]));
        for object in installed.domain.into_iter().chain([installed.oid]) {
            entry.creates(object);
        }
        self.entries.push(entry);
        let comment = installed.comment.as_deref();
        if comment != Some(extension.comment) {
            let comment = comment_on(&format!("EXTENSION {name}"), comment);
            self.add(Section::Comments, comment);
        }
    }

    pub(super) fn collation(&mut self, collation: &CollationDesc) {
        let name = self.name_in(collation.schema, &collation.name);
        let of = |provider, locale| {
            let kind = match collation.is_nondeterministic {
                true => "deterministic = false, ",
                false => "",
            };
            format!(
                "(provider = {provider}, {kind}locale = {})",
                string_literal(locale)
            )
        };
        let definition = match &collation.provider {
            Provider::Default => "FROM pg_catalog.\"default\"".to_owned(),
            Provider::Bytes(locale) => of("libc", locale),
            Provider::Icu(locale) => of("icu", locale),
        };
        let subject = format!("COLLATION {name}");
        let statements = vec![format!("CREATE {subject} {definition}")];
        self.create(
            Section::Collations,
            collation.oid,
            statements,
            [collation.schema],
        );
        self.owner(&subject, collation.owner);
        self.comment(&subject, collation.comment.as_deref());
    }
}
