//! Resolves a node's configuration: flags override the configuration file, which overrides defaults.

use std::path::Path;
use std::time::Duration;

use pontoon_kv::cluster::Roles;

use super::args::{NodeArguments, Role};
use super::backup::location;
use super::config_file::{File, read_text};
use crate::node::{NodeConfig, Password, PeerMode, SessionLimit, share_open_files};

const SESSIONS_MAX_DEFAULT: usize = 20_000;
const FORGET_DEAD_AFTER_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3_600);

impl NodeConfig {
    /// The requested session limit, capped by the open file limit.
    pub(crate) fn sessions_max(&self) -> usize {
        let wanted = match self.sessions_wanted {
            SessionLimit::Chosen(wanted) => wanted,
            SessionLimit::Default => SESSIONS_MAX_DEFAULT,
        };
        wanted.min(self.files.sessions)
    }

    /// Merges the arguments with their configuration file. The error is a message for the user.
    pub(crate) fn new(args: &NodeArguments) -> Result<Self, String> {
        let file = match &args.config {
            None => File::default(),
            Some(path) => File::read(path)?,
        };
        let listen_address = |flag: &Option<String>, file: Option<String>, default: &str| {
            let chosen = flag.clone().or(file);
            let by_user = chosen.is_some();
            (chosen.unwrap_or_else(|| default.to_owned()), by_user)
        };
        let cert = args.tls_cert.clone().or(file.tls_cert);
        let key = args.tls_key.clone().or(file.tls_key);
        let tls = match (cert, key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err("TLS needs both tls_cert and tls_key".to_owned()),
        };
        let roles = match args.role.as_slice() {
            [] => file
                .role
                .map_or(Ok(Roles::default()), |role| roles(&role))?,
            role => roles(role)?,
        };
        let listen_sql = listen_address(&args.listen_sql, file.listen_sql, "127.0.0.1:5432");
        if listen_sql.1 && !roles.query {
            return Err(
                "a node with only the data role does not serve SQL clients: leave out \
                 --listen-sql, or start it with --role data,query"
                    .to_owned(),
            );
        }
        let or_file = |flag: &Vec<String>, file: Option<Vec<String>>| {
            if flag.is_empty() {
                file.unwrap_or_default()
            } else {
                flag.clone()
            }
        };
        let join = or_file(&args.join, file.join);
        let insecure = args.insecure || file.insecure.unwrap_or(false);
        let join_token = args.join_token.clone().or(file.join_token);
        let join_token = join_token.map(|text| text.parse()).transpose()?;
        if join_token.is_some() && insecure {
            return Err(
                "a join token is for nodes without --insecure: leave out one of the two".to_owned(),
            );
        }
        let forget_dead_after = args.forget_dead_after.or(file.forget_dead_after);
        Ok(Self {
            data_dir: args.data_dir.clone().or(file.data_dir),
            roles,
            listen_sql: roles.query.then_some(listen_sql),
            listen_rpc: listen_address(&args.listen_rpc, file.listen_rpc, "127.0.0.1:26257"),
            advertise_rpc: args.advertise_rpc.clone().or(file.advertise_rpc),
            join,
            locality: locality(&or_file(&args.locality, file.locality))?,
            listen_admin: listen_address(&args.listen_admin, file.listen_admin, "127.0.0.1:8080"),
            insecure,
            peers: if insecure {
                PeerMode::Insecure
            } else {
                PeerMode::Secure
            },
            join_token,
            trusts_loopback: args.trust_loopback || file.trust_loopback.unwrap_or(false),
            allows_damage: args.allow_damage || file.allow_damage.unwrap_or(false),
            first_password: first_password(
                args.password_file.clone().or(file.password_file).as_deref(),
            )?,
            tls,
            tls_names: or_file(&args.tls_name, file.tls_name),
            tls_client_ca: args.tls_client_ca.clone().or(file.tls_client_ca),
            sessions_wanted: args
                .max_connections
                .or(file.max_connections)
                .map_or(SessionLimit::Default, SessionLimit::Chosen),
            files: share_open_files(),
            disk_reserve_bytes: args.disk_reserve_bytes.or(file.disk_reserve_bytes),
            column_cache_bytes: args.column_cache_bytes.or(file.column_cache_bytes),
            query_memory_bytes: args.query_memory_bytes.or(file.query_memory_bytes),
            default_isolation: args.default_isolation.or(file.default_isolation),
            backup_to: (args.backup_to.clone())
                .or(file.backup_to.and_then(|text| location(&text).ok())),
            backup_passphrase: backup_passphrase(
                (args.backup_passphrase_file.clone())
                    .or(file.backup_passphrase_file)
                    .as_deref(),
            )?,
            memory_bytes: args.memory_bytes.or(file.memory_bytes),
            column_cache_disk_bytes: args
                .column_cache_disk_bytes
                .or(file.column_cache_disk_bytes),
            query_disk_bytes: args.query_disk_bytes.or(file.query_disk_bytes),
            forget_dead_after: forget_dead_after.unwrap_or(FORGET_DEAD_AFTER_DEFAULT),
            log_format: args.log_format.or(file.log_format).unwrap_or_default(),
        })
    }
}

fn first_password(file: Option<&Path>) -> Result<Option<Password>, String> {
    secret(file, "password file", "PONTOON_PASSWORD")
}

pub(super) fn backup_passphrase(file: Option<&Path>) -> Result<Option<Password>, String> {
    secret(file, "passphrase file", "PONTOON_BACKUP_PASSPHRASE")
}

/// The first line of the file or else, unless it is empty, the variable.
fn secret(file: Option<&Path>, kind: &str, variable: &str) -> Result<Option<Password>, String> {
    let Some(path) = file else {
        return Ok(std::env::var(variable)
            .ok()
            .filter(|text| !text.is_empty())
            .map(Password));
    };
    match read_text(path, kind)?.lines().next() {
        None | Some("") => Err(format!(
            "the first line of the {kind} {} is empty",
            path.display()
        )),
        Some(line) => Ok(Some(Password(line.to_owned()))),
    }
}

/// Parses `key=value` pairs. No input gives `None`, which keeps the locality of the last start; `none` gives
/// an empty list, which clears it.
fn locality(given: &[String]) -> Result<Option<Vec<(String, String)>>, String> {
    let pair = |tier: &String| match tier.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok((key.to_owned(), value.to_owned()))
        }
        _ => Err(format!(
            "the locality {tier:?} is not of the form key=value, as in region=eu,zone=a"
        )),
    };
    match given {
        [] => Ok(None),
        [only] if only == "none" => Ok(Some(Vec::new())),
        _ => given.iter().map(pair).collect::<Result<_, _>>().map(Some),
    }
}

/// Validates and converts a list of roles.
fn roles(given: &[Role]) -> Result<Roles, String> {
    if given.is_empty() {
        return Err("a node needs a role: data, query, or both".to_owned());
    }
    Ok(Roles {
        data: given.contains(&Role::Data),
        query: given.contains(&Role::Query),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pontoon.toml");
        std::fs::write(
            &path,
            "listen_sql = \"a:1\"\nlisten_admin = \"b:2\"\ninsecure = true\n",
        )
        .unwrap();
        let args = NodeArguments {
            listen_sql: Some("c:3".to_owned()),
            config: Some(path.clone()),
            ..NodeArguments::default()
        };
        let config = NodeConfig::new(&args).unwrap();
        assert_eq!(config.listen_sql, Some(("c:3".to_owned(), true)));
        assert_eq!(config.roles, Roles::default());
        assert_eq!(config.listen_admin, ("b:2".to_owned(), true));
        assert!(config.insecure);
        std::fs::write(&path, "listen_sqll = \"a:1\"\n").unwrap();
        assert!(NodeConfig::new(&args).unwrap_err().contains("listen_sqll"));
    }

    #[test]
    fn a_data_node_has_no_sql_listener() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pontoon.toml");
        let read = |text: &str, args: NodeArguments| {
            std::fs::write(&path, text).unwrap();
            let config = Some(path.clone());
            NodeConfig::new(&NodeArguments { config, ..args })
        };
        let data = || NodeArguments {
            role: vec![Role::Data],
            ..NodeArguments::default()
        };
        let config = read("role = [\"query\"]", data()).unwrap();
        assert!(config.roles.data && !config.roles.query);
        assert_eq!(config.listen_sql, None);
        let error = read("listen_sql = \"a:1\"", data()).unwrap_err();
        assert!(error.contains("leave out --listen-sql"), "{error}");
        let config = read("role = [\"query\"]", NodeArguments::default()).unwrap();
        assert!(!config.roles.data && config.listen_sql.is_some());
        let error = read("role = []", NodeArguments::default()).unwrap_err();
        assert!(error.contains("needs a role"), "{error}");
    }
}
