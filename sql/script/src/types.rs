//! Prints enums, ranges, domains and composite types.

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::desc::TableDesc;
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::defined::catalog_text::string_literal;
use pontoon_types::defined::domain::DomainDesc;
use pontoon_types::{Oid, PgType, RangeDesc, RangeType, TypeDefinition, TypeDesc};

use super::order::{Entry, Section};
use super::printer::{Printer, lines, name_of};
use super::rights::GrantedObject;

impl Printer<'_> {
    pub(super) fn user_type(&mut self, ty: &TypeDesc) -> Result<(), SqlError> {
        let name = self.name_in(ty.schema, &ty.name);
        let granted = format!("TYPE {name}");
        let subject = match &ty.definition {
            TypeDefinition::Enum(values) => {
                let labels = values.all().iter().map(|own| string_literal(&own.label));
                let statement = format!("CREATE TYPE {name} AS ENUM {}", lines(labels));
                self.create(Section::Types, ty.oid, vec![statement], [ty.schema]);
                granted.clone()
            }
            TypeDefinition::Domain(domain) => {
                self.domain(&name, ty, domain)?;
                format!("DOMAIN {name}")
            }
            TypeDefinition::Range(range) => {
                self.range(&name, ty, range)?;
                granted.clone()
            }
            TypeDefinition::Multirange | TypeDefinition::Composite(_) => {
                return Err(SqlError::internal("a type without a statement"));
            }
        };
        self.owner(&subject, ty.owner);
        self.comment(&subject, ty.comment.as_deref());
        let granted = GrantedObject::new(&granted, AclClass::Type, ty.owner);
        self.grants(&granted.in_schema(ty.schema), &ty.grants);
        Ok(())
    }

    fn range(&mut self, name: &str, ty: &TypeDesc, range: &RangeDesc) -> Result<(), SqlError> {
        let types = RangeType::of(ty.oid);
        let multirange = types.and_then(|own| self.catalog.types.get(&own.multirange));
        let (types, multirange) = types
            .zip(multirange)
            .ok_or_else(|| SqlError::internal("a range lacks its multirange"))?;
        let collation = range
            .collation
            .and_then(|own| self.eval.types().collation_name(own));
        let difference = range
            .difference
            .map(|own| self.alias_text(own, Oid::REGPROC));
        let attributes = [
            ("subtype", Some(self.type_name(PgType::new(types.subtype)))),
            (
                "multirange_type_name",
                Some(self.name_in(multirange.schema, &multirange.name)),
            ),
            ("collation", collation),
            ("subtype_diff", difference),
        ];
        let attributes = attributes
            .into_iter()
            .filter_map(|(key, value)| Some(format!("{key} = {}", value?)));
        let statement = format!("CREATE TYPE {name} AS RANGE {}", lines(attributes));
        let mut entry = Entry::new(Section::Types, vec![statement]);
        entry.creates(ty.oid).creates(multirange.oid);
        entry
            .uses([ty.schema, multirange.schema])
            .uses(range.difference);
        for own in self.catalog.functions.values() {
            if own.is_constructor && [ty.oid, multirange.oid].contains(&own.result) {
                entry.creates(own.oid);
            }
        }
        self.entries.push(entry);
        let subject = format!("TYPE {}", self.name_in(multirange.schema, &multirange.name));
        self.comment(&subject, multirange.comment.as_deref());
        Ok(())
    }

    fn domain(&mut self, name: &str, ty: &TypeDesc, domain: &DomainDesc) -> Result<(), SqlError> {
        let base = domain.declared_base();
        let mut used = Vec::from_iter(base.oid.defining_object());
        used.extend(domain.collation.into_iter().chain([ty.schema]));
        let base = self.collated_type(base, domain.collation);
        let mut text = format!("CREATE DOMAIN {name} AS {base}");
        text.extend(domain.not_null.then_some(" NOT NULL"));
        let parent = domain.parent.and_then(|oid| self.catalog.domain(oid));
        match &domain.default {
            Some(sql) if self.is_self_contained(sql) => {
                text.extend([" DEFAULT ", &self.expression(sql)]);
                used.extend(self.used_by(sql));
            }
            Some(sql) => {
                let statement = format!("ALTER DOMAIN {name} SET DEFAULT {}", self.expression(sql));
                self.add_using(Section::Defaults, statement, self.used_by(sql));
            }
            None if parent.is_some_and(|parent| parent.default.is_some()) => {
                self.add(
                    Section::Defaults,
                    format!("ALTER DOMAIN {name} DROP DEFAULT"),
                );
            }
            None => {}
        }
        for check in &domain.checks {
            let definition = self.definition(CatalogFunction::ConstraintDefinition, check.oid)?;
            let clause = format!("CONSTRAINT {} {definition}", quoted(&check.name));
            for (_, text) in domain
                .check_comments
                .iter()
                .filter(|(of, _)| *of == check.oid)
            {
                self.comment(
                    &format!("CONSTRAINT {} ON DOMAIN {name}", quoted(&check.name)),
                    Some(text),
                );
            }
            if !check.not_valid && self.is_self_contained(&check.expr) {
                text.extend(["\n    ", &clause]);
                used.extend(self.used_by(&check.expr));
                continue;
            }
            // A check cannot be validated once rows hold the domain in an array or a composite type.
            let section = match check.not_valid {
                true => Section::Checks,
                false => Section::Defaults,
            };
            let statement = format!("ALTER DOMAIN {name} ADD {clause}");
            self.add_using(section, statement, self.used_by(&check.expr));
        }
        self.create(Section::Types, ty.oid, vec![text], used);
        Ok(())
    }

    pub(super) fn composite_type(&mut self, relation: &TableDesc) {
        let columns = || relation.live_columns().map(|(_, column)| column);
        let subject = format!("TYPE {}", name_of(relation));
        let attributes = lines(columns().map(|column| self.typed_column(column)));
        let used = columns().flat_map(|column| column.required_types());
        let statements = vec![format!("CREATE {subject} AS {attributes}")];
        self.create(
            Section::Types,
            relation.oid,
            statements,
            used.chain([relation.schema]),
        );
        self.owner(&subject, relation.owner);
        self.relation_comments(&subject, relation);
        let granted = GrantedObject::new(&subject, AclClass::Type, relation.owner);
        self.grants(&granted.in_schema(relation.schema), &relation.grants);
    }
}
