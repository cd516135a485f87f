//! XMLELEMENT, XMLFOREST, XMLPI and XMLROOT. The parser passes lists of values as rows, and names in their XML form.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::record::{Field, fields};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::xml::{printed, with_declaration};
use pontoon_types::{Datum, Oid, call, io};

use crate::xml::escaped;

/// The length of a line of base64.
const LINE_BYTES: usize = 72;

/// The names and the values of a row that has them in turn, without those whose value is NULL.
fn named_values(row: &Datum) -> impl Iterator<Item = (&str, &Field)> {
    let pairs = fields(row).as_chunks().0.iter();
    pairs.filter_map(|[(_, name), value]| {
        name.as_str()
            .zip(Some(value).filter(|own| !own.1.is_null()))
    })
}

fn binary_text(value: &Datum, cx: &dyn EvalContext) -> Result<String, SqlError> {
    let form = cx.setting("xmlbinary").unwrap_or_default();
    let encoded = call_built_in("encode", &[value.clone(), Datum::text(&*form)], cx)?;
    let text = encoded.as_str().unwrap_or_default().replace('\n', "");
    if form == "hex" {
        return Ok(text.to_uppercase());
    }
    let lines = text
        .as_bytes()
        .chunks(LINE_BYTES)
        .map(String::from_utf8_lossy);
    Ok(Vec::from_iter(lines).join("\r\n"))
}

/// A date or a timestamp in the form of XML Schema, which is also that of JSON.
fn moment_text((ty, value): &Field, cx: &dyn EvalContext) -> Result<String, SqlError> {
    let json = call(
        registry().sole_function("to_json")?,
        std::slice::from_ref(value),
        cx,
    )?;
    let text = json.as_str().unwrap_or_default().trim_matches('"');
    if !text.ends_with("infinity") {
        return Ok(text.to_owned());
    }
    let kind = if *ty == Oid::DATE {
        "date"
    } else {
        "timestamp"
    };
    Err(SqlError::new(
        SqlState::DATETIME_FIELD_OVERFLOW,
        format!("{kind} out of range"),
    )
    .with_detail(format!("XML does not support infinite {kind} values.")))
}

/// A value as XML. Only one that `is_content` is escaped.
fn value_text(field: &Field, is_content: bool, cx: &dyn EvalContext) -> Result<String, SqlError> {
    Ok(match field {
        (_, Datum::Null) => String::new(),
        (_, Datum::Array(array)) => {
            let mut text = String::new();
            for item in array.items.iter().filter(|own| !own.is_null()) {
                let item = value_text(&(array.element, item.clone()), true, cx)?;
                text.extend(["<element>", &item, "</element>"]);
            }
            text
        }
        (_, Datum::Bool(value)) => value.to_string(),
        (_, value @ Datum::Bytea(_)) => binary_text(value, cx)?,
        (Oid::DATE | Oid::TIMESTAMP | Oid::TIMESTAMPTZ, _) => moment_text(field, cx)?,
        (Oid::XML, value) => printed(value.as_str().unwrap_or_default()).into_owned(),
        (ty, value) if is_content => escaped(&io::to_text(value, *ty, cx)),
        (ty, value) => io::to_text(value, *ty, cx),
    })
}

fn push_attribute(name: &str, value: &str, out: &mut String) {
    out.extend([" ", name, "=\""]);
    for c in value.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\t' | '\n' | '\r' => out.push_str(&format!("&#{};", u32::from(c))),
            _ if c.is_ascii() => out.push(c),
            _ => out.push_str(&format!("&#x{:X};", u32::from(c))),
        }
    }
    out.push('"');
}

fn element(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (name, content) = (a.text(0)?, fields(a.datum(2)));
    let mut out = format!("<{name}");
    for (name, value) in named_values(a.datum(1)) {
        push_attribute(name, &value_text(value, false, cx)?, &mut out);
    }
    if content.iter().all(|(_, value)| value.is_null()) {
        return Ok(Datum::text(out + "/>"));
    }
    out.push('>');
    for value in content {
        out.push_str(&value_text(value, true, cx)?);
    }
    Ok(Datum::text(format!("{out}</{name}>")))
}

fn forest(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = String::new();
    for (name, value) in named_values(a.datum(0)) {
        out.extend([
            "<",
            name,
            ">",
            &value_text(value, true, cx)?,
            "</",
            name,
            ">",
        ]);
    }
    Ok(if out.is_empty() {
        Datum::Null
    } else {
        Datum::text(out)
    })
}

fn instruction(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let target = a.text(0)?;
    let invalid = |state, detail| {
        Err(SqlError::new(state, "invalid XML processing instruction").with_detail(detail))
    };
    match a.get(1).map(Datum::as_str) {
        _ if target.eq_ignore_ascii_case("xml") => invalid(
            SqlState::SYNTAX_ERROR,
            format!("XML processing instruction target name cannot be \"{target}\"."),
        ),
        None => Ok(Datum::text(format!("<?{target}?>"))),
        Some(None) => Ok(Datum::Null),
        Some(Some(text)) if text.contains("?>") => invalid(
            SqlState::INVALID_XML_PROCESSING_INSTRUCTION,
            "XML processing instruction cannot contain \"?>\".".to_owned(),
        ),
        Some(Some(text)) => Ok(Datum::text(format!(
            "<?{target} {}?>",
            text.trim_start_matches(' ')
        ))),
    }
}

fn root(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let [text, version, standalone] = [0, 1, 2].map(|at| a.datum(at).as_str());
    Ok(text.map_or(Datum::Null, |text| {
        Datum::text(with_declaration(text, version, standalone))
    }))
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("pontoon_xml_element", element),
    ("pontoon_xml_forest", forest),
    ("pontoon_xml_pi", instruction),
    ("pontoon_xml_root", root),
];
