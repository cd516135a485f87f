//! What the catalog derives from domains: the defaults of columns, and dependencies between types.

use std::collections::BTreeSet;

use pontoon_types::defined::domain::DomainDesc;
use pontoon_types::{FunctionDesc, Oid, PgType, RangeType, TypeDefinition, TypeDesc};

use super::collation::user_defined;
use super::type_scope::types_in;
use crate::desc::{CatalogSnapshot, ColumnDesc, FIRST_USER_OID};

impl ColumnDesc {
    /// Its domain, or else the type of its values.
    pub fn declared_type(&self) -> PgType {
        self.domain.map_or(self.ty, PgType::new)
    }
}

/// The user-defined types and extensions on which a domain or a function depends.
pub trait TypeDependencies {
    /// Those without which it cannot exist: of a domain's base, a function's parameters, and their defaults.
    fn required_types(&self) -> impl Iterator<Item = Oid>;

    /// [`Self::required_types`] and those of a domain's checks.
    fn used_types(&self) -> impl Iterator<Item = Oid>;
}

impl TypeDependencies for FunctionDesc {
    fn required_types(&self) -> impl Iterator<Item = Oid> {
        let texts = self
            .defaults
            .iter()
            .chain(self.bound_body.as_ref().map(|_| &self.body));
        let folds = self
            .as_aggregate()
            .into_iter()
            .flat_map(|own| own.moving.iter().map(|(fold, _)| fold).chain([&own.fold]));
        let components = self.components().into_iter();
        self.types()
            .chain(folds.map(|own| own.state))
            .filter_map(Oid::defining_object)
            .chain(texts.flat_map(|sql| types_in(sql)))
            .chain(
                self.bound_body
                    .iter()
                    .flat_map(|own| own.uses.keys().copied()),
            )
            .chain(
                components
                    .filter_map(|oid| oid.extension().or((oid.0 >= FIRST_USER_OID).then_some(oid))),
            )
    }

    fn used_types(&self) -> impl Iterator<Item = Oid> {
        self.required_types()
    }
}

impl TypeDependencies for DomainDesc {
    fn required_types(&self) -> impl Iterator<Item = Oid> {
        let of_default = self.default.iter().flat_map(|sql| types_in(sql));
        of_default
            .chain(self.declared_base().oid.defining_object())
            .chain(user_defined(self.collation))
    }

    fn used_types(&self) -> impl Iterator<Item = Oid> {
        self.required_types()
            .chain(self.checks.iter().flat_map(|check| types_in(&check.expr)))
    }
}

impl CatalogSnapshot {
    pub fn domain(&self, oid: Oid) -> Option<&DomainDesc> {
        self.type_desc(oid)?.as_domain()
    }

    pub fn domains(&self) -> impl Iterator<Item = (&TypeDesc, &DomainDesc)> {
        self.types
            .values()
            .filter_map(|ty| Some((&**ty, ty.as_domain()?)))
    }

    /// The type with which a multirange type or a constructor exists.
    pub fn range_requiring(&self, oid: Oid) -> Option<Oid> {
        match self.functions.get(&oid) {
            Some(function) => function.is_constructor.then_some(function.result),
            None => Some(
                RangeType::of(oid)
                    .filter(|own| own.multirange == oid && !oid.is_stable())?
                    .range,
            ),
        }
    }

    /// Pairs of a range type and its user-defined function, and of a multirange type and its range type.
    pub fn types_required_by_ranges(&self) -> impl Iterator<Item = (Oid, Oid)> {
        self.types.values().filter_map(|ty| match &ty.definition {
            TypeDefinition::Range(own) => {
                Some((ty.oid, own.difference.filter(|own| !own.is_stable())?))
            }
            _ => Some((ty.oid, self.range_requiring(ty.oid)?)),
        })
    }

    /// The column's own default, or else that of its domain.
    pub fn default_of<'a>(&'a self, column: &'a ColumnDesc) -> Option<&'a String> {
        let of_domain = || {
            self.domain(column.domain.filter(|_| column.generated.is_none())?)?
                .default
                .as_ref()
        };
        column.default.as_ref().or_else(of_domain)
    }

    /// Adds the types and extensions that the domains, composite types and functions among `types` use, directly
    /// or not.
    pub fn with_used_types(&self, mut types: BTreeSet<Oid>) -> BTreeSet<Oid> {
        let mut pending: Vec<Oid> = types.iter().copied().collect();
        while let Some(oid) = pending.pop() {
            let used = self
                .domain(oid)
                .into_iter()
                .flat_map(DomainDesc::used_types);
            let relation = oid
                .relation_of_row_type()
                .and_then(|oid| self.tables.get(&oid));
            let used = used.chain(relation.into_iter().flat_map(|table| table.column_types()));
            let used = used.chain(
                self.functions
                    .get(&oid)
                    .into_iter()
                    .flat_map(|function| function.required_types()),
            );
            let used = used.chain(
                RangeType::of(oid)
                    .map(|own| own.range)
                    .filter(|own| !own.is_stable()),
            );
            pending.extend(used.filter(|used| types.insert(*used)));
        }
        types
    }

    /// Adds the domains and functions that cannot exist without one of `types`.
    pub fn with_dependents(&self, mut types: BTreeSet<Oid>) -> BTreeSet<Oid> {
        loop {
            let before = types.len();
            for (ty, domain) in self.domains() {
                if domain
                    .required_types()
                    .any(|required| types.contains(&required))
                {
                    types.insert(ty.oid);
                }
            }
            for function in self.functions.values() {
                if function
                    .required_types()
                    .any(|required| types.contains(&required))
                {
                    types.insert(function.oid);
                }
            }
            let requiring = self
                .dependent_extensions()
                .filter(|(_, required)| types.contains(required));
            let ranges = self
                .types_required_by_ranges()
                .filter(|(_, own)| types.contains(own));
            types.extend(Vec::from_iter(requiring.chain(ranges).map(|(own, _)| own)));
            if types.len() == before {
                return types;
            }
        }
    }
}
