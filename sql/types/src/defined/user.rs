//! User-defined types: their descriptors, and OIDs whose bits show that a type is one of them or an array of
//! one. A value of a user-defined type is of an enum, a range or a [composite type](super::composite), since a value of a
//! [domain](super::domain) has the domain's base type.
//!
//! ```text
//! enum or domain = 0x40 (8 bits) ‖ number (23 bits) ‖ is an array (1 bit)
//! range type     = 0x5 (4 bits) ‖ OID of its subtype (13 bits) ‖ number (13 bits) ‖ is a multirange ‖ is an array
//! composite type = 0b011 ‖ OID of its relation (28 bits) ‖ is an array (1 bit)
//! ```
//!
//! The row types of seven catalogs have PostgreSQL's fixed OIDs instead.
//!
//! The OID thus determines how values are represented, so storage, comparison and plan fragments on other
//! nodes need no catalog. Only type names, input and output do, through [`UserTypes`].

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use serde::{Deserialize, Serialize};

use super::composite::Attribute;
use super::domain::DomainDesc;
use super::enumeration::EnumValues;
use super::user_function::FunctionDesc;
use crate::oid::Oid;
use crate::registry::TypeInfo;

/// The high byte of the OID of a user-defined type and of its array type.
const USER_TAG: u8 = 0x40;

/// The high four bits of the OID of a range type, of its multirange type and of their array types.
pub(crate) const RANGE_TAG: u32 = 0x5;

/// The high three bits of the OID of a composite type and of its array type.
const COMPOSITE_TAG: u32 = 0b011;

/// The catalogs whose row types have a fixed OID in PostgreSQL, and those OIDs. Their array types follow the rule.
const FIXED_ROW_TYPES: [(u32, u32); 7] = [
    (1_247, 71),
    (1_249, 75),
    (1_255, 81),
    (1_259, 83),
    (1_260, 2_842),
    (1_261, 2_843),
    (1_262, 1_248),
];

/// An enum, a domain, a range, or the row type of a relation. Its array type has no descriptor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TypeDesc {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub comment: Option<String>,
    pub definition: TypeDefinition,
    #[serde(default)]
    pub grants: crate::acl::Grants,
}

/// What a type's values are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TypeDefinition {
    Enum(EnumValues),
    Domain(DomainDesc),
    Range(RangeDesc),
    /// That of the range type whose OID its own has.
    Multirange,
    /// Derived from the columns of a relation, and never stored.
    #[serde(skip)]
    Composite(Vec<Attribute>),
}

/// What the catalogs show of a range type. Its OID has its subtype, which alone decides about its values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RangeDesc {
    /// COLLATION, which is one of byte order.
    pub collation: Option<Oid>,
    /// SUBTYPE_DIFF, by which only PostgreSQL's indexes divide their pages.
    pub difference: Option<Oid>,
}

/// The user-defined types, collations and functions, and the extensions, that a statement sees.
pub trait UserTypes {
    /// The descriptor of a type.
    fn user_type(&self, oid: Oid) -> Option<&TypeDesc>;
    /// The type or array type of that name, in `schema` or else in the search path.
    fn user_type_named(&self, schema: Option<&str>, name: &str) -> Option<Oid>;
    /// Whether a schema of that name exists.
    fn has_schema(&self, name: &str) -> bool;
    /// The schema by which a type must be qualified; `None` if its name alone finds it.
    fn qualifier(&self, ty: &TypeDesc) -> Option<&str>;
    /// Whether an object of pg_catalog or of an extension is in `schema`, or else in the search path.
    fn finds_built_in(&self, oid: Oid, schema: Option<&str>) -> bool;
    /// The schema by which a member of an extension, such as a type or function, must be qualified; `None` if
    /// the search path has it.
    fn member_qualifier(&self, member: Oid) -> Option<&str>;
    /// The name of a collation, after its schema unless the name alone finds it.
    fn collation_qualifier_and_name(&self, oid: Oid) -> Option<(Option<&str>, &str)>;

    /// The name of the column or attribute of a relation that has an attnum.
    fn attribute_name(&self, _: (Oid, i16)) -> Option<&str> {
        None
    }

    /// Fails unless the current role has USAGE on the schema that qualifies a name, if that exists.
    fn check_qualifier(&self, _schema: &str) -> Result<(), SqlError> {
        Ok(())
    }

    /// The descriptor of a function.
    fn user_function(&self, _: Oid) -> Option<&FunctionDesc> {
        None
    }

    /// The functions of that name, in `schema` or else in the search path.
    fn user_functions_named(&self, _schema: Option<&str>, _name: &str) -> Vec<&FunctionDesc> {
        Vec::new()
    }

    /// The schema by which a function must be qualified; `None` if its name and parameter types find it.
    fn function_qualifier(&self, _: &FunctionDesc) -> Option<&str> {
        None
    }

    /// The name of a collation as SQL.
    fn collation_name(&self, oid: Oid) -> Option<String> {
        let (qualifier, name) = self.collation_qualifier_and_name(oid)?;
        let parts = qualifier.into_iter().chain([name]).map(quoted);
        Some(Vec::from_iter(parts).join("."))
    }
}

/// For code that handles only built-in types.
pub struct NoUserTypes;

impl UserTypes for NoUserTypes {
    fn collation_qualifier_and_name(&self, _: Oid) -> Option<(Option<&str>, &str)> {
        None
    }

    fn finds_built_in(&self, oid: Oid, _: Option<&str>) -> bool {
        oid.extension().is_none()
    }

    fn member_qualifier(&self, _: Oid) -> Option<&str> {
        None
    }

    fn has_schema(&self, _: &str) -> bool {
        true
    }

    fn user_type(&self, _: Oid) -> Option<&TypeDesc> {
        None
    }

    fn user_type_named(&self, _: Option<&str>, _: &str) -> Option<Oid> {
        None
    }

    fn qualifier(&self, _: &TypeDesc) -> Option<&str> {
        None
    }
}

impl Oid {
    /// The OID of a user-defined type, from the low bits of a newly allocated one.
    pub fn to_user_type(self) -> Self {
        Self(u32::from(USER_TAG) << 24 | (self.0 << 1) & 0x00ff_ffff)
    }

    /// Whether this type has the same OID on every server.
    pub fn is_stable(self) -> bool {
        self.0 < 10_000
    }

    /// Whether a binary value that names this type cannot be of the `expected` one. It may come from another server.
    pub(crate) fn contradicts(self, expected: Self) -> bool {
        self != expected && self.is_stable() && expected.is_stable()
    }

    /// The user-defined type that this type is, or is an array of.
    pub fn underlying_user_type(self) -> Option<Self> {
        match self.0 >> 29 {
            COMPOSITE_TAG => Self((self.0 << 3) >> 4).row_type(),
            _ if self.0 >> 24 == u32::from(USER_TAG) || self.0 >> 28 == RANGE_TAG => {
                Some(Self(self.0 & !1))
            }
            _ => self.catalog_of_fixed_row_type().map(|_| self),
        }
    }

    fn catalog_of_fixed_row_type(self) -> Option<Self> {
        let found = FIXED_ROW_TYPES.iter().find(|(_, ty)| *ty == self.0);
        found.map(|(catalog, _)| Self(*catalog))
    }

    fn tagged_as_composite(self) -> Self {
        Self(COMPOSITE_TAG << 29 | self.0 << 1)
    }

    /// The row type of the relation with this OID; `None` if the OID is too high to have one.
    pub fn row_type(self) -> Option<Self> {
        match FIXED_ROW_TYPES.iter().find(|(own, _)| *own == self.0) {
            Some((_, fixed)) => Some(Self(*fixed)),
            None => (self.0 >> 28 == 0).then(|| self.tagged_as_composite()),
        }
    }

    /// The relation whose row type this is.
    pub fn relation_of_row_type(self) -> Option<Self> {
        match self.0 >> 29 {
            COMPOSITE_TAG => (self.0 & 1 == 0).then_some(Self((self.0 << 3) >> 4)),
            _ => self.catalog_of_fixed_row_type(),
        }
    }

    /// Whether it is the row type of a relation.
    pub fn is_composite(self) -> bool {
        self.relation_of_row_type().is_some()
    }

    /// Whether its values are records: it is `record` or a composite type.
    pub fn is_record(self) -> bool {
        self == Self::RECORD || self.is_composite()
    }

    /// The user-defined type or the extension without which this type or operator class does not exist.
    pub fn defining_object(self) -> Option<Self> {
        self.underlying_user_type().or(self.extension())
    }

    /// The array type of a user-defined type.
    pub fn user_array(self) -> Self {
        let catalog = self.catalog_of_fixed_row_type();
        Self(catalog.map_or(self, Self::tagged_as_composite).0 | 1)
    }

    /// Whether the type of a value is an enum. The OID of a domain passes this test too, but no value has it.
    pub fn is_enum(self) -> bool {
        self.underlying_user_type() == Some(self) && self.0 >> 24 == u32::from(USER_TAG)
    }
}

/// The `pg_type` properties of a user-defined type or its array type, without names.
pub(crate) fn type_info(oid: Oid) -> Option<TypeInfo> {
    let element = oid.underlying_user_type()?;
    let scalar = TypeInfo {
        oid,
        name: "",
        sql_name: "",
        category: 'E',
        preferred: false,
        len: 4,
        by_value: true,
        kind: 'e',
        element: Oid::INVALID,
        array: oid.user_array(),
        delimiter: ',',
        align: 'i',
    };
    let scalar = match element.is_composite() {
        true => TypeInfo {
            category: 'C',
            len: -1,
            by_value: false,
            kind: 'c',
            align: 'd',
            ..scalar
        },
        false if let Some(types) = crate::RangeType::of(element) => TypeInfo {
            category: 'R',
            len: -1,
            by_value: false,
            kind: if element == types.range { 'r' } else { 'm' },
            align: match crate::registry::registry().type_info(types.subtype)?.align {
                'd' => 'd',
                _ => 'i',
            },
            ..scalar
        },
        false => scalar,
    };
    Some(match oid == element {
        true => scalar,
        false => TypeInfo {
            category: 'A',
            len: -1,
            by_value: false,
            kind: 'b',
            element,
            array: Oid::INVALID,
            ..scalar
        },
    })
}
