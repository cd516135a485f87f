//! Catalog information functions, most of which delegate to the session's catalog, and
//! the functions that signal sessions, list blocking sessions and reset statement statistics.

use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::context::backend::Signal;
use pontoon_types::context::catalog::{
    CatalogFunction, FunctionPart, PartitionProperty, PrivilegeObject, RelationProperty,
    TypeProperty,
};
use pontoon_types::context::statistics::StatementFilter;
use pontoon_types::datum::Datum;
use pontoon_types::load::cataloged_function;
use pontoon_types::oid::Oid;
use pontoon_types::record::record_columns;
use pontoon_types::registry::{EvalContext, Function, ScalarFn, registry};
use pontoon_types::{ArrayValue, RecordValue, regclass};

macro_rules! delegate_to_catalog {
    ($($body:ident $function:expr;)*) => {$(
        fn $body(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
            cx.catalog().describe($function, a)
        }
    )*};
}

delegate_to_catalog! {
    constraintdef CatalogFunction::ConstraintDefinition;
    expr CatalogFunction::Expression;
    viewdef CatalogFunction::ViewDefinition;
    ruledef CatalogFunction::RuleDefinition;
    triggerdef CatalogFunction::TriggerDefinition;
    userbyid CatalogFunction::RoleName;
    functiondef CatalogFunction::Function(FunctionPart::Whole);
    function_arguments CatalogFunction::Function(FunctionPart::Arguments);
    function_identity CatalogFunction::Function(FunctionPart::IdentityArguments);
    function_result CatalogFunction::Function(FunctionPart::Result);
    function_default CatalogFunction::ArgumentDefault;
    function_sqlbody CatalogFunction::Function(FunctionPart::SqlBody);
    serial_sequence CatalogFunction::SerialSequence;
    partkeydef CatalogFunction::Partition(PartitionProperty::Key);
    partition_constraint CatalogFunction::Partition(PartitionProperty::Constraint);
    statistics CatalogFunction::StatisticsDefinition;
    statistics_columns CatalogFunction::StatisticsColumns;
    replica_index CatalogFunction::Relation(RelationProperty::ReplicaIdentityIndex);
    obj_description CatalogFunction::ObjectComment;
    col_description CatalogFunction::ColumnComment;
    shobj_description CatalogFunction::SharedObjectComment;
    relation_size CatalogFunction::Relation(RelationProperty::Size);
    total_size CatalogFunction::Relation(RelationProperty::TotalSize);
    table_size CatalogFunction::Relation(RelationProperty::TableSize);
    indexes_size CatalogFunction::Relation(RelationProperty::IndexesSize);
    database_size CatalogFunction::DatabaseSize;
    tablespace_size CatalogFunction::TablespaceSize;
    tablespace_location CatalogFunction::TablespaceLocation;
    describe_object CatalogFunction::DescribeObject;
    filenode CatalogFunction::Relation(RelationProperty::FileNode);
    filepath CatalogFunction::Relation(RelationProperty::FilePath);
    relation_updatable CatalogFunction::Relation(RelationProperty::IsUpdatable);
    column_updatable CatalogFunction::Relation(RelationProperty::IsColumnUpdatable);
    publishable CatalogFunction::Relation(RelationProperty::IsPublishable);
    index_property CatalogFunction::Relation(RelationProperty::OfIndex);
    index_column_property CatalogFunction::Relation(RelationProperty::OfIndexColumn);
    indexam_property CatalogFunction::Relation(RelationProperty::OfMethod);
    partition_root CatalogFunction::Partition(PartitionProperty::Root);
}

/// Calls a function with [`record_columns`], whose values the catalog returns as an array.
fn record(name: &str, function: CatalogFunction, cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (columns, values) = (record_columns(name), [cx.catalog().describe(function, a)?]);
    let types = columns.iter().map(|(_, ty)| *ty);
    let fields = types.zip(values.array(0)?.items.iter().cloned()).collect();
    let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
    Ok(Datum::Record(Arc::new(RecordValue::named(fields, names))))
}

fn refused(name: &str) -> DatumResult {
    Err(SqlError::unsupported(format!("function {name}")))
}

fn indexdef(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    cx.catalog().describe(CatalogFunction::IndexDefinition, a)
}

fn blocking_pids(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let pids = cx.cluster()?.blocking_pids(a.int4(0)?)?;
    let pids = pids.into_iter().map(Datum::Int4).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::vector(Oid::INT4, pids))))
}

/// Whether a session waits for one of some others.
fn is_blocked_by(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (blockers, others) = (cx.cluster()?.blocking_pids(a.int4(0)?)?, a.datum(1));
    let mut others = others.elements().iter();
    let blocks = |pid: &Datum| matches!(pid, Datum::Int4(pid) if blockers.contains(pid));
    Ok(Datum::Bool(others.any(blocks)))
}

fn cancel(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    cx.cluster()?
        .signal(a.int4(0)?, Signal::Cancel, Duration::ZERO)
        .map(Datum::Bool)
}

fn terminate(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let timeout_ms = u64::try_from(a.datum(1).as_i64().unwrap_or(0)).map_err(|_| {
        SqlError::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "\"timeout\" must not be negative",
        )
    })?;
    cx.cluster()?
        .signal(
            a.int4(0)?,
            Signal::Terminate,
            Duration::from_millis(timeout_ms),
        )
        .map(Datum::Bool)
}

/// The arguments are a role, a database and a query id; 0 or a missing one matches any.
fn reset_statistics(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let oid = |i: usize| a.oid(i).ok().filter(|oid| *oid != Oid::INVALID);
    let (role, database, id) = (oid(0), oid(1), a.datum(2).as_i64().filter(|id| *id != 0));
    cx.cluster()?
        .reset_statistics(StatementFilter { role, database, id })?;
    Ok(Datum::void())
}

fn type_is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Some(oid) = a.oid(0)?.underlying_user_type() else {
        return registry()
            .type_info(a.oid(0)?)
            .map_or(Ok(Datum::Null), |_| is_visible(cx, a));
    };
    let ty = cx.types().user_type(oid);
    Ok(ty.map_or(Datum::Null, |ty| {
        Datum::Bool(cx.types().qualifier(ty).is_none())
    }))
}

fn table_is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(match cx.catalog().relation_name(a.oid(0)?) {
        Some((_, _, visible)) => Datum::Bool(visible),
        None => Datum::Null,
    })
}

/// Whether the search path finds an object of pg_catalog, which it always does, or a member of an extension.
fn is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(cx.types().finds_built_in(a.oid(0)?, None)))
}

/// [`is_visible`] for an object of the catalog with the OID `CLASS`; NULL if that does not list it.
fn is_visible_in<const CLASS: u32>(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let address = [Datum::Oid(Oid(CLASS)), a.datum(0).clone()];
    match cx
        .catalog()
        .describe(CatalogFunction::DescribeObject, &address)?
    {
        Datum::Null => Ok(Datum::Null),
        _ if cx.types().user_function(a.oid(0)?).is_some() => function_is_visible(cx, a),
        _ => is_visible(cx, a),
    }
}

fn function_is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let oid = a.oid(0)?;
    if let Some(function) = cx.types().user_function(oid) {
        return Ok(Datum::Bool(
            cx.types().function_qualifier(function).is_none(),
        ));
    }
    match cataloged_function(oid).map(Function::qualified) {
        // These are found only by their qualified names.
        Some((Some(_), _)) => Ok(Datum::Bool(false)),
        Some(_) => is_visible(cx, a),
        None => Ok(Datum::Null),
    }
}

fn operator_is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match (
        registry().operator(a.oid(0)?),
        cx.types().user_function(a.oid(0)?),
    ) {
        (Some(_), _) => is_visible(cx, a),
        (_, Some(_)) => function_is_visible(cx, a),
        _ => Ok(Datum::Null),
    }
}

fn collation_is_visible(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let name = cx.types().collation_qualifier_and_name(a.oid(0)?);
    Ok(name.map_or(Datum::Null, |(qualifier, _)| {
        Datum::Bool(qualifier.is_none())
    }))
}

macro_rules! lookup_by_name {
    ($($body:ident $ty:ident;)*) => {$(
        fn $body(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
            regclass::check_schemas(a.text(0)?, cx)?;
            Ok(regclass::lookup(a.text(0)?, Oid::$ty, cx)?.map_or(Datum::Null, Datum::Oid))
        }
    )*};
}

lookup_by_name! {
    to_regclass REGCLASS;
    to_regtype REGTYPE;
    to_regnamespace REGNAMESPACE;
    to_regrole REGROLE;
    to_regcollation REGCOLLATION;
    to_regproc REGPROC;
    to_regprocedure REGPROCEDURE;
    to_regoper REGOPER;
    to_regoperator REGOPERATOR;
}

/// The argument types of an oidvector, separated by commas.
fn oidvectortypes(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let names: Vec<String> = a
        .array(0)?
        .items
        .iter()
        .filter_map(|v| match v {
            Datum::Oid(oid) => Some(pontoon_types::format_type::without_typmod(*oid, cx.types())),
            _ => None,
        })
        .collect();
    Ok(Datum::text(names.join(", ")))
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pg_get_indexdef", indexdef),
    ("pg_get_indexdef_ext", indexdef),
    ("pg_get_constraintdef", constraintdef),
    ("pg_get_constraintdef_ext", constraintdef),
    ("pg_get_expr", expr),
    ("pg_get_expr_ext", expr),
    ("pg_get_viewdef", viewdef),
    ("pg_get_viewdef_ext", viewdef),
    ("pg_get_viewdef_wrap", viewdef),
    ("pg_get_viewdef_name", viewdef),
    ("pg_get_viewdef_name_ext", viewdef),
    ("pg_get_ruledef", ruledef),
    ("pg_get_ruledef_ext", ruledef),
    ("pg_get_triggerdef", triggerdef),
    ("pg_get_triggerdef_ext", triggerdef),
    ("pg_get_userbyid", userbyid),
    ("pg_get_functiondef", functiondef),
    ("pg_get_function_arguments", function_arguments),
    ("pg_get_function_identity_arguments", function_identity),
    ("pg_get_function_result", function_result),
    ("pg_get_function_arg_default", function_default),
    ("pg_get_function_sqlbody", function_sqlbody),
    ("pg_get_serial_sequence", serial_sequence),
    ("pg_get_partkeydef", partkeydef),
    ("pg_get_partition_constraintdef", partition_constraint),
    ("pg_get_statisticsobjdef", statistics),
    ("pg_get_statisticsobjdef_columns", statistics_columns),
    ("pg_get_replica_identity_index", replica_index),
    ("sql_1215", obj_description),
    ("sql_1348", obj_description),
    ("sql_1216", col_description),
    ("sql_1993", shobj_description),
    ("pg_relation_size", relation_size),
    ("sql_2325", relation_size),
    ("pg_total_relation_size", total_size),
    ("pg_table_size", table_size),
    ("pg_indexes_size", indexes_size),
    ("pg_database_size_oid", database_size),
    ("pg_database_size_name", database_size),
    ("pg_tablespace_size_oid", tablespace_size),
    ("pg_tablespace_size_name", tablespace_size),
    ("pg_tablespace_location", tablespace_location),
    ("pg_describe_object", describe_object),
    ("pg_relation_filenode", filenode),
    ("pg_relation_filepath", filepath),
    ("pg_relation_is_updatable", relation_updatable),
    ("pg_column_is_updatable", column_updatable),
    ("pg_relation_is_publishable", publishable),
    ("pg_index_has_property", index_property),
    ("pg_index_column_has_property", index_column_property),
    ("pg_indexam_has_property", indexam_property),
    ("pg_identify_object", |cx, a| {
        record("pg_identify_object", CatalogFunction::IdentifyObject, cx, a)
    }),
    ("pg_sequence_parameters", |cx, a| {
        record(
            "pg_sequence_parameters",
            CatalogFunction::SequenceParameters,
            cx,
            a,
        )
    }),
    ("pg_current_xact_id", |cx, _| {
        cx.transaction()?.transaction_id().map(Datum::Int8)
    }),
    ("pg_current_xact_id_if_assigned", |_, _| {
        refused("pg_current_xact_id_if_assigned")
    }),
    ("pg_cancel_backend", cancel),
    ("pg_terminate_backend", terminate),
    ("pg_stat_statements_reset", reset_statistics),
    ("pg_blocking_pids", blocking_pids),
    ("pg_isolation_test_session_is_blocked", is_blocked_by),
    ("current_query", |cx, _| {
        Ok(Datum::Text(cx.session()?.current_query()))
    }),
    // Statistics are read anew by each statement.
    ("pg_stat_clear_snapshot", |_, _| Ok(Datum::void())),
    // The binder replaces each call by its result.
    ("pg_collation_for", |_, _| refused("pg_collation_for")),
    ("pg_partition_root", partition_root),
    ("pg_table_is_visible", table_is_visible),
    ("pg_type_is_visible", type_is_visible),
    ("pg_function_is_visible", function_is_visible),
    ("pg_operator_is_visible", operator_is_visible),
    ("pg_opclass_is_visible", is_visible_in::<2616>),
    ("pg_opfamily_is_visible", is_visible_in::<2753>),
    ("pg_conversion_is_visible", is_visible_in::<2607>),
    ("pg_collation_is_visible", collation_is_visible),
    ("pg_ts_config_is_visible", is_visible_in::<3602>),
    ("pg_ts_dict_is_visible", is_visible_in::<3600>),
    ("pg_ts_parser_is_visible", is_visible_in::<3601>),
    ("pg_ts_template_is_visible", is_visible_in::<3764>),
    ("pg_statistics_obj_is_visible", is_visible_in::<3381>),
    ("to_regclass", to_regclass),
    ("to_regtype", to_regtype),
    ("to_regnamespace", to_regnamespace),
    ("to_regrole", to_regrole),
    ("to_regcollation", to_regcollation),
    ("to_regproc", to_regproc),
    ("to_regprocedure", to_regprocedure),
    ("to_regoper", to_regoper),
    ("to_regoperator", to_regoperator),
    ("oidvectortypes", oidvectortypes),
];

macro_rules! delegate_by_prefix {
    ($($name:literal $function:expr;)*) => {
        /// The body of a function of the catalog whose `prosrc`, in each variant, begins with its name.
        pub(crate) fn by_prefix(prosrc: &str) -> Option<ScalarFn> {
            $(if prosrc.starts_with($name) {
                return Some(|cx, a| cx.catalog().describe($function, a));
            })*
            None
        }
    };
}

delegate_by_prefix! {
    "has_any_column_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::AnyColumn);
    "has_column_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Column);
    "has_database_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Database);
    "has_foreign_data_wrapper_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::ForeignDataWrapper);
    "has_function_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Function);
    "has_language_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Language);
    "has_parameter_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Parameter);
    "has_schema_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Schema);
    "has_sequence_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Sequence);
    "has_server_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Server);
    "has_table_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Table);
    "has_tablespace_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Tablespace);
    "has_type_privilege" CatalogFunction::HasPrivilege(PrivilegeObject::Type);
    "pg_has_role" CatalogFunction::HasRole;
    "row_security_active" CatalogFunction::RowSecurityActive;
    "pg_get_statisticsobjdef_expressions" CatalogFunction::StatisticsExpressions;
    "_pg_char_max_length" CatalogFunction::Type(TypeProperty::CharMaxLength);
    "_pg_char_octet_length" CatalogFunction::Type(TypeProperty::CharOctetLength);
    "_pg_datetime_precision" CatalogFunction::Type(TypeProperty::DatetimePrecision);
    "_pg_index_position" CatalogFunction::Relation(RelationProperty::IndexPosition);
    "_pg_interval_type" CatalogFunction::Type(TypeProperty::IntervalType);
    "_pg_numeric_precision_radix" CatalogFunction::Type(TypeProperty::NumericPrecisionRadix);
    "_pg_numeric_precision" CatalogFunction::Type(TypeProperty::NumericPrecision);
    "_pg_numeric_scale" CatalogFunction::Type(TypeProperty::NumericScale);
    "_pg_truetypid" CatalogFunction::Type(TypeProperty::BaseType);
    "_pg_truetypmod" CatalogFunction::Type(TypeProperty::BaseTypmod);
}
