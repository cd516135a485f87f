//! Host rules: which clients may log in, and what they must prove. They have the syntax of `pg_hba.conf`. The
//! first rule that matches decides, and a client that none matches is refused.

use std::net::IpAddr;

use pontoon_base::error::{SqlError, SqlState};

use super::role::Roles;

/// The rules until a superuser sets others.
const DEFAULT_RULES: &str = "\
host    all postgres localhost trust
host    all all      localhost scram-if-set
hostssl all all      all       scram-sha-256";

/// What a rule demands of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthMethod {
    Trust,
    Reject,
    Scram,
    /// [`Self::Scram`] for a role that has a password, and otherwise [`Self::Trust`].
    ScramIfSet,
}

/// What a rule demands of a client's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateDemand {
    /// The authority for clients has signed it.
    Signed,
    /// Also, its common name is the role's.
    Named,
}

/// An item of a list of databases or roles.
#[derive(Clone, Debug)]
pub struct ListedName {
    pub text: String,
    /// A quoted name is no keyword.
    is_quoted: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Addresses {
    All,
    Loopback,
    /// An address and a mask.
    Network(IpAddr, IpAddr),
}

/// A line of the rules.
#[derive(Clone, Debug)]
pub struct HostRule {
    /// From 1.
    pub line: i32,
    /// `host`, `hostssl`, `hostnossl` or `local`. There is no Unix socket, so the last matches no client.
    pub connection: String,
    pub databases: Vec<ListedName>,
    pub users: Vec<ListedName>,
    /// `None` for `local`.
    pub addresses: Option<Addresses>,
    pub method: AuthMethod,
    pub method_name: String,
    pub certificate: Option<CertificateDemand>,
}

/// A client that asks to log in.
#[derive(Clone, Copy, Debug)]
pub struct LoginRequest<'a> {
    /// Its role.
    pub user: &'a str,
    /// Its database.
    pub database: &'a str,
    /// Its address.
    pub address: IpAddr,
    /// It uses TLS.
    pub is_encrypted: bool,
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::CONFIG_FILE_ERROR, message)
}

/// The fields of a line, each a list of names that commas separate.
fn fields(line: &str) -> Vec<Vec<ListedName>> {
    let (mut fields, mut continues) = (Vec::<Vec<ListedName>>::new(), false);
    let mut chars = line.chars().peekable();
    while let Some(first) = chars.peek().copied().filter(|c| *c != '#') {
        if first.is_whitespace() || matches!(first, ',' | '\u{feff}') {
            continues |= first == ',';
            chars.next();
            continue;
        }
        let (mut text, mut is_in_quotes) = (String::new(), false);
        while let Some(c) =
            chars.next_if(|c| is_in_quotes || !(c.is_whitespace() || matches!(c, ',' | '#')))
        {
            match c {
                '"' if is_in_quotes && chars.next_if_eq(&'"').is_some() => text.push(c),
                '"' => is_in_quotes = !is_in_quotes,
                _ => text.push(c),
            }
        }
        let name = ListedName {
            text,
            is_quoted: first == '"',
        };
        match fields.last_mut().filter(|_| std::mem::take(&mut continues)) {
            Some(list) => list.push(name),
            None => fields.push(vec![name]),
        }
    }
    fields
}

/// Reads the fields of a rule in turn.
struct RuleFields(std::vec::IntoIter<Vec<ListedName>>);

impl RuleFields {
    fn list(&mut self, what: &str) -> Result<Vec<ListedName>, SqlError> {
        let list = self
            .0
            .next()
            .ok_or_else(|| invalid(format!("end-of-line before {what}")))?;
        match list
            .iter()
            .any(|name| !name.is_quoted && name.text.starts_with(['@', '/']))
        {
            true => Err(SqlError::unsupported(
                "a file or a regular expression in a host rule",
            )),
            false => Ok(list),
        }
    }

    fn word(&mut self, what: &str) -> Result<String, SqlError> {
        match <[ListedName; 1]>::try_from(self.list(what)?) {
            Ok([only]) => Ok(only.text),
            Err(_) => Err(invalid(format!("multiple values specified for {what}"))),
        }
    }

    fn addresses(&mut self) -> Result<Addresses, SqlError> {
        let text = self.word("IP address specification")?;
        let (address, bits) = text.split_once('/').unzip();
        let address: IpAddr = match address.unwrap_or(&text) {
            "all" if bits.is_none() => return Ok(Addresses::All),
            "localhost" if bits.is_none() => return Ok(Addresses::Loopback),
            name if bits.is_none() && name.parse::<IpAddr>().is_err() => {
                return Err(SqlError::unsupported("a host name in a host rule")
                    .with_hint("Write an address with its prefix length, as in 10.0.0.0/8."));
            }
            address => address
                .parse()
                .map_err(|_| invalid(format!("invalid IP address \"{address}\"")))?,
        };
        let mask = match (bits.map(str::parse::<u32>), address) {
            (None, _) => self.word("netmask specification")?.parse().ok(),
            (Some(Ok(bits @ ..=32)), IpAddr::V4(_)) => Some(IpAddr::V4(
                (!u32::MAX.checked_shr(bits).unwrap_or(0)).into(),
            )),
            (Some(Ok(bits @ ..=128)), IpAddr::V6(_)) => Some(IpAddr::V6(
                (!u128::MAX.checked_shr(bits).unwrap_or(0)).into(),
            )),
            (Some(_), _) => None,
        };
        let mask = mask.filter(|mask: &IpAddr| mask.is_ipv4() == address.is_ipv4());
        let mask =
            mask.ok_or_else(|| invalid(format!("invalid CIDR mask in address \"{text}\"")))?;
        Ok(Addresses::Network(address, mask))
    }

    fn rule(mut self, line: i32) -> Result<HostRule, SqlError> {
        let connection = self.word("connection type")?;
        if !matches!(
            connection.as_str(),
            "host" | "hostssl" | "hostnossl" | "local"
        ) {
            return Err(invalid(format!("invalid connection type \"{connection}\"")));
        }
        let (databases, users) = (
            self.list("database specification")?,
            self.list("role specification")?,
        );
        let addresses = (connection != "local")
            .then(|| self.addresses())
            .transpose()?;
        let method_name = self.word("authentication method")?;
        let mut certificate = None;
        let method = match method_name.as_str() {
            "trust" => AuthMethod::Trust,
            "reject" => AuthMethod::Reject,
            "peer" if addresses.is_none() => AuthMethod::Reject,
            // PostgreSQL too uses SCRAM under `md5` if the stored password is a verifier.
            "scram-sha-256" | "md5" => AuthMethod::Scram,
            "scram-if-set" => AuthMethod::ScramIfSet,
            "cert" => {
                certificate = Some(CertificateDemand::Named);
                AuthMethod::Trust
            }
            "password" | "ident" | "peer" | "gss" | "sspi" | "pam" | "bsd" | "ldap" | "radius" => {
                return Err(SqlError::unsupported(format!(
                    "authentication method \"{method_name}\""
                )));
            }
            _ => {
                return Err(invalid(format!(
                    "invalid authentication method \"{method_name}\""
                )));
            }
        };
        for option in self.0.flatten() {
            match option.text.as_str() {
                "clientcert=verify-full" => certificate = Some(CertificateDemand::Named),
                "clientcert=verify-ca" => {
                    certificate = certificate.or(Some(CertificateDemand::Signed))
                }
                option => {
                    return Err(SqlError::unsupported(format!(
                        "authentication option \"{option}\""
                    )));
                }
            }
        }
        if certificate.is_some() && connection != "hostssl" {
            return Err(invalid(
                "client certificates can only be checked on \"hostssl\" connections".into(),
            ));
        }
        Ok(HostRule {
            line,
            connection,
            databases,
            users,
            addresses,
            method,
            method_name,
            certificate,
        })
    }
}

/// Parses rules.
///
/// # Errors
/// `F0000` or `0A000`, with the line as the detail.
pub fn parse(text: &str) -> Result<Vec<HostRule>, SqlError> {
    let text = text.replace("\r\n", "\n");
    let mut rules = Vec::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let fields = fields(line);
        if !fields.is_empty() {
            let rule = RuleFields(fields.into_iter()).rule(number);
            rules.push(rule.map_err(|e| e.with_detail(format!("Line {number}: {}", line.trim())))?);
        }
    }
    Ok(rules)
}

impl Addresses {
    fn contains(self, client: IpAddr) -> bool {
        use IpAddr::{V4, V6};
        match (self, client.to_canonical()) {
            (Self::All, _) => true,
            (Self::Loopback, client) => client.is_loopback(),
            (Self::Network(V4(network), V4(mask)), V4(client)) => client & mask == network & mask,
            (Self::Network(V6(network), V6(mask)), V6(client)) => client & mask == network & mask,
            (Self::Network(..), _) => false,
        }
    }
}

impl HostRule {
    fn matches(&self, request: &LoginRequest<'_>, roles: &Roles) -> bool {
        let LoginRequest {
            user,
            database,
            address,
            is_encrypted,
        } = *request;
        let is_member_of = |group: &str| match (roles.named(user), roles.named(group)) {
            (Ok(user), Ok(group)) => roles
                .reached_from(user.oid, false, None)
                .contains(&group.oid),
            _ => false,
        };
        let is_database = |name: &ListedName| match (name.text.as_str(), name.is_quoted) {
            ("all", false) => true,
            ("sameuser", false) => database == user,
            ("samerole" | "samegroup", false) => is_member_of(database),
            ("replication", false) => false,
            (name, _) => name == database,
        };
        let is_user = |name: &ListedName| match (name.text.as_str(), name.is_quoted) {
            ("all", false) => true,
            (name, false) if let Some(group) = name.strip_prefix('+') => is_member_of(group),
            (name, _) => name == user,
        };
        self.connection != if is_encrypted { "hostnossl" } else { "hostssl" }
            && self
                .addresses
                .is_some_and(|addresses| addresses.contains(address))
            && self.databases.iter().any(is_database)
            && self.users.iter().any(is_user)
    }
}

impl Roles {
    /// The rules in force.
    pub fn host_rules(&self) -> Result<Vec<HostRule>, SqlError> {
        parse(self.login.host_rules.as_deref().unwrap_or(DEFAULT_RULES))
    }

    /// The rule that decides about a client.
    pub fn rule_for(&self, request: &LoginRequest<'_>) -> Result<Option<HostRule>, SqlError> {
        Ok(self
            .host_rules()?
            .into_iter()
            .find(|rule| rule.matches(request, self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_decides() {
        let mut roles = Roles::clone(&Roles::built_in());
        let rules = "\u{feff}local all all peer\r\n\
            host \"all\",replication all all trust # only a database of that name\r\n\
            hostnossl sameuser all 10.1.0.0 255.255.0.0 reject\r\
            hostssl a, b +pg_read_all_stats 10.0.0.0/8 cert\n\
            host all \"+odd \"\"name\" fe80::/10 md5\n\
            host all all 0.0.0.0/0 scram-sha-256";
        roles.login.host_rules = Some(rules.to_owned());
        let line = |user, database, address: &str, is_encrypted| {
            let address = address.parse().unwrap();
            let rule = roles.rule_for(&LoginRequest {
                user,
                database,
                address,
                is_encrypted,
            });
            rule.unwrap().map(|rule| rule.line)
        };
        assert_eq!(line("u", "all", "::1", false), Some(2));
        assert_eq!(line("u", "replication", "::1", false), None);
        assert_eq!(line("u", "u", "::ffff:10.1.2.3", false), Some(3));
        assert_eq!(line("u", "u", "10.1.2.3", true), Some(6));
        assert_eq!(line("u", "u", "10.2.2.3", false), Some(6));
        assert_eq!(line("pg_monitor", "b", "10.2.2.3", true), Some(4));
        assert_eq!(line("pg_monitor", "b", "11.2.2.3", true), Some(6));
        assert_eq!(line("postgres", "b", "10.2.2.3", true), Some(6));
        assert_eq!(line("+odd \"name", "b", "fe81::7", true), Some(5));
    }

    #[test]
    fn a_wrong_line_is_named() {
        for (line, state) in [
            ("host all all", "F0000"),
            ("host all all 10.0.0.0/33 trust", "F0000"),
            ("host all all 10.0.0.1 trust", "F0000"),
            ("host all all all scram", "F0000"),
            ("host all all all cert", "F0000"),
            ("host all all db.example trust", "0A000"),
            ("host all @admins all reject", "0A000"),
            ("hostssl all all all cert map=m", "0A000"),
        ] {
            let error = parse(&format!("# rules\n{line}")).unwrap_err();
            assert_eq!(error.state.code(), state, "{line}");
            assert_eq!(error.detail, Some(format!("Line 2: {line}")));
        }
    }
}
