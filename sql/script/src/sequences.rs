//! Prints sequences: their options, their positions, and their links to serial and identity columns.

use std::collections::BTreeMap;

use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::desc::{ColumnDesc, Identity, SequenceDesc, TableDesc};
use pontoon_types::defined::catalog_text::string_literal;
use pontoon_types::{Oid, PgType};

use super::order::Section;
use super::printer::{Printer, name_of, qualified};
use super::rights::GrantedObject;

/// `last_value` and `is_called` by the OID of the sequence. One without an entry begins at its START.
pub type SequencePositions = BTreeMap<Oid, (i64, bool)>;

fn options(sequence: &SequenceDesc) -> String {
    let SequenceDesc {
        start,
        increment,
        min,
        max,
        cache,
        ..
    } = sequence;
    let cycle = if sequence.cycle { " CYCLE" } else { "" };
    format!(
        "START WITH {start} INCREMENT BY {increment} MINVALUE {min} MAXVALUE {max} CACHE {cache}{cycle}"
    )
}

impl<'a> Printer<'a> {
    /// The column that owns a sequence in the script.
    fn owning_column(&self, sequence: &SequenceDesc) -> Option<(&'a TableDesc, &'a ColumnDesc)> {
        let (table, position) = sequence.owned_by.filter(|(oid, _)| self.is_chosen(*oid))?;
        let table = self.catalog.tables.get(&table)?;
        Some((
            table,
            table.columns.get(position).filter(|own| own.is_live())?,
        ))
    }

    pub(super) fn sequence(&mut self, sequence: &SequenceDesc, position: Option<(i64, bool)>) {
        let name = qualified(&sequence.schema_name, &sequence.name);
        let subject = format!("SEQUENCE {name}");
        match self.owning_column(sequence) {
            Some((table, column))
                if column.identity.is_some() && column.sequence == Some(sequence.oid) =>
            {
                self.identity(&subject, sequence, table, column);
            }
            Some((table, column)) => {
                self.plain_sequence(&subject, sequence);
                let (table, column) = (name_of(table), quoted(&column.name));
                let link = format!("ALTER {subject} OWNED BY {table}.{column}");
                self.add(Section::SequenceLinks, link);
            }
            None => {
                self.plain_sequence(&subject, sequence);
                self.owner(&subject, sequence.owner);
            }
        }
        if let Some((last, is_called)) = position {
            let name = string_literal(&name);
            let statement = format!("SELECT pg_catalog.setval({name}, '{last}', {is_called})");
            self.add(Section::Positions, statement);
        }
        self.comment(&subject, sequence.comment.as_deref());
        let granted = GrantedObject::new(&subject, AclClass::Sequence, sequence.owner);
        self.grants(&granted.in_schema(sequence.schema), &sequence.grants);
    }

    fn plain_sequence(&mut self, subject: &str, sequence: &SequenceDesc) {
        let unlogged = if sequence.is_unlogged {
            "UNLOGGED "
        } else {
            ""
        };
        let (ty, options) = (self.type_name(PgType::new(sequence.ty)), options(sequence));
        let statement = format!("CREATE {unlogged}{subject} AS {ty}\n    {options}");
        self.create(
            Section::Sequences,
            sequence.oid,
            vec![statement],
            [sequence.schema],
        );
    }

    fn identity(
        &mut self,
        subject: &str,
        sequence: &SequenceDesc,
        table: &TableDesc,
        column: &ColumnDesc,
    ) {
        let when = match column.identity {
            Some(Identity::Always) => "ALWAYS",
            Some(Identity::ByDefault) | None => "BY DEFAULT",
        };
        let add = format!(
            "ALTER TABLE ONLY {} ALTER COLUMN {} ADD GENERATED {when} AS IDENTITY (\n    \
             SEQUENCE NAME {}",
            name_of(table),
            quoted(&column.name),
            qualified(&sequence.schema_name, &sequence.name),
        );
        let (ty, options) = (self.type_name(PgType::new(sequence.ty)), options(sequence));
        // The sequence begins with the type of its column, whose range may not include its bounds.
        let mut statements = match sequence.ty == column.ty.oid {
            true => vec![format!("{add}\n    {options}\n)")],
            false => vec![
                add + "\n)",
                format!("ALTER {subject} AS {ty} {options} RESTART"),
            ],
        };
        if sequence.is_unlogged != table.tuning.is_unlogged {
            let not = if sequence.is_unlogged { "UN" } else { "" };
            statements.push(format!("ALTER {subject} SET {not}LOGGED"));
        }
        self.create(
            Section::SequenceLinks,
            sequence.oid,
            statements,
            [table.oid],
        );
    }
}
