//! SEARCH and CYCLE: add columns to a recursive WITH query, and compute them in both of its terms.
//!
//! The recursive term does not see these columns. Its SELECT *carries* those of the row that it reads as further
//! outputs, from which the values of the new row are computed.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::lexer::char_position;
use pontoon_parse::{NodeId, SyntaxNode, Traversal};
use pontoon_types::order::elements::ElementSetCache;
use pontoon_types::{Datum, Oid, PgType};
use sqlparser::ast::{Ident, Select, SetExpr};

use crate::context::Binder;
use crate::queries::query::BoundSubquery;
use crate::queries::select::TargetEntry;
use crate::scope::names::{Level, Namespace};
use crate::tree::{Column, Expr, Rel};

/// A column that SEARCH or CYCLE adds. The numbers are the positions of the columns that the clause lists.
pub(crate) enum Added {
    /// A row of the depth and those columns.
    Level(Vec<usize>),
    /// An array with a row of those columns for each step from the start.
    Path(Vec<usize>),
    /// The first value if the row is already in the path of the next column, and else the second.
    Mark(Vec<usize>, Box<[Expr; 2]>),
}

fn refusal(state: SqlState, message: String, name: &Ident) -> SqlError {
    SqlError::new(state, message).at(char_position(name.span.start))
}

/// The positions of the columns that the clause `what` lists.
fn positions(
    what: &str,
    names: &[Ident],
    columns: &[(Arc<str>, PgType)],
) -> Result<Vec<usize>, SqlError> {
    let mut found = Vec::new();
    for name in names {
        let column = format!("{what} column \"{}\"", name.value);
        let at = columns
            .iter()
            .position(|(own, _)| **own == name.value)
            .ok_or_else(|| {
                refusal(
                    SqlState::SYNTAX_ERROR,
                    format!("{column} not in WITH query column list"),
                    name,
                )
            })?;
        if found.contains(&at) {
            let message = format!("{column} specified more than once");
            return Err(refusal(SqlState::DUPLICATE_COLUMN, message, name));
        }
        found.push(at);
    }
    Ok(found)
}

/// Fails unless the names of the added columns, each after its description, differ from all others.
fn check_names(added: &[(&str, &Ident)], columns: &[(Arc<str>, PgType)]) -> Result<(), SqlError> {
    for (at, (what, name)) in added.iter().enumerate() {
        let same = added
            .iter()
            .take(at)
            .find(|(_, other)| other.value == name.value);
        let message = match same {
            _ if columns.iter().any(|(own, _)| **own == name.value) => {
                format!(
                    "{what} column name \"{}\" already used in WITH query column list",
                    name.value
                )
            }
            Some((other, _)) => format!("{other} column name and {what} column name are the same"),
            None => continue,
        };
        return Err(refusal(SqlState::SYNTAX_ERROR, message, name));
    }
    Ok(())
}

fn reference(column: &Column) -> Expr {
    Expr::Column(column.id, column.ty)
}

/// The columns that the recursive term of a query with SEARCH or CYCLE outputs in addition to its own.
#[derive(Default)]
pub(crate) struct CarriedColumns {
    /// The SELECT of that term, while it is bound.
    select: Option<NodeId>,
    columns: Vec<Column>,
}

impl CarriedColumns {
    /// Records the columns that the recursive reference hides.
    pub(crate) fn set(&mut self, columns: &[Column]) {
        self.columns = columns.to_vec();
    }

    /// The outputs that `select`, whose FROM is `from`, carries.
    pub(crate) fn items(&self, select: &Select, from: &Rel) -> Result<Vec<TargetEntry>, SqlError> {
        if self.select != Some(select.id()) {
            return Ok(Vec::new());
        }
        let output = from.output();
        if self.columns.iter().any(|column| !output.contains(column)) {
            let message = "with a SEARCH or CYCLE clause, the recursive reference to the WITH query must be at \
                           the top level of its right-hand SELECT";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let item = |column: &Column| TargetEntry {
            domain: None,
            expr: reference(column),
            name: Arc::clone(&column.name),
            origin: None,
            position: 0,
        };
        Ok(self.columns.iter().map(item).collect())
    }
}

impl Binder<'_> {
    /// Appends the columns of the clauses to `columns`, and returns how each is computed.
    pub(crate) fn added_columns(
        &mut self,
        Traversal { search, cycle }: &Traversal,
        columns: &mut Vec<(Arc<str>, PgType)>,
    ) -> Result<Vec<Added>, SqlError> {
        let (mut added, mut names, mut types) = (Vec::new(), Vec::new(), Vec::new());
        let path_type = PgType::new(Oid::RECORD_ARRAY);
        if let Some(search) = search {
            let listed = positions("search", &search.columns, columns)?;
            names.push(("search sequence", &search.sequence));
            types.push(if search.is_breadth_first {
                PgType::new(Oid::RECORD)
            } else {
                path_type
            });
            added.push(if search.is_breadth_first {
                Added::Level(listed)
            } else {
                Added::Path(listed)
            });
        }
        if let Some(cycle) = cycle {
            let (listed, level) = (
                positions("cycle", &cycle.columns, columns)?,
                Level::new(Namespace::default(), None),
            );
            let values = self.bind_all(&cycle.values.each_ref(), &level)?;
            let (values, ty) = self.unify(values, "CYCLE", crate::position_of(&cycle.values[1]))?;
            let values = values
                .try_into()
                .map_err(|_| SqlError::internal("the values of CYCLE"))?;
            names.extend([("cycle mark", &cycle.mark), ("cycle path", &cycle.path)]);
            types.extend([ty, path_type]);
            added.extend([
                Added::Mark(listed.clone(), Box::new(values)),
                Added::Path(listed),
            ]);
        }
        check_names(&names, columns)?;
        columns.extend(
            names
                .iter()
                .map(|(_, name)| name.value.as_str().into())
                .zip(types),
        );
        Ok(added)
    }

    /// Appends the `added` columns, described by `described`, to a term. `carried` are those of the row that the
    /// recursive term reads; the non-recursive term has none.
    pub(crate) fn with_added_columns(
        &mut self,
        term: &mut BoundSubquery,
        (added, described): (&[Added], &[(Arc<str>, PgType)]),
        carried: &[Column],
    ) -> Result<(), SqlError> {
        let mut input = std::mem::replace(&mut term.rel, Rel::Unit);
        let mut exprs = Vec::from_iter(term.columns.iter().map(|c| (reference(c), c.clone())));
        let own = term.columns.clone();
        let fields = |listed: &[usize]| {
            Vec::from_iter(listed.iter().filter_map(|at| own.get(*at).map(reference)))
        };
        for (at, (how, (name, ty))) in added.iter().zip(described).enumerate() {
            let before = carried.get(at).map(reference);
            let value = match how {
                Added::Level(listed) => self.next_level(before, fields(listed))?,
                Added::Path(listed) => {
                    let step = Expr::Array {
                        items: vec![Expr::Row(fields(listed), None)],
                        ty: *ty,
                    };
                    match before {
                        Some(path) => self.internal_call("array_cat", vec![path, step], *ty)?,
                        None => step,
                    }
                }
                Added::Mark(listed, values) => {
                    let [is_cycle, otherwise] = *values.clone();
                    match before.zip(carried.get(at + 1)) {
                        Some((mark, path)) => {
                            // The rows that close a cycle are not followed further.
                            let predicate = self.compare("<>", mark, is_cycle.clone(), 0)?;
                            input = Rel::Filter {
                                input: Box::new(input),
                                predicate,
                            };
                            let whens = vec![(self.is_in_path(fields(listed), path)?, is_cycle)];
                            Expr::Case {
                                whens,
                                otherwise: Some(Box::new(otherwise)),
                                ty: *ty,
                            }
                        }
                        None => otherwise,
                    }
                }
            };
            let listed = match how {
                Added::Level(listed) | Added::Path(listed) => listed.as_slice(),
                Added::Mark(..) => &[],
            };
            let listed = listed.iter().filter_map(|at| own.get(*at));
            let collation =
                self.derivation_of_fields(listed.map(|field| (field.collation, field.ty.oid)));
            let column = self.collated_column(Arc::clone(name), *ty, collation);
            term.columns.push(column.clone());
            exprs.push((value, column));
        }
        term.rel = Rel::Project {
            input: Box::new(input),
            exprs,
        };
        Ok(())
    }

    /// Binds the recursive term, which carries `count` columns. Returns it without them in its `columns`, and them.
    pub(crate) fn carrying_term(
        &mut self,
        mut term: &SetExpr,
        count: usize,
        parent: Option<&Level<'_>>,
    ) -> Result<(BoundSubquery, Vec<Column>), SqlError> {
        if count == 0 {
            return Ok((self.bind_set_operand(term, parent)?, Vec::new()));
        }
        let whole = term;
        while let SetExpr::Query(inner) = term {
            term = &inner.body;
        }
        let SetExpr::Select(select) = term else {
            let message =
                "with a SEARCH or CYCLE clause, the right side of the UNION must be a SELECT";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        };
        let own = CarriedColumns {
            select: Some(select.id()),
            columns: Vec::new(),
        };
        let outer = std::mem::replace(&mut self.carried, own);
        let bound = self.bind_set_operand(whole, parent);
        let count = std::mem::replace(&mut self.carried, outer).columns.len();
        let mut bound = bound?;
        let carried = bound
            .columns
            .split_off(bound.columns.len().saturating_sub(count));
        Ok((bound, carried))
    }

    /// The value of [`Added::Level`], from that of the row before.
    fn next_level(
        &mut self,
        before: Option<Expr>,
        mut fields: Vec<Expr>,
    ) -> Result<Expr, SqlError> {
        let ty = PgType::new(Oid::INT8);
        let depth = match before.map(Box::new) {
            Some(record) => {
                let depth = Expr::Field {
                    record,
                    index: 0,
                    ty,
                };
                self.compare("+", depth, Expr::Const(Datum::Int8(1), ty), 0)?
            }
            None => Expr::Const(Datum::Int8(0), ty),
        };
        fields.insert(0, depth);
        Ok(Expr::Row(fields, None))
    }

    fn is_in_path(&self, fields: Vec<Expr>, path: &Column) -> Result<Expr, SqlError> {
        for field in &fields {
            if self.equating_locale_of([field])?.is_some() {
                return Err(crate::expressions::equated::not_for_nondeterministic(
                    "CYCLE",
                ));
            }
        }
        Ok(Expr::ArrayCompare {
            left: Box::new(Expr::Row(fields, None)),
            function: self.type_operator("=", Oid::RECORD, 0)?.function,
            comparison: None,
            array: Box::new(reference(path)),
            all: false,
            elements: ElementSetCache::default(),
        })
    }
}
