//! COMMENT ON.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{Relation, SchemaDesc, SequenceDesc, TableDesc};
use pontoon_catalog::names;
use pontoon_parse::statement::{Comment, CommentTarget, Name, ObjectKind};
use sqlparser::ast::Ident;

use super::alteration::alter::column;
use super::execute::Ddl;

impl Ddl {
    pub(crate) fn comment(&mut self, comment: &Comment) -> Result<&'static str, SqlError> {
        const TAG: &str = "COMMENT";
        let text = comment.text.clone().filter(|t| !t.is_empty());
        match &comment.target {
            CommentTarget::Object(ObjectKind::Schema, name) => {
                let schema = self.schema(&names::parts(name).join("."))?;
                let mut new = SchemaDesc::clone(&schema);
                new.comment = text;
                self.change.put_schema(new)?;
            }
            CommentTarget::Object(ObjectKind::Domain, name) => {
                let (mut new, _) = self.named_domain(name)?;
                new.comment = text;
                self.change.put(new)?;
            }
            CommentTarget::Object(ObjectKind::Type, name)
                if let Some(relation) = self.relation_of_type(name) =>
            {
                if !relation.is_composite() {
                    return Err(SqlError::unsupported(
                        "a comment on the row type of a table",
                    ));
                }
                self.change.put_table(TableDesc {
                    comment: text,
                    ..TableDesc::clone(&relation)
                })?;
            }
            CommentTarget::Object(ObjectKind::Type, name) => {
                let mut new = self.named_type(name)?;
                new.comment = text;
                self.change.put(new)?;
            }
            CommentTarget::Object(ObjectKind::Extension, name) => {
                let (_, mut new) = self.extension(&names::parts(name).join("."))?;
                new.comment = text;
                self.change.put(new)?;
            }
            CommentTarget::Object(ObjectKind::Collation, name) => {
                let mut new = self.own_collation(name)?;
                new.comment = text;
                self.change.put(new)?;
            }
            CommentTarget::Object(kind, name) => self.comment_relation(*kind, name, text)?,
            CommentTarget::Column(name) => self.comment_column(name, text)?,
            CommentTarget::Constraint(name, table) => {
                self.comment_constraint(name, table, text)?;
            }
            CommentTarget::DomainCheck(name, domain) => {
                self.comment_domain_check((&name.value, domain), text)?
            }
            CommentTarget::Trigger(name, table) => {
                self.comment_trigger(&name.value, table, text)?
            }
            CommentTarget::Rule(name, table) => {
                let found = self.find(table)?;
                let found = found.ok_or_else(|| self.missing("relation", table))?;
                let mut new = Arc::unwrap_or_clone(self.table_now(found.oid())?);
                super::objects::rule::rule_named(&mut new, &name.value)?.comment = text;
                self.change.put_table(new)?;
            }
            CommentTarget::Policy(name, table) => {
                let mut new = Arc::unwrap_or_clone(self.table(table)?);
                super::rights::policy::policy_named(&mut new, &name.value)?.comment = text;
                self.change.put_table(new)?;
            }
            CommentTarget::Function(signature) => {
                let mut new = self.owned_function(signature)?;
                new.comment = text;
                self.change.put(new)?;
            }
            CommentTarget::Database(name) => {
                let mut new = Arc::unwrap_or_clone(self.catalog().databases.named(name)?);
                new.comment = text;
                self.change.put_database(new)?;
            }
        }
        Ok(TAG)
    }

    fn comment_constraint(
        &mut self,
        name: &Ident,
        table: &Name,
        text: Option<String>,
    ) -> Result<(), SqlError> {
        let table = self.table(table)?;
        let mut new = TableDesc::clone(&table);
        let Some((oid, ..)) = table.constraints().find(|(_, n, _)| *n == name.value) else {
            let message = format!(
                "constraint \"{}\" for table \"{}\" does not exist",
                name.value, table.name
            );
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        new.constraint_comments.retain(|(known, _)| *known != oid);
        new.constraint_comments.extend(text.map(|text| (oid, text)));
        self.change.put_table(new).map(drop)
    }

    fn comment_column(&mut self, name: &Name, text: Option<String>) -> Result<(), SqlError> {
        let mut table = name.clone();
        let ident = table.0.pop().and_then(|p| p.as_ident().cloned());
        let (Some(ident), false) = (ident, table.0.is_empty()) else {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "column name must be qualified",
            ));
        };
        let table = match self.find(&table)? {
            Some(Relation::Table(t) | Relation::View(t) | Relation::Composite(t)) => t,
            Some(other) => return Err(super::alteration::alter::not_a_table(&other)),
            None => return Err(self.missing("relation", &table)),
        };
        let position = column(&table, &ident)?;
        let mut new = TableDesc::clone(&table);
        if let Some(column) = new.columns.get_mut(position) {
            column.comment = text;
        }
        self.change.put_table(new).map(drop)
    }

    fn comment_relation(
        &mut self,
        kind: ObjectKind,
        name: &Name,
        text: Option<String>,
    ) -> Result<(), SqlError> {
        let expected = match kind {
            ObjectKind::View => "view",
            ObjectKind::MaterializedView => "materialized view",
            ObjectKind::Index => "index",
            ObjectKind::Sequence => "sequence",
            ObjectKind::Table
            | ObjectKind::Schema
            | ObjectKind::Type
            | ObjectKind::Domain
            | ObjectKind::Collation
            | ObjectKind::Extension => "table",
        };
        let Some(relation) = self.find(name)? else {
            return Err(self.missing("relation", name));
        };
        if relation.kind_name() != expected {
            let article = if expected == "index" { "an" } else { "a" };
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("\"{}\" is not {article} {expected}", relation.name()),
            ));
        }
        match relation {
            Relation::Table(table) | Relation::View(table) | Relation::Composite(table) => {
                let mut new = TableDesc::clone(&table);
                new.comment = text;
                self.change.put_table(new)?;
            }
            Relation::Index(table, index) => {
                let mut new = TableDesc::clone(&table);
                for each in new.indexes.iter_mut().filter(|i| i.oid == index.oid) {
                    Arc::make_mut(each).comment.clone_from(&text);
                }
                self.change.put_table(new)?;
            }
            Relation::Sequence(sequence) => {
                let mut new = SequenceDesc::clone(&sequence);
                new.comment = text;
                self.change.put_sequence(new)?;
            }
        }
        Ok(())
    }
}
