//! Checks the messages against `proto/watch.proto`, and pins their bytes.
//!
//! A sample of each declared field is encoded as the file prescribes. The Rust message must show that value
//! under that name, and encode it to the same bytes.

use std::fmt::Debug;

use prost::Message;
use prost::encoding::{int32, string, uint64};

use super::{Event, EventKind, PATH, Request, Response, ResponseKind};

const PROTO: &str = include_str!("../../../proto/watch.proto");

/// The words of each line that has any, without comments, `=` and `;`.
fn statements(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let code = text.lines().filter_map(|line| line.split("//").next());
    code.map(|line| line.split([' ', '=', ';']).filter(|word| !word.is_empty()))
        .map(Vec::from_iter)
        .filter(|words| !words.is_empty())
}

/// Encoded values of a field, each with its debug text. `kinds` are the values of the message's enum.
fn samples(field_type: &str, number: u32, kinds: &[(&str, i32)]) -> Vec<(Vec<u8>, String)> {
    let mut bytes = Vec::new();
    let shown = match field_type {
        "uint64" => {
            uint64::encode(number, &u64::MAX, &mut bytes);
            u64::MAX.to_string()
        }
        "string" => {
            string::encode(number, &"text".to_owned(), &mut bytes);
            "\"text\"".to_owned()
        }
        "WatchEvent" => {
            string::encode(number, &String::new(), &mut bytes);
            format!("{:?}", Event::default())
        }
        "Kind" => {
            let sample = |value: i32| {
                let mut bytes = Vec::new();
                if value != 0 {
                    int32::encode(number, &value, &mut bytes);
                }
                let kind = kinds.iter().find(|kind| kind.1 == value);
                (
                    bytes,
                    kind.map_or(value.to_string(), |kind| kind.0.replace('_', "")),
                )
            };
            return (0..100)
                .chain(kinds.iter().map(|kind| kind.1))
                .map(sample)
                .collect();
        }
        _ => return vec![(bytes, format!("a sample of {field_type}"))],
    };
    vec![(bytes, shown)]
}

/// Compares `M` with the body of its declaration.
fn compare_message<M: Message + Default + Debug>(body: &str) -> Result<(), String> {
    let (mut kinds, mut fields) = (Vec::new(), 0);
    for words in statements(body) {
        let (field_type, name, number, [open, close]) = match words[..] {
            ["enum", "Kind", "{"] | ["}"] => continue,
            [name, value] => {
                kinds.push((name, value.parse().unwrap()));
                continue;
            }
            ["repeated", field_type, name, number] => (field_type, name, number, ["[", "]"]),
            [field_type, name, number] => (field_type, name, number, ["", ""]),
            _ => return Err(format!("unknown syntax: {words:?}")),
        };
        fields += 1;
        let normalized = |text: String| text.to_lowercase().replace(" }", ",");
        for (bytes, shown) in samples(field_type, number.parse().unwrap(), &kinds) {
            let message = M::decode(&bytes[..]).map_err(|error| error.to_string())?;
            let expected = normalized(format!(" {name}: {open}{shown}{close},"));
            if !normalized(format!("{message:?}")).contains(&expected)
                || message.encode_to_vec() != bytes
            {
                return Err(format!("expected{expected} found {message:?}"));
            }
        }
    }
    let empty = format!("{:?}", M::default());
    match empty.matches(':').count() == fields {
        true => Ok(()),
        false => Err(format!("{empty} has an undeclared field")),
    }
}

fn compare(proto: &str) -> Result<(), String> {
    let messages = proto.split("\nmessage ").skip(1);
    let messages: Vec<_> = messages.filter_map(|text| text.split_once(" {")).collect();
    let [
        ("WatchRequest", request),
        ("WatchResponse", response),
        ("WatchEvent", event),
    ] = messages[..]
    else {
        return Err(format!("other messages: {messages:?}"));
    };
    compare_message::<Request>(request)?;
    compare_message::<Response>(response)?;
    compare_message::<Event>(event)
}

#[test]
fn the_service_and_its_messages_agree_with_the_proto_file() {
    assert_eq!(compare(PROTO), Ok(()));
    let [_, package, service, method] = PATH.split(['/', '.']).collect::<Vec<_>>()[..] else {
        panic!("{PATH}");
    };
    let head = statements(PROTO.split_once("\nmessage ").unwrap().0);
    let expected = format!(
        "syntax \"proto3\" package {package} service {service} {{ \
         rpc {method}(WatchRequest) returns (stream WatchResponse) }}"
    );
    assert_eq!(head.flatten().collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn a_change_of_the_proto_file_is_detected() {
    for (from, to) in [
        ("since = 2", "since = 3"),
        ("uint64 since", "int64 since"),
        ("uint64 since", "string since"),
        ("repeated string", "string"),
        ("string id", "string key"),
        ("value = 5", "value = 6"),
        ("string old = 6;", ""),
        ("old = 6;", "old = 6;\nstring new = 7;"),
        ("DELETE = 1", "DELETE = 2"),
        ("COMPACTED = 2;", ""),
        (
            "message WatchEvent",
            "message Other {\n}\nmessage WatchEvent",
        ),
    ] {
        assert!(compare(&PROTO.replace(from, to)).is_err(), "{from}: {to}");
    }
}

fn assert_bytes<M: Message + Default + Debug + PartialEq>(message: &M, bytes: &[u8]) {
    assert_eq!(message.encode_to_vec(), bytes);
    // Fields of a later version: a string, four bytes and eight bytes.
    let later = [bytes, b"\x7a\x05later\x75four\x69eight..."].concat();
    assert_eq!(&M::decode(&later[..]).unwrap(), message);
}

#[test]
fn messages_keep_their_bytes_and_skip_unknown_fields() {
    let topics = vec!["nodes".to_owned(), String::new()];
    assert_bytes(
        &Request { topics, since: 150 },
        b"\x0a\x05nodes\x0a\0\x10\x96\x01",
    );
    let event = Event {
        revision: 7,
        kind: EventKind::Delete.into(),
        topic: "t".to_owned(),
        id: "i".to_owned(),
        value: "v".to_owned(),
        old: "o".to_owned(),
    };
    let response = Response {
        revision: 9,
        kind: ResponseKind::Compacted.into(),
        events: vec![event, Event::default()],
    };
    assert!(response.has_known_kinds());
    let bytes =
        b"\x08\x09\x10\x02\x1a\x10\x08\x07\x10\x01\x1a\x01t\x22\x01i\x2a\x01v\x32\x01o\x1a\0";
    assert_bytes(&response, bytes);
}

#[test]
fn malformed_input_is_refused() {
    let cases: [&[u8]; 7] = [
        b"\x10",
        b"\x0b",
        b"\x0a\x01\xff",
        b"\x0a\x07short",
        b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        b"\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02",
        b"\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    ];
    for case in cases {
        assert!(Request::decode(case).is_err(), "{case:?}");
    }
    for unknown_kind in [&b"\x10\x03"[..], b"\x1a\x02\x10\x02"] {
        assert!(!Response::decode(unknown_kind).unwrap().has_known_kinds());
    }
}
