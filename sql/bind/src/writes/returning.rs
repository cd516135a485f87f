//! Binds RETURNING, in which `old` and `new` name the row before and after the write.

use pontoon_base::error::SqlError;
use pontoon_catalog::settings::variables::reports_later_version;
use pontoon_parse::lexer::char_position;
use pontoon_parse::statement::ReturningList;
use pontoon_types::{Datum, Oid, PgType};

use crate::context::Binder;
use crate::queries::match_marker::MatchMarker;
use crate::scope::names::{Clause, Level, NamedTable, Namespace};
use crate::tree::{Expr, OutputColumn, Returning};

/// For which of the written rows the old or the new one exists.
pub(super) enum Presence {
    Always,
    Never,
    Where(Expr),
}

/// The old or the new row.
pub(super) type RowImage = (NamedTable, Presence);

impl Binder<'_> {
    /// `images` gives the old and the new row, and is called only if the list may use them.
    pub(super) fn returning(
        &mut self,
        list: &ReturningList,
        mut ns: Namespace,
        images: impl FnOnce(&mut Self) -> Result<[RowImage; 2], SqlError>,
    ) -> Result<Option<Returning>, SqlError> {
        if list.is_empty() {
            return Ok(None);
        }
        if list.rows.iter().any(Option::is_some) {
            let mut rows = Vec::from_iter(list.rows.iter().zip(images(self)?));
            rows.sort_by_key(|(alias, _)| alias.as_ref().is_none_or(|own| !own.is_declared));
            for (alias, image) in rows {
                let Some(alias) = alias else { continue };
                let (name, position) = (&alias.name.value, char_position(alias.name.span.start));
                let is_taken = ns.tables.iter().any(|table| table.alias == *name);
                // In PostgreSQL 15, the name can only be the variable's.
                let is_variable = self.variable_at(position, name).is_some() && {
                    self.depend_on_session();
                    !reports_later_version(self.cx.eval)
                };
                if alias.is_declared || !is_taken && !is_variable {
                    let (tables, columns) = (vec![self.named_image(name, image)], Vec::new());
                    ns.add(Namespace { tables, columns })
                        .map_err(|error| error.at(position))?;
                }
            }
        }
        let level = Level::new(ns, None);
        level.clause.set(Clause::Plain("RETURNING"));
        let items = self.targets(&list.items, &level, true)?;
        let mut exprs = Vec::with_capacity(items.len());
        let mut output = Vec::with_capacity(items.len());
        for item in items {
            output.push(OutputColumn {
                domain: item.domain,
                name: item.name,
                ty: item.expr.ty(),
                origin: item.origin,
                collation: self.derivation(&item.expr),
            });
            exprs.push(item.expr);
        }
        Ok(Some(Returning {
            exprs,
            output: output.into(),
        }))
    }

    /// A row that is NULL, as are its columns, where it is absent. It has no system columns, so that those of the
    /// target stay unambiguous.
    fn named_image(&mut self, alias: &str, (row, presence): RowImage) -> NamedTable {
        let mut row = NamedTable {
            alias: alias.to_owned(),
            schema: None,
            lockable_keys: Vec::new(),
            table_oid: None,
            row_version: None,
            ..row
        };
        let boolean = PgType::new(Oid::BOOL);
        let guarded = |value: Expr| match &presence {
            Presence::Always => value,
            Presence::Never => Expr::Const(Datum::Null, value.ty()),
            Presence::Where(test) => Expr::Case {
                ty: value.ty(),
                whens: vec![(test.clone(), value)],
                otherwise: None,
            },
        };
        for column in row
            .columns
            .iter_mut()
            .chain(row.whole_row.iter_mut().flatten())
        {
            column.expr = guarded(column.expr.clone());
        }
        if !matches!(presence, Presence::Always) {
            let marker = guarded(Expr::Const(Datum::Bool(true), boolean));
            row.match_marker = Some(MatchMarker::computed(
                self.new_column("exists", boolean),
                marker,
            ));
        }
        row
    }
}
