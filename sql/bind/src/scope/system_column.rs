//! The system columns `ctid`, `xmin` and `xmax`, as expressions over the key columns of a row.
//!
//! None is stored in the row, so a statement that does not name them pays nothing. `ctid` encodes the key, and
//! `xmin` asks the store which transaction wrote the version that the statement sees.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::RelationKind;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_types::kinds::tid::is_below_bounds;
use pontoon_types::registry::{Comparison, Function, Meaning, registry};
use pontoon_types::{Datum, Oid, PgType};

use super::names::{NamedColumn, NamedTable};
use crate::queries::lock::TableKey;
use crate::tree::{Column, Expr};

/// Lower transaction ids have special meanings.
const FIRST_XID: u32 = 3;

/// Which version of its rows a table in a scope stands for.
#[derive(Clone, Debug)]
pub(crate) enum RowVersion {
    /// The one that the statement reads.
    Read,
    /// The one that the statement writes, as in RETURNING.
    Written,
    /// Likewise with ON CONFLICT DO UPDATE. The column is true if the row existed before.
    Upserted(Column),
    /// A row of a catalog table, which is computed from this version of the catalog.
    Computed(u64),
}

/// Whether a name is that of one of PostgreSQL's system columns, other than `tableoid`.
pub(crate) fn is_system(name: &str) -> bool {
    matches!(name, "ctid" | "xmin" | "xmax" | "cmin" | "cmax")
}

/// The error for a system column that a relation or clause lacks.
fn unsupported(name: &str) -> SqlError {
    SqlError::unsupported(format!("system column \"{name}\" here"))
}

/// Refuses `age(xmin)` of a table's row, by which PostgreSQL's users sort rows by their last change.
pub(crate) fn check_age(function: &Function, args: &[Expr]) -> Result<(), SqlError> {
    match args {
        [
            Expr::Call {
                function: inner, ..
            },
        ] if (function.meaning(), inner.meaning()) == (Meaning::Age, Meaning::Xmin) => {
            Err(SqlError::unsupported("the age of a row's xmin"))
        }
        _ => Ok(()),
    }
}

/// Makes the highest page of PostgreSQL cover all longer keys, if one operand of `<` or the like may be a row's
/// `ctid`. A column of a subquery may.
pub(crate) fn widen_ctid_bound(operands: &mut [Expr]) -> Result<(), SqlError> {
    fn is_ctid(expr: &Expr) -> bool {
        match expr {
            Expr::Call { function, .. } => function.meaning() == Meaning::Ctid,
            Expr::Case { otherwise, .. } => otherwise.as_deref().is_some_and(is_ctid),
            _ => false,
        }
    }
    // The call would keep a comparison of a stored column from its index.
    let is_low = |operand: &Expr| matches!(operand, Expr::Const(Datum::Other(value), _) if is_below_bounds(value.bytes()));
    let is_constant = |operand: &Expr| matches!(operand, Expr::Const(..));
    if !operands.iter().any(is_low) && !operands.iter().all(is_constant) {
        for bound in operands.iter_mut().filter(|operand| !is_ctid(operand)) {
            *bound = call("pontoon_ctid_bound", vec![bound.clone()], None)?;
        }
    }
    Ok(())
}

/// A call of a built-in function whose name has one signature.
fn call(name: &str, args: Vec<Expr>, comparison: Option<Comparison>) -> Result<Expr, SqlError> {
    let function = registry().sole_function(name)?;
    Ok(Expr::Call {
        function,
        args,
        ty: PgType::new(function.result),
        comparison,
    })
}

fn oid_constant(oid: Oid) -> Expr {
    Expr::Const(Datum::Oid(oid), PgType::new(Oid::OID))
}

/// `otherwise` if there are no `whens`.
fn case(whens: Vec<(Expr, Expr)>, otherwise: Expr) -> Expr {
    match whens.is_empty() {
        true => otherwise,
        false => Expr::Case {
            whens,
            ty: otherwise.ty(),
            otherwise: Some(Box::new(otherwise)),
        },
    }
}

impl TableKey {
    /// The `tableoid` of a row.
    pub(crate) fn table_oid(&self) -> Expr {
        match (&self.tree, self.columns.first()) {
            (Some(_), Some(column)) => Expr::Column(column.id, column.ty),
            _ => oid_constant(self.table.oid),
        }
    }

    /// Builds an expression over the key of the table that stores a row. `build` gets the key's columns, each
    /// with its position in the scanned row. Partitions and inheriting tables can have different keys; the
    /// result then selects by `tableoid`.
    pub(crate) fn over_stored_key(
        &self,
        mut build: impl FnMut(Vec<(usize, Expr)>) -> Result<Expr, SqlError>,
    ) -> Result<Expr, SqlError> {
        let mut tables_by_key: Vec<(Vec<usize>, Vec<Oid>)> = Vec::new();
        for member in self.tree.iter().flat_map(|tree| tree.stored()) {
            let key: Vec<usize> = member.storage_key().collect();
            match tables_by_key.iter_mut().find(|(known, _)| *known == key) {
                Some((_, tables)) => tables.push(member.table.oid),
                None => tables_by_key.push((key, vec![member.table.oid])),
            }
        }
        let positions = Self::positions(&self.table, self.tree.as_deref());
        let column_at = |at: &usize| {
            let column = self
                .columns
                .get(positions.iter().position(|own| own == at)?)?;
            Some((*at, Expr::Column(column.id, column.ty)))
        };
        // The most frequent key needs no condition.
        tables_by_key.sort_by_key(|(_, tables)| tables.len());
        let usual = tables_by_key.pop();
        let usual = usual.as_ref().map_or(positions, |(key, _)| key);
        let mut whens = Vec::new();
        for (key, tables) in &tables_by_key {
            let is_of = |table: &Oid| {
                let args = vec![self.table_oid(), oid_constant(*table)];
                call("oideq", args, Some(Comparison::Eq))
            };
            let condition = Expr::Or(tables.iter().map(is_of).collect::<Result<_, _>>()?);
            whens.push((
                condition,
                build(key.iter().filter_map(column_at).collect())?,
            ));
        }
        let otherwise = build(usual.iter().filter_map(column_at).collect())?;
        Ok(case(whens, otherwise))
    }

    fn ctid(&self) -> Result<Expr, SqlError> {
        self.over_stored_key(|key| {
            let key = key.into_iter().map(|(_, column)| column);
            call("pontoon_ctid", vec![Expr::Row(key.collect(), None)], None)
        })
    }
}

impl NamedTable {
    /// Gives the target of a write its system columns, unless it is a view. Without `key` it has no `ctid`.
    pub(crate) fn with_system_columns(self, version: RowVersion, key: Option<TableKey>) -> Self {
        if self
            .table
            .as_ref()
            .is_none_or(|t| t.kind == RelationKind::View)
        {
            return self;
        }
        Self {
            row_version: Some(version),
            lockable_keys: Vec::from_iter(key),
            ..self
        }
    }

    /// Whether the item has system columns in PostgreSQL.
    pub(crate) fn has_system_columns(&self) -> bool {
        self.row_version.is_some() || self.table_oid.is_some()
    }

    /// Tools compare the `xmin` of a catalog row to learn whether its object has changed, so that of all rows changes
    /// with the catalog's version.
    fn catalog_xmin(&self, version: u64) -> NamedColumn {
        let xid = u32::try_from(version % u64::from(u32::MAX - FIRST_XID)).unwrap_or_default();
        let xid = Expr::Const(Datum::Oid(Oid(FIRST_XID + xid)), PgType::new(Oid::XID));
        NamedColumn {
            name: Arc::from("xmin"),
            expr: match &self.match_marker {
                Some(marker) => marker.guard(xid),
                None => xid,
            },
            origin: None,
            watch: None,
        }
    }

    /// A column for which [`is_system`] holds.
    pub(crate) fn system_column(&self, name: &str) -> Result<NamedColumn, SqlError> {
        if let (Some(RowVersion::Computed(version)), "xmin") = (&self.row_version, name) {
            return Ok(self.catalog_xmin(*version));
        }
        let (Some(table), Some(version)) = (&self.table, &self.row_version) else {
            return Err(unsupported(name));
        };
        let own_xid = || call("pontoon_xid", Vec::new(), None);
        let no_xid = Expr::Const(Datum::Oid(Oid::INVALID), PgType::new(Oid::XID));
        let (attnum, expr) = match (name, version, self.lockable_keys.first()) {
            ("ctid", _, Some(key)) => (-1, key.ctid()?),
            // The rows of a temporary table have no versions.
            ("xmin", _, _) if table.schema == TEMPORARY => return Err(unsupported(name)),
            ("xmin", RowVersion::Read, Some(key)) => {
                let args = vec![key.table_oid(), key.ctid()?];
                (-2, call("pontoon_xmin", args, None)?)
            }
            ("xmin", RowVersion::Written | RowVersion::Upserted(_), _) => (-2, own_xid()?),
            ("xmax", RowVersion::Upserted(existed), _) => {
                let existed = Expr::Column(existed.id, existed.ty);
                (-4, case(vec![(existed, own_xid()?)], no_xid))
            }
            ("xmax", RowVersion::Read | RowVersion::Written, _) => match &self.match_marker {
                Some(marker) => (-4, marker.guard(no_xid)),
                None => (-4, no_xid),
            },
            _ => return Err(unsupported(name)),
        };
        Ok(NamedColumn {
            name: Arc::from(name),
            expr,
            origin: Some((table.oid, attnum)),
            watch: None,
        })
    }
}
