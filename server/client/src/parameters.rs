//! [`ConnectionParameters`]: libpq's keywords with their values. The first source that sets a keyword decides.
//!
//! A keyword that this client does not implement is refused, not ignored.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;

/// The keywords, and the variable that sets each.
const KEYWORDS: [(&str, &str); 16] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("user", "PGUSER"),
    ("dbname", "PGDATABASE"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("require_auth", "PGREQUIREAUTH"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("application_name", "PGAPPNAME"),
    ("options", "PGOPTIONS"),
    ("timezone", "PGTZ"),
];

/// The values of `sslmode`.
pub const SSL_MODES: [&str; 6] = [
    "disable",
    "allow",
    "prefer",
    "require",
    "verify-ca",
    "verify-full",
];

const CONNECT_TIMEOUT_SECS: u32 = 30;

/// The wait that stands for "no limit"; a clock can still add it.
const UNLIMITED: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// The methods of `require_auth`.
const METHODS: [&str; 4] = ["none", "scram-sha-256", "md5", "password"];

/// The server, the login and the time limit of a connection.
#[derive(Debug, Clone)]
pub struct Address {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Role.
    pub user: String,
    /// Database.
    pub database: String,
    /// How long connecting may take.
    pub wait_max: Duration,
}

impl Address {
    /// User `postgres` and database `postgres` on the loopback.
    pub fn local(port: u16) -> Self {
        Self {
            host: "127.0.0.1".to_owned(),
            port,
            user: "postgres".to_owned(),
            database: "postgres".to_owned(),
            wait_max: Duration::from_secs(CONNECT_TIMEOUT_SECS.into()),
        }
    }
}

/// The parameters of a connection. It has no `Debug`, since it holds the password.
#[derive(Clone, Default)]
pub struct ConnectionParameters(BTreeMap<&'static str, String>);

impl ConnectionParameters {
    /// Sets a keyword that has no value yet. An empty value sets nothing.
    pub fn add(&mut self, keyword: &'static str, value: &str) {
        if !value.is_empty() {
            self.0.entry(keyword).or_insert_with(|| value.to_owned());
        }
    }

    pub(crate) fn of_address(address: &Address) -> Self {
        let mut own = Self::default();
        own.add("host", &address.host);
        own.add("port", &address.port.to_string());
        own.add("user", &address.user);
        own.add("dbname", &address.database);
        own.add(
            "connect_timeout",
            &address.wait_max.as_secs().max(1).to_string(),
        );
        own
    }

    /// Removes a keyword, so that it can be set anew.
    pub fn remove(&mut self, keyword: &str) {
        self.0.remove(keyword);
    }

    /// Adds a connection string of libpq: a URL, or `KEYWORD=VALUE` pairs in which the last of a keyword counts.
    pub fn add_string(&mut self, text: &str) -> Result<(), String> {
        if text.contains("://")
            && !text
                .split("://")
                .next()
                .is_some_and(|scheme| scheme.contains('='))
        {
            return self.add_url(text);
        }
        // A missing quote can move a part of the password anywhere, so the message quotes nothing.
        let invalid = |what: &str| {
            format!(
                "the connection string {what}\nWrite host=HOST port=PORT user=USER password='PASSWORD' dbname=DATABASE, or a URL."
            )
        };
        let (mut rest, mut pairs) = (text.trim_start(), Vec::new());
        while !rest.is_empty() {
            let (name, after) = rest
                .split_once('=')
                .ok_or_else(|| invalid("has a word without \"=\""))?;
            let keyword = keyword(name.trim_end()).map_err(|problem| invalid(&problem))?;
            let (value, after) = split_value(after.trim_start())
                .ok_or_else(|| invalid("has an unterminated quote"))?;
            pairs.push((keyword, value));
            rest = after.trim_start();
        }
        for (keyword, value) in pairs.iter().rev() {
            self.add(keyword, value);
        }
        Ok(())
    }

    /// The parameters as `KEYWORD=VALUE` pairs, without the password.
    pub fn shown(&self) -> String {
        let keywords = KEYWORDS
            .into_iter()
            .filter(|(keyword, _)| *keyword != "password");
        let pairs = keywords.filter_map(|(keyword, _)| Some(pair(keyword, self.value(keyword)?)));
        Vec::from_iter(pairs).join(" ")
    }

    /// The string with which another server connects: it has the password that this process would use, and no files.
    pub fn for_server(&self) -> Result<String, String> {
        let (address, mut own) = (self.address()?, self.clone());
        for keyword in [
            "passfile",
            "application_name",
            "options",
            "timezone",
            "require_auth",
        ] {
            own.remove(keyword);
        }
        for (keyword, value) in Self::of_address(&address).0 {
            own.add(keyword, &value);
        }
        let password = self
            .password(&address)
            .ok()
            .map(|password| pair("password", &password));
        Ok(Vec::from_iter([own.shown()].into_iter().chain(password)).join(" "))
    }

    /// Accepts, like libpq, whatever method of authentication the server asks for, unless `require_auth` is set.
    pub fn allow_every_method(&mut self) {
        self.add("require_auth", &METHODS.join(","));
    }

    pub(crate) fn allows_method(&self, method: &str) -> bool {
        let allowed = self.value("require_auth").unwrap_or("none,scram-sha-256");
        allowed.split(',').any(|own| own.trim() == method)
    }

    /// Adds `HOST`, `HOST:PORT` or `[IPV6]:PORT`.
    pub fn add_host(&mut self, text: &str) {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, port),
            _ => (text, ""),
        };
        self.add("host", host.trim_matches(['[', ']']));
        self.add("port", port);
    }

    /// Adds the parts of `postgresql://USER:PASSWORD@HOST:PORT/DATABASE?KEYWORD=VALUE&...`, all optional.
    pub fn add_url(&mut self, url: &str) -> Result<(), String> {
        // An unescaped character can move a part of the password anywhere, so the message quotes nothing.
        let invalid = |what: &str| {
            format!(
                "the connection URL {what}\n\
                 Write postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with %40 for @, %2F for / and %3F for ? \
                 in a value."
            )
        };
        let decoded = |text: &str| match percent_decode_str(text).decode_utf8() {
            Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
            _ => Err(invalid("has an escape that is not text")),
        };
        let rest = url.strip_prefix("postgresql://");
        let rest = rest.or_else(|| url.strip_prefix("postgres://"));
        let rest = rest.ok_or_else(|| invalid("has another scheme"))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        if database.contains('@') || (login.is_empty() && query.contains('@')) {
            return Err(invalid("has an @ after its host"));
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or(("", ""));
            let keyword = keyword(name).map_err(|problem| invalid(&problem))?;
            self.add(keyword, &decoded(value)?);
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        self.add("user", &decoded(user)?);
        self.add("password", &decoded(password)?);
        self.add("dbname", &decoded(database)?);
        self.add_host(&decoded(host)?);
        Ok(())
    }

    /// Adds the `PG*` variables of the process.
    pub fn add_environment(&mut self) {
        for (keyword, variable) in KEYWORDS {
            self.add(keyword, &std::env::var(variable).unwrap_or_default());
        }
    }

    /// The value of a keyword.
    pub fn value(&self, keyword: &str) -> Option<&str> {
        self.0.get(keyword).map(String::as_str)
    }

    /// The value of a keyword, which must be one of `allowed`.
    pub(crate) fn choice(&self, keyword: &str, allowed: &[&str]) -> Result<Option<&str>, String> {
        match self.value(keyword) {
            Some(value) if !allowed.contains(&value) => Err(format!(
                "{keyword} is {value:?}; it must be one of {}",
                allowed.join(", ")
            )),
            value => Ok(value),
        }
    }

    /// The file that a keyword names, or else `default` below the home directory if that exists.
    pub(crate) fn file(&self, keyword: &str, default: &str) -> Option<PathBuf> {
        let in_home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(default));
        let named = self.value(keyword).map(PathBuf::from);
        named.or_else(|| in_home().filter(|path| path.exists()))
    }

    /// The server and the login. The defaults are those of a new node on this machine.
    pub fn address(&self) -> Result<Address, String> {
        let host = self.value("host").unwrap_or("127.0.0.1");
        if host.starts_with('/') || host.contains(',') {
            return Err(
                "the host must be the name or address of one server, not a socket or a list"
                    .to_owned(),
            );
        }
        let mut methods = self
            .value("require_auth")
            .into_iter()
            .flat_map(|list| list.split(','));
        if !methods.all(|method| METHODS.contains(&method.trim())) {
            return Err(format!(
                "require_auth must be a list of {}",
                METHODS.join(", ")
            ));
        }
        let port = self.value("port").map_or(Ok(5432), str::parse);
        let timeout_secs = self.value("connect_timeout");
        let timeout_secs = timeout_secs.map_or(Ok(CONNECT_TIMEOUT_SECS), str::parse);
        Ok(Address {
            host: host.to_owned(),
            port: port.map_err(|_| "the port is not a number up to 65535")?,
            user: self.value("user").unwrap_or("postgres").to_owned(),
            database: self.value("dbname").unwrap_or("postgres").to_owned(),
            wait_max: match timeout_secs
                .map_err(|_| "connect_timeout is not a number of seconds")?
            {
                0 => UNLIMITED,
                secs => Duration::from_secs(secs.into()),
            },
        })
    }

    /// The password for this login, from the parameters or else from the password file.
    pub fn password(&self, address: &Address) -> Result<String, String> {
        if let Some(password) = self.value("password") {
            return Ok(password.to_owned());
        }
        let missing = "the server asks for a password\nSet PGPASSWORD, or add a line to ~/.pgpass.";
        let path = self.file("passfile", ".pgpass").ok_or(missing)?;
        let unreadable = |e| format!("cannot read the password file {}: {e}", path.display());
        if fs::metadata(&path)
            .map_err(unreadable)?
            .permissions()
            .mode()
            & 0o077
            != 0
        {
            return Err(format!(
                "other users have access to the password file {}\nRestrict it with chmod 600.",
                path.display()
            ));
        }
        let text = fs::read_to_string(&path).map_err(unreadable)?;
        // As in libpq, the default host is `localhost` here.
        let host = self.value("host").unwrap_or("localhost").to_owned();
        let login = Address {
            host,
            ..address.clone()
        };
        let found = text.lines().find_map(|line| password_in(line, &login));
        found.ok_or_else(|| missing.to_owned())
    }
}

fn keyword(name: &str) -> Result<&'static str, String> {
    let known = KEYWORDS.map(|(keyword, _)| keyword);
    let found = known.into_iter().find(|keyword| *keyword == name);
    found.ok_or_else(|| format!("has a parameter other than {}", known.join(", ")))
}

/// A value in a connection string, and the text after it; `None` if its quote does not end.
fn split_value(text: &str) -> Option<(String, &str)> {
    let quoted = text.strip_prefix('\'');
    let (mut value, mut characters) = (String::new(), quoted.unwrap_or(text).chars());
    loop {
        match (characters.next(), quoted) {
            (Some('\\'), _) => value.extend(characters.next()),
            (Some('\''), Some(_)) | (None, None) => break,
            (Some(space), None) if space.is_ascii_whitespace() => break,
            (character, _) => value.push(character?),
        }
    }
    Some((value, characters.as_str()))
}

fn pair(keyword: &str, value: &str) -> String {
    match value.contains(|own: char| own.is_whitespace() || "'\\".contains(own)) {
        true => format!(
            "{keyword}='{}'",
            value.replace('\\', "\\\\").replace('\'', "\\'")
        ),
        false => format!("{keyword}={value}"),
    }
}

/// The password of a line `HOST:PORT:DATABASE:USER:PASSWORD`, if the line applies to the login.
fn password_in(line: &str, address: &Address) -> Option<String> {
    let (mut fields, mut characters) = (vec![String::new()], line.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(String::new()),
            '\\' => fields.last_mut()?.push(characters.next().unwrap_or('\\')),
            other => fields.last_mut()?.push(other),
        }
    }
    let port = address.port.to_string();
    let wanted = [&address.host, &port, &address.database, &address.user];
    let mut pairs = fields.iter().zip(wanted);
    let applies = pairs.all(|(field, wanted)| field == "*" || field == wanted);
    fields.into_iter().nth(4).filter(|_| applies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_fills_what_earlier_sources_left_open() {
        let mut parameters = ConnectionParameters::default();
        parameters.add("user", "flag");
        let url = "postgres://ann:p%40ss:w@[::1]:6543/my%20db?sslmode=require";
        parameters.add_url(url).unwrap();
        let address = parameters.address().unwrap();
        assert_eq!((address.host.as_str(), address.port), ("::1", 6543));
        assert_eq!([&address.user, &address.database], ["flag", "my db"]);
        assert_eq!(parameters.password(&address).unwrap(), "p@ss:w");
        assert_eq!(parameters.value("sslmode"), Some("require"));
    }

    #[test]
    fn pairs_have_quotes_and_escapes_and_are_shown_without_the_password() {
        let mut parameters = ConnectionParameters::default();
        parameters
            .add_string(r"port=1 host = db1 password='a \'b://' dbname=my\ db port=2")
            .unwrap();
        assert_eq!(parameters.shown(), "host=db1 port=2 dbname='my db'");
        let mut again = ConnectionParameters::default();
        again.add_string(&parameters.for_server().unwrap()).unwrap();
        assert_eq!(again.value("password"), Some("a 'b://"));
        for text in [
            "password=my secret",
            "password='secret",
            "password=my secret=1",
        ] {
            assert!(
                !again.add_string(text).unwrap_err().contains("secret"),
                "{text}"
            );
        }
    }

    #[test]
    fn no_error_repeats_a_part_of_the_password() {
        for url in [
            "mysql://ann:secret@db1",
            "postgres://ann:secret/secret@db1",
            "postgres://ann:secret?secret@db1",
            "postgres://ann:secret",
            "postgres://ann:secret%ff@db1",
            "postgres://db1?pasword=secret",
        ] {
            let mut parameters = ConnectionParameters::default();
            let address = parameters.add_url(url).and_then(|()| parameters.address());
            assert!(!address.unwrap_err().contains("secret"), "{url}");
        }
    }

    #[test]
    fn a_line_of_the_password_file_has_wildcards_and_escapes() {
        let address = Address::local(5432);
        let password = |line| password_in(line, &address);
        assert_eq!(password(r"*:5432:*:postgres:a\:b\\").unwrap(), r"a:b\");
        assert_eq!(password("*:5433:*:postgres:p"), None);
        assert_eq!(password("*:*:*:*"), None);
    }
}
