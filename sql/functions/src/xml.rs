//! The functions of `xml`. sxd-xpath evaluates XPath 1.0 on a copy of the parsed document.

use std::collections::HashMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar, array_of};
use pontoon_types::registry::EvalContext;
use pontoon_types::xml::{XmlForm, parse, printed, with_document};
use pontoon_types::{Datum, Oid, io};
use roxmltree::{Document, Node as Source, NodeType};
use sxd_document::{Package, dom};
use sxd_xpath::nodeset::Node;
use sxd_xpath::{Context, Factory, Value};

/// The longest XPath expression in bytes, which bounds the recursion of its parser.
const PATH_BYTES_MAX: usize = 4_096;

fn invalid(message: &'static str) -> SqlError {
    SqlError::new(SqlState::DATA_EXCEPTION, message)
}

pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('\r', "&#x0d;")
}

/// Appends copies of the children of `from`, and notes the source of each element.
#[expect(clippy::mutable_key_type, reason = "a node hashes by its address")]
fn copy_children<'d, 'a, 't>(
    from: Source<'a, 't>,
    to: Node<'d>,
    sources: &mut HashMap<Node<'d>, Source<'a, 't>>,
) {
    let document = to.document();
    for child in from.children() {
        let text = child.text().unwrap_or_default();
        let copy: dom::ChildOfElement<'d> = match (child.node_type(), child.pi()) {
            (_, Some(own)) => document
                .create_processing_instruction(own.target, own.value)
                .into(),
            (NodeType::Comment, _) => document.create_comment(text).into(),
            (NodeType::Element, _) => {
                let name = child.tag_name();
                let element = document.create_element(sxd_document::QName::with_namespace_uri(
                    name.namespace(),
                    name.name(),
                ));
                element.set_preferred_prefix(
                    name.namespace().and_then(|uri| child.lookup_prefix(uri)),
                );
                for own in child.namespaces() {
                    own.name()
                        .inspect(|prefix| element.register_prefix(prefix, own.uri()));
                }
                for own in child.attributes() {
                    element.set_attribute_value(
                        sxd_document::QName::with_namespace_uri(own.namespace(), own.name()),
                        own.value(),
                    );
                }
                sources.insert(element.into(), child);
                copy_children(child, element.into(), sources);
                element.into()
            }
            _ => document.create_text(text).into(),
        };
        match (to, copy) {
            (Node::Element(parent), _) => parent.append_child(copy),
            (Node::Root(root), dom::ChildOfElement::Element(own)) => root.append_child(own),
            (Node::Root(root), dom::ChildOfElement::Comment(own)) => root.append_child(own),
            (Node::Root(root), dom::ChildOfElement::ProcessingInstruction(own)) => {
                root.append_child(own)
            }
            _ => {}
        }
    }
}

fn qualified(node: Source<'_, '_>, (uri, name): (Option<&str>, &str)) -> String {
    match uri.and_then(|uri| node.lookup_prefix(uri)) {
        Some(prefix) => format!("{prefix}:{name}"),
        None => name.to_owned(),
    }
}

/// Appends the text of a node. The outermost element also declares the namespaces that it inherits and needs.
fn write(node: Source<'_, '_>, is_outermost: bool, out: &mut String) {
    let (text, quoted) = (node.text().unwrap_or_default(), |value| {
        escaped(value).replace('"', "&quot;")
    });
    match (node.node_type(), node.pi()) {
        (_, Some(own)) => out.push_str(&format!(
            "<?{}{}?>",
            own.target,
            own.value
                .map(|value| format!(" {value}"))
                .unwrap_or_default()
        )),
        (NodeType::Comment, _) => out.push_str(&format!("<!--{text}-->")),
        (NodeType::Root, _) => node.children().for_each(|child| {
            write(child, true, out);
            out.push('\n');
        }),
        (NodeType::Element, _) => {
            let name = qualified(node, (node.tag_name().namespace(), node.tag_name().name()));
            let is_used = |uri| {
                node.descendants().any(|own| {
                    own.tag_name().namespace() == Some(uri)
                        || own.attributes().any(|own| own.namespace() == Some(uri))
                })
            };
            out.extend(["<", &name]);
            for own in node.namespaces() {
                let is_inherited = node
                    .parent()
                    .is_some_and(|parent| parent.namespaces().any(|other| other == own));
                if !is_inherited || is_outermost && is_used(own.uri()) {
                    let prefix = own
                        .name()
                        .map(|prefix| format!(":{prefix}"))
                        .unwrap_or_default();
                    out.push_str(&format!(" xmlns{prefix}=\"{}\"", quoted(own.uri())));
                }
            }
            for own in node.attributes() {
                out.push_str(&format!(
                    " {}=\"{}\"",
                    qualified(node, (own.namespace(), own.name())),
                    quoted(own.value())
                ));
            }
            if !node.has_children() {
                return out.push_str("/>");
            }
            out.push('>');
            node.children().for_each(|child| write(child, false, out));
            out.extend(["</", &name, ">"]);
        }
        _ => out.push_str(&escaped(text)),
    }
}

/// The prefixes and URIs of an array with two columns.
fn namespaces(array: &Datum) -> Result<Vec<(&str, &str)>, SqlError> {
    if matches!(array, Datum::Array(own) if !matches!(*own.dims, [] | [_, (2, _)])) {
        return Err(
            invalid("invalid array for XML namespace mapping").with_detail(
                "The array must be two-dimensional with length of the second axis equal to 2.",
            ),
        );
    }
    let pairs = array
        .elements()
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| pair.datum(0).as_str().zip(pair.datum(1).as_str()));
    let message = "neither namespace name nor URI may be null";
    pairs
        .collect::<Option<_>>()
        .ok_or_else(|| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
}

/// A prefix of an expression that is not declared. The library panics at one.
fn undeclared_prefix<'p>(path: &'p str, declared: &[(&str, &str)]) -> Option<&'p str> {
    let (mut quote, mut start, mut chars) = (None, 0, path.char_indices().peekable());
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some(own), _) => quote = (own != c).then_some(own),
            (None, '"' | '\'') => quote = Some(c),
            (None, ':') if chars.next_if(|(_, next)| *next == ':').is_none() => {
                let prefix = path.get(start..at)?;
                if prefix != "xml" && declared.iter().all(|(own, _)| *own != prefix) {
                    return Some(prefix);
                }
            }
            _ if c.is_alphanumeric() || matches!(c, '_' | '-' | '.') => continue,
            _ => {}
        }
        start = chars.peek().map_or(path.len(), |(next, _)| *next);
    }
    None
}

fn matches_in(
    document: &Document<'_>,
    path: &str,
    declared: &[(&str, &str)],
    cx: &dyn EvalContext,
) -> Result<Vec<String>, SqlError> {
    let bad_path = |detail: String| {
        SqlError::new(
            SqlState::INVALID_ARGUMENT_FOR_XQUERY,
            "invalid XPath expression",
        )
        .with_detail(detail)
    };
    if let Some(prefix) = undeclared_prefix(path, declared) {
        return Err(bad_path(format!(
            "The namespace prefix \"{prefix}\" is not declared."
        )));
    }
    let compiled = Factory::new()
        .build(path)
        .map_err(|error| bad_path(error.to_string()))?;
    let compiled = compiled.ok_or_else(|| invalid("empty XPath expression"))?;
    let (package, mut context, mut sources) = (Package::new(), Context::new(), HashMap::new());
    let root = Node::from(package.as_document().root());
    sources.insert(root, document.root());
    copy_children(document.root(), root, &mut sources);
    for (prefix, uri) in declared.iter().chain(&[("xml", roxmltree::NS_XML_URI)]) {
        context.set_namespace(prefix, uri);
    }
    let text = |node: Node<'_>| {
        let mut out = String::new();
        match sources.get(&node) {
            Some(source) => write(*source, true, &mut out),
            None => out = escaped(&node.string_value()),
        }
        out
    };
    Ok(
        match compiled
            .evaluate(&context, root)
            .map_err(|error| bad_path(error.to_string()))?
        {
            Value::Nodeset(nodes) => nodes.document_order().into_iter().map(text).collect(),
            Value::Boolean(value) => vec![value.to_string()],
            Value::Number(value) => vec![io::to_text(&Datum::Float8(value), Oid::FLOAT8, cx)],
            Value::String(value) => vec![escaped(&value)],
        },
    )
}

/// The text of each match. The arguments are the expression, the document and, if any, the namespaces.
fn matches(cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<String>, SqlError> {
    let (path, declared) = (a.text(0)?, namespaces(a.datum(2))?);
    if path.len() > PATH_BYTES_MAX {
        let message = format!("an XPath expression can have at most {PATH_BYTES_MAX} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    with_document(a.text(1)?, XmlForm::Document, |document| {
        matches_in(document, path, &declared, cx)
    })?
}

fn xpath(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(array_of(
        Oid::XML,
        matches(cx, a)?.into_iter().map(Datum::text),
    ))
}

fn exists(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(!matches(cx, a)?.is_empty()))
}

fn is_well_formed(a: &[Datum], form: XmlForm) -> DatumResult {
    match parse(a.text(0)?, form) {
        Err(error) if !error.state.0.starts_with(b"22") => Err(error),
        parsed => Ok(Datum::Bool(parsed.is_ok())),
    }
}

fn comment(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match a.text(0)? {
        text if text.contains("--") || text.ends_with('-') => Err(SqlError::new(
            SqlState::INVALID_XML_COMMENT,
            "invalid XML comment",
        )),
        text => Ok(Datum::text(format!("<!--{text}-->"))),
    }
}

fn concatenated(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let parts = Vec::from_iter(a.iter().filter_map(Datum::as_str).map(printed));
    Ok(if parts.is_empty() {
        Datum::Null
    } else {
        Datum::text(parts.concat())
    })
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("xpath", xpath),
    // The forms without namespaces.
    ("sql_2932", xpath),
    ("sql_3050", exists),
    ("xpath_exists", exists),
    ("xmlexists", exists),
    ("xmlcomment", comment),
    ("xmlconcat2", concatenated),
    ("texttoxml", |cx, a| {
        parse(a.text(0)?, XmlForm::of_session(cx))
    }),
    ("xml_is_well_formed", |cx, a| {
        is_well_formed(a, XmlForm::of_session(cx))
    }),
    ("xml_is_well_formed_content", |_, a| {
        is_well_formed(a, XmlForm::Content)
    }),
    ("xml_is_well_formed_document", |_, a| {
        is_well_formed(a, XmlForm::Document)
    }),
    ("pontoon_xml_content", |_, a| {
        parse(a.text(0)?, XmlForm::Content)
    }),
    ("pontoon_xml_document", |_, a| {
        parse(a.text(0)?, XmlForm::Document)
    }),
];
