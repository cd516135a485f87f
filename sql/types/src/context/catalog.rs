//! [`CatalogLookup`]: how functions read the catalog, which a higher crate owns.

use pontoon_base::error::SqlError;

use crate::datum::Datum;
use crate::oid::Oid;

/// Catalog lookups for functions. Implemented by the session over its catalog snapshot.
pub trait CatalogLookup: Send + Sync {
    /// OID of the relation of that (possibly qualified, already folded) name.
    fn relation_oid(&self, schema: Option<&str>, name: &str) -> Option<Oid>;
    /// Schema and name of a relation, and whether the search path makes it visible unqualified.
    fn relation_name(&self, oid: Oid) -> Option<(String, String, bool)>;
    /// OID of a schema.
    fn schema_oid(&self, name: &str) -> Option<Oid>;
    /// Name of a schema.
    fn schema_name(&self, oid: Oid) -> Option<String>;
    /// The existing schemas of the search path, in order (`current_schemas`). `implicit` includes those that
    /// are searched without being listed, such as pg_catalog.
    fn search_path(&self, implicit: bool) -> Vec<String>;
    /// Name of a role.
    fn role_name(&self, oid: Oid) -> Option<String>;
    /// Evaluates a catalog information function on its SQL arguments.
    fn describe(&self, function: CatalogFunction, args: &[Datum]) -> Result<Datum, SqlError>;
}

/// A function that the catalog evaluates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CatalogFunction {
    /// `pg_get_userbyid`.
    RoleName,
    /// `to_regrole`.
    RoleOid,
    /// `to_regcollation`.
    CollationOid,
    /// `pg_has_role`.
    HasRole,
    /// `row_security_active`.
    RowSecurityActive,
    /// `pg_get_expr`.
    Expression,
    /// `pg_get_indexdef`.
    IndexDefinition,
    /// `pg_get_constraintdef`.
    ConstraintDefinition,
    /// `pg_get_viewdef`.
    ViewDefinition,
    /// `pg_get_ruledef`.
    RuleDefinition,
    /// `pg_get_triggerdef`.
    TriggerDefinition,
    /// `pg_get_statisticsobjdef`.
    StatisticsDefinition,
    /// `pg_get_statisticsobjdef_columns`.
    StatisticsColumns,
    /// `pg_get_statisticsobjdef_expressions`.
    StatisticsExpressions,
    /// `pg_get_serial_sequence`.
    SerialSequence,
    /// `obj_description`.
    ObjectComment,
    /// `col_description`.
    ColumnComment,
    /// `shobj_description`.
    SharedObjectComment,
    /// `pg_get_function_arg_default`.
    ArgumentDefault,
    /// `pg_describe_object`.
    DescribeObject,
    /// `pg_identify_object`.
    IdentifyObject,
    /// `pg_sequence_parameters`.
    SequenceParameters,
    /// `pg_tablespace_location`.
    TablespaceLocation,
    /// `pg_database_size`.
    DatabaseSize,
    /// `pg_tablespace_size`.
    TablespaceSize,
    /// The kind of object whose privileges are tested.
    HasPrivilege(PrivilegeObject),
    /// A property of a partition or a partitioned table.
    Partition(PartitionProperty),
    /// A part of a function's definition.
    Function(FunctionPart),
    /// A property of a column's type, for `information_schema`.
    Type(TypeProperty),
    /// A property of a relation or an access method.
    Relation(RelationProperty),
}

/// The kind of object whose privileges are tested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PrivilegeObject {
    /// `has_any_column_privilege`.
    AnyColumn,
    /// `has_column_privilege`.
    Column,
    /// `has_database_privilege`.
    Database,
    /// `has_foreign_data_wrapper_privilege`.
    ForeignDataWrapper,
    /// `has_function_privilege`.
    Function,
    /// `has_language_privilege`.
    Language,
    /// `has_parameter_privilege`.
    Parameter,
    /// `has_schema_privilege`.
    Schema,
    /// `has_sequence_privilege`.
    Sequence,
    /// `has_server_privilege`.
    Server,
    /// `has_table_privilege`.
    Table,
    /// `has_tablespace_privilege`.
    Tablespace,
    /// `has_type_privilege`.
    Type,
}

/// A property of a partition or a partitioned table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionProperty {
    /// `pg_get_partkeydef`.
    Key,
    /// `pg_get_partition_constraintdef`.
    Constraint,
    /// `pg_partition_root`.
    Root,
    /// `pg_partition_ancestors`.
    Ancestors,
    /// `pg_partition_tree`.
    Tree,
}

/// A part of a function's definition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FunctionPart {
    /// `pg_get_functiondef`.
    Whole,
    /// `pg_get_function_arguments`.
    Arguments,
    /// `pg_get_function_identity_arguments`.
    IdentityArguments,
    /// `pg_get_function_result`.
    Result,
    /// `pg_get_function_sqlbody`.
    SqlBody,
}

/// A property of a column's type, for `information_schema`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TypeProperty {
    /// `_pg_char_max_length`.
    CharMaxLength,
    /// `_pg_char_octet_length`.
    CharOctetLength,
    /// `_pg_datetime_precision`.
    DatetimePrecision,
    /// `_pg_interval_type`.
    IntervalType,
    /// `_pg_numeric_precision_radix`.
    NumericPrecisionRadix,
    /// `_pg_numeric_precision`.
    NumericPrecision,
    /// `_pg_numeric_scale`.
    NumericScale,
    /// `_pg_truetypid`.
    BaseType,
    /// `_pg_truetypmod`.
    BaseTypmod,
}

/// A property of a relation or an access method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RelationProperty {
    /// `pg_relation_is_publishable`.
    IsPublishable,
    /// `pg_relation_is_updatable`.
    IsUpdatable,
    /// `pg_column_is_updatable`.
    IsColumnUpdatable,
    /// `pg_relation_size`.
    Size,
    /// `pg_table_size`.
    TableSize,
    /// `pg_indexes_size`.
    IndexesSize,
    /// `pg_total_relation_size`.
    TotalSize,
    /// `pg_relation_filepath`.
    FilePath,
    /// `pg_relation_filenode`.
    FileNode,
    /// `pg_get_replica_identity_index`.
    ReplicaIdentityIndex,
    /// `pg_indexam_has_property`.
    OfMethod,
    /// `pg_index_has_property`.
    OfIndex,
    /// `pg_index_column_has_property`.
    OfIndexColumn,
    /// `_pg_index_position`.
    IndexPosition,
}
