//! Builds the registry by joining PostgreSQL's catalog rows (`rows/*.tsv`) with the implemented functions.

use std::collections::HashMap;
use std::sync::LazyLock;

use pontoon_base::error::SqlError;

use crate::geometry::is_geometric;
use crate::oid::Oid;
use crate::other::has_spelling;
use crate::properties::{Properties, is_long};
use crate::registry::{
    Cast, CastContext, CastMethod, Comparison, Function, FunctionBody, Operator, TypeInfo,
    Volatility,
};

/// The types, functions, operators and casts, with lookup by name and OID.
pub struct Registry {
    types: HashMap<Oid, &'static TypeInfo>,
    /// The types of pg_catalog, in the order of `rows/type.tsv`.
    ordered_types: Vec<&'static TypeInfo>,
    extension_types: Vec<&'static TypeInfo>,
    type_names: HashMap<&'static str, Oid>,
    functions: Vec<&'static Function>,
    by_name: ByName<Function>,
    by_oid: HashMap<Oid, &'static Function>,
    operators: Vec<&'static Operator>,
    operators_by_oid: HashMap<Oid, &'static Operator>,
    operators_by_name: ByName<Operator>,
    casts: Vec<&'static Cast>,
    casts_by_types: HashMap<(Oid, Oid), &'static Cast>,
}

/// Functions or operators by their name.
struct ByName<T: 'static> {
    of_pg_catalog: HashMap<&'static str, Vec<&'static T>>,
    of_extensions: HashMap<&'static str, Vec<&'static T>>,
}

impl<T> ByName<T> {
    fn new(all: &[&'static T], oid_and_name: fn(&T) -> (Oid, &'static str)) -> Self {
        let mut maps = Self {
            of_pg_catalog: HashMap::new(),
            of_extensions: HashMap::new(),
        };
        for each in all {
            let (oid, name) = oid_and_name(each);
            let map = match oid.extension() {
                Some(_) => &mut maps.of_extensions,
                None => &mut maps.of_pg_catalog,
            };
            map.entry(name).or_default().push(each);
        }
        maps
    }
}

/// The rows of pg_catalog in a file, then those of the extensions.
macro_rules! with_extensions {
    ($file:literal) => {
        concat!(
            include_str!(concat!("rows/", $file)),
            include_str!(concat!("extension/rows/", $file))
        )
    };
}

/// Rows of pg_proc. Only those with a *body*, an implementation in a [`BodyLibrary`], enter the registry.
const FUNCTIONS: &str = with_extensions!("proc.tsv");

/// The functions that catalog columns such as `typinput` refer to. SQL cannot call them, so they are not in the
/// registry.
pub static SUPPORT_FUNCTIONS: LazyLock<Vec<Function>> = LazyLock::new(|| {
    let all = rows(include_str!("rows/support.tsv")).map(
        |[oid, name, args, result, volatility, strict]| Function {
            strict: strict == "t",
            volatility: Volatility::of_letter(letter(volatility)),
            ..support_function(
                (number(oid), name),
                args.split_terminator(',').map(number).collect(),
                number(result),
            )
        },
    );
    let of_extensions = registry().extension_types().flat_map(|ty| {
        let Some(([input, output, receive, send], start)) =
            extension_io(ty.oid).zip(io_name_start(ty.name))
        else {
            return Vec::new();
        };
        let all = [
            (input, "in", Oid::CSTRING, ty.oid),
            (output, "out", ty.oid, Oid::CSTRING),
            (receive, "recv", Oid::INTERNAL, ty.oid),
            (send, "send", ty.oid, Oid::BYTEA),
        ];
        let existing = all.into_iter().filter(|(oid, ..)| *oid != Oid::INVALID);
        Vec::from_iter(existing.map(|(oid, end, argument, result)| {
            support_function(
                (oid, format!("{start}{end}").leak()),
                vec![argument],
                result,
            )
        }))
    });
    all.filter(|function| registry().function(function.oid).is_none())
        .chain(of_extensions)
        .collect()
});

fn support_function((oid, name): (Oid, &'static str), args: Vec<Oid>, result: Oid) -> Function {
    Function {
        oid,
        name,
        args: args.leak(),
        variadic: None,
        defaults: 0,
        result,
        strict: true,
        volatility: Volatility::Immutable,
        is_long: false,
        properties: Properties::NONE,
        body: FunctionBody::Scalar {
            eval: |_, _| Err(SqlError::internal("a support function is called")),
            vector: None,
        },
    }
}

/// The start of the names of the input and output functions of an extension's type; `None` for an array.
fn io_name_start(ty: &str) -> Option<String> {
    match ty {
        _ if ty.starts_with('_') => None,
        "citext" => Some(ty.to_owned()),
        "ltxtquery" => Some("ltxtq_".to_owned()),
        "query_int" => Some("bqarr_".to_owned()),
        _ => Some(format!("{ty}_")),
    }
}

/// `typinput`, `typoutput`, `typreceive` and `typsend` of an extension's type that is no array. Drivers choose a
/// decoder by their names.
pub fn extension_io(ty: Oid) -> Option<[Oid; 4]> {
    /// Above the numbers of all other members.
    const FIRST_MEMBER: u32 = 0xf000;
    let (extension, start) = (
        ty.extension()?,
        io_name_start(registry().type_info(ty)?.name)?,
    );
    let own = |number| Oid(extension.0 + FIRST_MEMBER + (ty.0 - extension.0) * 4 + number);
    // PostgreSQL has no binary format for `query_int`.
    let binary = |number| {
        if start == "bqarr_" {
            Oid::INVALID
        } else {
            own(number)
        }
    };
    Some([own(0), own(1), binary(2), binary(3)])
}

/// A built-in function of pg_proc.
pub fn cataloged_function(oid: Oid) -> Option<&'static Function> {
    registry().function(oid).or_else(|| {
        SUPPORT_FUNCTIONS
            .iter()
            .find(|function| function.oid == oid)
    })
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(load);

/// The global registry.
#[inline]
pub fn registry() -> &'static Registry {
    &REGISTRY
}

impl Registry {
    /// The row of pg_type.
    #[inline]
    pub fn type_info(&self, oid: Oid) -> Option<TypeInfo> {
        let built_in = self.types.get(&oid).map(|info| **info);
        built_in.or_else(|| crate::defined::user::type_info(oid))
    }
    /// Looks up a built-in type by its pg_type name (`int4`) or an SQL name (`integer`).
    pub fn type_named(&self, name: &str) -> Option<Oid> {
        self.type_names.get(name).copied()
    }
    /// The array type of an element type.
    pub fn array_of(&self, element: Oid) -> Option<Oid> {
        self.type_info(element)
            .map(|t| t.array)
            .filter(|a| *a != Oid::INVALID)
    }
    /// The element type of an array type.
    pub fn element_of(&self, array: Oid) -> Option<Oid> {
        self.type_info(array)
            .filter(|t| t.category == 'A')
            .map(|t| t.element)
    }
    /// The functions of a name, without those of extensions.
    pub fn functions_named(&self, name: &str) -> &[&'static Function] {
        self.by_name
            .of_pg_catalog
            .get(name)
            .map_or(&[], Vec::as_slice)
    }
    /// The function of a name that has one signature, for calls that the binder makes up.
    pub fn sole_function(&self, name: &str) -> Result<&'static Function, SqlError> {
        let function = self.functions_named(name).first().copied();
        function.ok_or_else(|| SqlError::internal(name))
    }
    /// Whether PostgreSQL has functions of this name and the registry has none.
    pub fn lacks_function(&self, name: &str) -> bool {
        let described = rows::<11>(FUNCTIONS)
            .filter_map(|[oid, name, ..]| number(oid).extension().is_none().then_some(name));
        let others = rows(include_str!("rows/other_proc.tsv")).map(|[name]| name);
        self.functions_named(name).is_empty() && described.chain(others).any(|known| known == name)
    }
    /// The functions of a name in all extensions, installed or not.
    pub fn extension_functions_named(&self, name: &str) -> &[&'static Function] {
        self.by_name
            .of_extensions
            .get(name)
            .map_or(&[], Vec::as_slice)
    }
    /// The operators of a name in all extensions, installed or not.
    pub fn extension_operators_named(&self, name: &str) -> &[&'static Operator] {
        self.operators_by_name
            .of_extensions
            .get(name)
            .map_or(&[], Vec::as_slice)
    }
    /// The types of all extensions, installed or not.
    pub fn extension_types(&self) -> impl Iterator<Item = &'static TypeInfo> + '_ {
        self.extension_types.iter().copied()
    }
    /// The OID of an extension's function of this name that is not implemented.
    pub fn lacking_extension_function(&self, name: &str) -> Option<Oid> {
        let mut named = rows::<11>(FUNCTIONS)
            .filter(|[_, known, ..]| *known == name)
            .map(|[oid, ..]| number(oid));
        named.find(|oid| oid.extension().is_some() && self.function(*oid).is_none())
    }
    /// Looks up a function by OID.
    pub fn function(&self, oid: Oid) -> Option<&'static Function> {
        self.by_oid.get(&oid).copied()
    }
    /// The operators of a name, without those of extensions.
    pub fn operators_named(&self, name: &str) -> &[&'static Operator] {
        self.operators_by_name
            .of_pg_catalog
            .get(name)
            .map_or(&[], Vec::as_slice)
    }
    /// Looks up an operator by OID.
    pub fn operator(&self, oid: Oid) -> Option<&'static Operator> {
        self.operators_by_oid.get(&oid).copied()
    }
    /// The cast between two types.
    pub fn cast(&self, source: Oid, target: Oid) -> Option<&'static Cast> {
        self.casts_by_types.get(&(source, target)).copied()
    }
    /// The types of pg_catalog, in the order of `rows/type.tsv`.
    pub fn types(&self) -> impl Iterator<Item = &'static TypeInfo> + '_ {
        self.ordered_types.iter().copied()
    }
    /// All functions, in the order of `rows/proc.tsv`.
    pub fn functions(&self) -> impl Iterator<Item = &'static Function> + '_ {
        self.functions.iter().copied()
    }
    /// All operators.
    pub fn operators(&self) -> impl Iterator<Item = &'static Operator> + '_ {
        self.operators.iter().copied()
    }
    /// All casts.
    pub fn casts(&self) -> impl Iterator<Item = &'static Cast> + '_ {
        self.casts.iter().copied()
    }
}

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

/// Parses an embedded TSV table, skipping the header and malformed lines.
pub fn rows<const N: usize>(tsv: &'static str) -> impl Iterator<Item = [&'static str; N]> {
    tsv.lines()
        .filter(|l| !l.starts_with('#'))
        .filter_map(|line| {
            let fields: Vec<&str> = line.split('\t').collect();
            fields.try_into().ok()
        })
}

/// Parses an OID; 0 if the text is not a number.
pub fn number(text: &str) -> Oid {
    Oid(text.parse().unwrap_or(0))
}

fn letter(text: &str) -> char {
    text.chars().next().unwrap_or(' ')
}

/// SQL's names of types, beside those of pg_type and format_type.
const ALIASES: &[(&str, Oid)] = &[
    ("int", Oid::INT4),
    ("decimal", Oid::NUMERIC),
    ("dec", Oid::NUMERIC),
    ("float", Oid::FLOAT8),
    ("character", Oid::BPCHAR),
    ("char", Oid::BPCHAR),
    ("\"char\"", Oid::CHAR),
    ("string", Oid::TEXT),
    ("national character", Oid::BPCHAR),
    ("nchar", Oid::BPCHAR),
    ("char varying", Oid::VARCHAR),
    ("national character varying", Oid::VARCHAR),
    ("timestamp", Oid::TIMESTAMP),
    ("time", Oid::TIME),
];

fn load_types() -> Vec<&'static TypeInfo> {
    let mut types = Vec::new();
    for [
        oid,
        name,
        sql_name,
        category,
        preferred,
        len,
        by_value,
        kind,
        element,
        array,
        delimiter,
        align,
    ] in rows(with_extensions!("type.tsv"))
    {
        let info = leak(TypeInfo {
            oid: number(oid),
            name,
            sql_name,
            category: letter(category),
            preferred: preferred == "t",
            len: len.parse().unwrap_or(-1),
            by_value: by_value == "t",
            kind: letter(kind),
            element: number(element),
            array: number(array),
            delimiter: letter(delimiter),
            align: letter(align),
        });
        types.push(info);
    }
    types
}

fn load() -> Registry {
    let all_types = load_types();
    let (extension_types, ordered_types): (_, Vec<&TypeInfo>) = all_types
        .iter()
        .partition(|ty| ty.oid.extension().is_some());
    let type_names = ordered_types
        .iter()
        .flat_map(|ty| [(ty.name, ty.oid), (ty.sql_name, ty.oid)]);
    let functions = load_functions();
    let by_oid = functions.iter().map(|f| (f.oid, *f)).collect();
    let (operators, casts) = (load_operators(&by_oid), load_casts(&by_oid));
    Registry {
        types: all_types.iter().map(|ty| (ty.oid, *ty)).collect(),
        type_names: type_names.chain(ALIASES.iter().copied()).collect(),
        ordered_types,
        extension_types,
        by_name: ByName::new(&functions, |f| (f.oid, f.name)),
        functions,
        by_oid,
        operators_by_oid: operators.iter().map(|o| (o.oid, *o)).collect(),
        operators_by_name: ByName::new(&operators, |o| (o.oid, o.name)),
        operators,
        casts_by_types: casts.iter().map(|c| ((c.source, c.target), *c)).collect(),
        casts,
    }
}

/// Maps the name of an operator on the type `left` to its comparison. Those of geometric types have none:
/// they do not compare by an order of the values.
fn comparison(name: &str, left: Oid) -> Option<Comparison> {
    Some(match name {
        _ if is_geometric(left) => return None,
        "=" => Comparison::Eq,
        "<>" => Comparison::Ne,
        "<" => Comparison::Lt,
        "<=" => Comparison::Le,
        ">" => Comparison::Gt,
        ">=" => Comparison::Ge,
        _ => return None,
    })
}

/// The pg_proc functions that implement comparison operators; they share generic bodies.
fn comparison_functions() -> HashMap<Oid, Comparison> {
    rows(with_extensions!("operator.tsv"))
        .filter_map(|[_, name, left, _, function, _, _]| {
            Some((number(function), comparison(name, number(left))?))
        })
        .collect()
}

/// The name of the operator that each function implements.
fn operator_symbols() -> HashMap<Oid, &'static str> {
    rows(with_extensions!("operator.tsv"))
        .map(|[_, name, _, _, function, _, _]| (number(function), name))
        .collect()
}

/// The columns of pg_proc by which a [`BodyLibrary`] finds a function.
pub struct FunctionRow {
    /// The function's OID.
    pub oid: Oid,
    /// proname.
    pub name: &'static str,
    /// prosrc, or `sql_<OID>` for a function that PostgreSQL defines in SQL.
    pub source: &'static str,
    /// prokind: `f`, `a` for an aggregate, or `w` for a window function.
    pub kind: char,
    /// The argument types, without a variadic one.
    pub args: &'static [Oid],
    /// The result type.
    pub result: Oid,
    /// The comparison operator that it implements.
    pub comparison: Option<Comparison>,
}

/// The function bodies of a crate above this one. `inventory::submit!` registers them before `main`, so the
/// registry is complete at its first use. A program that links no library has types, but no functions.
pub struct BodyLibrary {
    /// The body of a function; `None` if the library lacks it.
    pub find: fn(&FunctionRow) -> Option<FunctionBody>,
}

inventory::collect!(BodyLibrary);

fn load_functions() -> Vec<&'static Function> {
    let (comparisons, symbols) = (comparison_functions(), operator_symbols());
    let mut out = Vec::new();
    for [
        oid,
        name,
        source,
        args,
        variadic,
        defaults,
        result,
        strict,
        volatility,
        kind,
        _,
    ] in rows(FUNCTIONS)
    {
        let oid = number(oid);
        let variadic = Some(number(variadic)).filter(|v| *v != Oid::INVALID);
        let mut args: Vec<Oid> = args
            .split(',')
            .filter(|a| !a.is_empty())
            .map(number)
            .collect();
        if variadic.is_some() {
            args.pop();
        }
        let args: &'static [Oid] = Box::leak(args.into_boxed_slice());
        let row = FunctionRow {
            oid,
            name,
            source,
            kind: letter(kind),
            args,
            result: number(result),
            comparison: comparisons.get(&oid).copied(),
        };
        let body = inventory::iter::<BodyLibrary>().find_map(|library| (library.find)(&row));
        let Some(body) = body else {
            continue;
        };
        out.push(leak(Function {
            oid,
            name,
            args,
            variadic,
            defaults: defaults.parse().unwrap_or(0),
            result: number(result),
            strict: strict == "t",
            volatility: Volatility::of_letter(letter(volatility)),
            is_long: is_long(name, args),
            properties: Properties::of(
                &row,
                Volatility::of_letter(letter(volatility)),
                symbols.get(&oid).copied(),
            ),
            body,
        }));
    }
    out
}

/// Whether comparing the two types' Arrow values (widened to one type) or sort keys matches the operator.
fn native_pair(left: Oid, right: Oid) -> bool {
    let integer = |t: Oid| matches!(t, Oid::INT2 | Oid::INT4 | Oid::INT8);
    let float = |t: Oid| matches!(t, Oid::FLOAT4 | Oid::FLOAT8);
    let text = |t: Oid| matches!(t, Oid::TEXT | Oid::NAME);
    left == right
        || (integer(left) && integer(right))
        || (float(left) && float(right))
        || (text(left) && text(right))
}

fn load_operators(by_oid: &HashMap<Oid, &'static Function>) -> Vec<&'static Operator> {
    rows(with_extensions!("operator.tsv"))
        .filter_map(|[oid, name, left, right, function, commutator, negator]| {
            let function = by_oid.get(&number(function)).copied()?;
            let (left, right) = (number(left), number(right));
            let named = |n: &'static str| Some(n).filter(|n| !n.is_empty());
            Some(leak(Operator {
                oid: number(oid),
                name,
                left,
                right,
                function,
                comparison: comparison(name, left).filter(|_| native_pair(left, right)),
                commutator: named(commutator),
                negator: named(negator),
            }))
        })
        .collect()
}

fn load_casts(by_oid: &HashMap<Oid, &'static Function>) -> Vec<&'static Cast> {
    rows(with_extensions!("cast.tsv"))
        .filter_map(|[source, target, function, context, method]| {
            let (source, target) = (number(source), number(target));
            let method = match method {
                "b" if has_spelling(source) || has_spelling(target) => CastMethod::InOut,
                "b" => CastMethod::Binary,
                "i" => CastMethod::InOut,
                _ => CastMethod::Function(by_oid.get(&number(function)).copied()?),
            };
            Some(leak(Cast {
                source,
                target,
                context: match context {
                    "i" => CastContext::Implicit,
                    "a" => CastContext::Assignment,
                    _ => CastContext::Explicit,
                },
                method,
            }))
        })
        .collect()
}
