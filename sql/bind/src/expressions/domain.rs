//! Binds the constraints of a domain, and builds the cast that tests them. Writes apply that cast to their columns.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::stack::with_stack;
use pontoon_types::Oid;
use pontoon_types::defined::composite::has_domain;

use crate::context::Binder;
use crate::tree::{CastKind, Derivation, Expr};

/// The name of the tested value in a domain's checks.
pub const VALUE: &str = "value";

/// The constraints of a domain, or of an array or a composite type that holds one.
#[derive(Debug, Default)]
pub struct BoundDomain {
    pub oid: Oid,
    pub not_null: bool,
    pub collation: Derivation,
    /// Names and conditions. The only column in a condition is the value.
    pub checks: Vec<(String, Expr)>,
    /// The domain that this one is declared over.
    pub parent: Option<Arc<BoundDomain>>,
    /// For an array, the domain of its elements.
    pub element: Option<Arc<BoundDomain>>,
    /// For a composite type, the position and domain of each attribute that has one.
    pub attributes: Vec<(usize, Arc<BoundDomain>)>,
}

impl Binder<'_> {
    /// Casts a value of a domain's base type to the domain.
    pub fn cast_to_domain(&mut self, value: Expr, domain: Oid) -> Result<Expr, SqlError> {
        // The checks are not part of a view's text.
        let bound = self.unrecorded(|binder| binder.in_stored_sql(|binder| binder.domain(domain)));
        Ok(Expr::Cast {
            ty: value.ty(),
            arg: Box::new(value),
            kind: CastKind::Domain(bound?),
            explicit: true,
        })
    }

    fn domain(&mut self, oid: Oid) -> Result<Arc<BoundDomain>, SqlError> {
        if let Some(bound) = self.domains.get(&oid) {
            return Ok(Arc::clone(bound));
        }
        let mut bound = BoundDomain {
            oid,
            ..BoundDomain::default()
        };
        if let Some(domain) = self.cx.catalog.domain(oid) {
            bound.not_null = domain.not_null;
            bound.collation = Derivation::declared(domain.collation);
            bound.parent = domain
                .parent
                .map(|parent| with_stack(|| self.domain(parent)))
                .transpose()?;
            // As in PostgreSQL, the domain's own COLLATE does not apply to its checks.
            let of_base = bound.parent.as_ref().map(|parent| parent.collation);
            let value = [self.collated_column(VALUE, domain.base, of_base.unwrap_or_default())];
            for check in &domain.checks {
                let condition = pontoon_parse::expression(&check.expr)?;
                bound.checks.push((
                    check.name.clone(),
                    self.over_columns(&condition, "", &value, "check constraints")?,
                ));
            }
        } else if let Some(element) = oid.underlying_user_type().filter(|element| *element != oid) {
            bound.collation = bound.element.insert(self.domain(element)?).collation;
        }
        for (at, attribute) in self.attributes_of(oid).into_iter().flatten().enumerate() {
            if has_domain(attribute.declared, self) {
                bound
                    .attributes
                    .push((at, self.domain(attribute.declared)?));
            }
        }
        Ok(Arc::clone(
            self.domains.entry(oid).or_insert(Arc::new(bound)),
        ))
    }
}
