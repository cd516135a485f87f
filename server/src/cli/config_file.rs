//! The configuration file: TOML with the names of the flags, and values as the flags take them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use toml::Value;

use super::args::Role;
use super::units;
use crate::node::{DefaultIsolation, LogFormat};

/// The file's settings. Unknown keys are an error, to catch typos.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    pub(super) data_dir: Option<PathBuf>,
    pub(super) listen_sql: Option<String>,
    pub(super) listen_rpc: Option<String>,
    pub(super) listen_admin: Option<String>,
    pub(super) advertise_rpc: Option<String>,
    #[serde(deserialize_with = "list")]
    pub(super) join: Option<Vec<String>>,
    pub(super) join_token: Option<String>,
    #[serde(deserialize_with = "list")]
    pub(super) locality: Option<Vec<String>>,
    #[serde(deserialize_with = "list")]
    pub(super) role: Option<Vec<Role>>,
    pub(super) insecure: Option<bool>,
    pub(super) trust_loopback: Option<bool>,
    pub(super) allow_damage: Option<bool>,
    pub(super) password_file: Option<PathBuf>,
    pub(super) tls_client_ca: Option<PathBuf>,
    pub(super) tls_cert: Option<PathBuf>,
    pub(super) tls_key: Option<PathBuf>,
    #[serde(deserialize_with = "list")]
    pub(super) tls_name: Option<Vec<String>>,
    pub(super) max_connections: Option<usize>,
    #[serde(deserialize_with = "size")]
    pub(super) disk_reserve_bytes: Option<u64>,
    #[serde(deserialize_with = "size")]
    pub(super) column_cache_bytes: Option<usize>,
    #[serde(deserialize_with = "size")]
    pub(super) column_cache_disk_bytes: Option<u64>,
    #[serde(deserialize_with = "size")]
    /// For all queries of the node together.
    pub(super) query_memory_bytes: Option<usize>,
    pub(super) default_isolation: Option<DefaultIsolation>,
    pub(super) backup_to: Option<String>,
    pub(super) backup_passphrase_file: Option<PathBuf>,
    #[serde(deserialize_with = "size")]
    pub(super) memory_bytes: Option<usize>,
    #[serde(deserialize_with = "size")]
    /// For all queries of the node together.
    pub(super) query_disk_bytes: Option<u64>,
    #[serde(deserialize_with = "time")]
    pub(super) forget_dead_after: Option<Duration>,
    pub(super) log_format: Option<LogFormat>,
}

impl File {
    /// Reads a file. The error is a message for the user.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        toml::from_str(&read_text(path, "configuration file")?).map_err(|e| {
            format!(
                "the configuration file {} is not valid: {e}",
                path.display()
            )
        })
    }
}

/// Reads a file in UTF-8 or, with a byte order mark, UTF-16, with any line ends. Errors call it `what`.
pub(super) fn read_text(path: &Path, what: &str) -> Result<String, String> {
    let shown = path.display();
    let bytes = std::fs::read(path).map_err(|e| format!("cannot read the {what} {shown}: {e}"))?;
    let text = decoded(&bytes).ok_or_else(|| {
        format!("the {what} {shown} is neither UTF-8 nor UTF-16: save it as UTF-8")
    })?;
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

/// Decodes UTF-8 or, after a byte order mark, UTF-16; `None` if the bytes are neither.
fn decoded(bytes: &[u8]) -> Option<String> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ if bytes.contains(&0) => return None,
        _ => return String::from_utf8(bytes.to_vec()).ok(),
    };
    let (pairs, []) = bytes.as_chunks() else {
        return None;
    };
    String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok()
}

/// Deserializes a list from an array, or from one string with commas.
fn list<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    from: D,
) -> Result<Option<Vec<T>>, D::Error> {
    let items = match Value::deserialize(from)? {
        Value::String(text) => {
            Value::Array(text.split(',').map(|item| item.trim().into()).collect())
        }
        other => other,
    };
    items.try_into().map(Some).map_err(D::Error::custom)
}

fn size<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<Option<T>, D::Error> {
    units::bytes(&text(from)?)
        .map(Some)
        .map_err(D::Error::custom)
}

fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    units::duration(&text(from)?)
        .map(Some)
        .map_err(D::Error::custom)
}

/// A string or an integer as text. Any other value gives an empty string, which the unit parsers reject.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(match Value::deserialize(from)? {
        Value::String(text) => text,
        other => other
            .as_integer()
            .map(|number| number.to_string())
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "locality = \"region=zürich, zone=a\"\nrole = \"data\"\njoin = [\"a:1\"]\n\
                        memory_bytes = \"2GB\"\nquery_disk_bytes = 1000\nforget_dead_after = \"2h\"\n";

    fn read(bytes: &[u8]) -> Result<File, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        File::read(file.path())
    }

    #[test]
    fn utf16_byte_order_marks_and_all_line_endings_are_read() {
        let with_bom = format!("\u{feff}{}", TEXT.replace('\n', "\r\n"));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| with_bom.encode_utf16().flat_map(bytes).collect();
        let variants: [Vec<u8>; 5] = [
            TEXT.into(),
            TEXT.replace('\n', "\r").into(),
            with_bom.clone().into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for bytes in variants {
            let file = read(&bytes).unwrap();
            assert_eq!(file.locality.unwrap(), ["region=zürich", "zone=a"]);
            assert_eq!(file.role.unwrap(), [Role::Data]);
            assert_eq!(file.join.unwrap(), ["a:1"]);
            assert_eq!(file.memory_bytes, Some(2 << 30));
            assert_eq!(file.query_disk_bytes, Some(1000));
            assert_eq!(file.forget_dead_after, Some(Duration::from_secs(7_200)));
        }
    }

    #[test]
    fn errors_explain_invalid_input() {
        for (bytes, expected) in [
            (&b"locality = \"region=z\xfcrich\""[..], "save it as UTF-8"),
            (b"\nmemory_bytes = \"much\"", "line 2"),
            (b"memory_bytes = -1", "as in 512MB"),
            (b"role = \"all\"", "`data` or `query`"),
        ] {
            let error = read(bytes).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
