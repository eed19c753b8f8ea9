//! Parses connection strings of PostgreSQL, in both forms that `libpq` accepts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::statements::decode_url_part;

/// Address, login and settings from a connection string. Texts may contain `{{username}}` and `{{password}}`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConnectTarget {
    /// Host names, IP addresses or folders of Unix sockets, each with its port.
    pub hosts: Vec<(String, u16)>,
    pub user: String,
    pub password: String,
    pub database: String,
    pub mode: SslMode,
    /// Whether the text has chosen `mode`.
    pub names_mode: bool,
    /// PEM files: trusted certificates, and the client's certificate and key.
    pub ca_cert: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    /// Query with which a host shows that it accepts changes, and the expected answer (`target_session_attrs`).
    pub writable: Option<(&'static str, &'static str)>,
    /// Settings for the session, such as `search_path`.
    pub settings: BTreeMap<String, String>,
    /// Login methods that the server may ask for, or with `!` those that it may not (`require_auth`); empty for all.
    methods: Vec<String>,
    /// Whether the login must prove that nobody is between both ends of TLS (`channel_binding=require`).
    pub binds_channel: bool,
    pub needs_tls13: bool,
    /// Names of the given parameters of [`UNSUPPORTED`], and of restrictions with an unknown value.
    pub unsupported: Vec<&'static str>,
}

impl ConnectTarget {
    /// Returns whether the server may ask for a login method, by its name in `require_auth`.
    pub fn allows_method(&self, method: &str) -> bool {
        let is_listed = self.methods.iter().any(|listed| listed == method);
        let is_not_excluded = |listed: &String| listed.strip_prefix('!').is_some_and(|excluded| excluded != method);
        (is_listed || self.methods.iter().all(is_not_excluded)) && (!self.binds_channel || method == SCRAM)
    }
}

pub(super) const SCRAM: &str = "scram-sha-256";

/// Encryption and verification of a connection (`sslmode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SslMode {
    Never,
    /// Encrypts if the server supports it.
    Prefer,
    /// Encrypts. Verifies the certificate's authority, but not its name, if trusted certificates are given.
    Require,
    /// Verifies the certificate's authority, but not its name.
    VerifyAuthority,
    Verify,
}

/// Reads `postgresql://user:password@host:port/database?sslmode=...`, or `host=... port=... sslmode=...`.
///
/// # Errors
/// If the text has neither form. The error contains no values, which may be secret.
pub(super) fn parse(text: &str) -> Result<ConnectTarget, String> {
    let url = text.strip_prefix("postgresql://").or(text.strip_prefix("postgres://"));
    let mut words = match url {
        Some(url) => url_to_keywords(url).map_err(|reason| format!("connection_url: {reason}"))?,
        None => parse_keywords(text).ok_or("connection_url: expected postgresql://... or host=...")?,
    };
    let mut take = |name: &str| words.remove(name).filter(|value| !value.is_empty());
    let ca_cert = take("sslrootcert");
    let trusts_system = ca_cert.as_deref() == Some("system");
    let mode = take("sslmode");
    let usual = if take("requiressl").as_deref() == Some("1") { "require" } else { "prefer" };
    let names_mode = mode.is_some() || trusts_system || usual == "require";
    let mode = match mode.as_deref().unwrap_or(usual) {
        // Anybody can get a certificate from a public CA, so its name must be right.
        _ if trusts_system => SslMode::Verify,
        "disable" => SslMode::Never,
        "allow" | "prefer" => SslMode::Prefer,
        "require" => SslMode::Require,
        "verify-ca" => SslMode::VerifyAuthority,
        "verify-full" => SslMode::Verify,
        other => return Err(format!("connection_url: unknown sslmode {other:?}")),
    };
    let ports = take("port").unwrap_or_default();
    let mut ports = ports.split(',').map(|port| if port.is_empty() { Ok(5432) } else { port.parse::<u16>() });
    let mut port = 5432;
    let mut hosts = Vec::new();
    for host in take("host").unwrap_or_else(|| "localhost".into()).split(',') {
        // A single port applies to all hosts.
        if let Some(next) = ports.next() {
            port = next.map_err(|_| "connection_url: a port is not a number from 0 to 65535")?;
        }
        hosts.push((host.to_string(), port));
    }
    let mut unsupported: Vec<_> = (UNSUPPORTED.iter())
        .filter(|(name, harmless)| take(name).is_some_and(|value| !harmless.contains(&value.as_str())))
        .map(|(name, _)| *name)
        .collect();
    // A typing error in the value must not lift the restriction.
    let mut is_strictest = |name: &'static str, strictest: &str, others: &[&str]| {
        let value = take(name).unwrap_or_default().to_ascii_lowercase();
        if !value.is_empty() && value != strictest && !others.contains(&value.as_str()) {
            unsupported.push(name);
        }
        value == strictest
    };
    let binds_channel = is_strictest("channel_binding", "require", &["disable", "prefer"]);
    let needs_tls13 = is_strictest("ssl_min_protocol_version", "tlsv1.3", &["tlsv1", "tlsv1.1", "tlsv1.2"]);
    let methods = take("require_auth");
    let (database, dbname) = (take("database"), take("dbname"));
    Ok(ConnectTarget {
        unsupported,
        methods: methods.iter().flat_map(|list| list.split(',')).map(|method| method.trim().to_string()).collect(),
        binds_channel,
        needs_tls13,
        hosts,
        user: take("user").unwrap_or_default(),
        password: take("password").unwrap_or_default(),
        // `database` is the name in pgx.
        database: database.or(dbname).unwrap_or_default(),
        mode,
        names_mode,
        ca_cert: ca_cert.filter(|_| !trusts_system).map(PathBuf::from),
        client_cert: take("sslcert").map(PathBuf::from),
        client_key: take("sslkey").map(PathBuf::from),
        writable: match take("target_session_attrs").as_deref() {
            Some("read-write") => Some(("SHOW transaction_read_only", "off")),
            Some("primary") => Some(("SELECT pg_catalog.pg_is_in_recovery()", "f")),
            // The other values choose servers that may refuse every change, so they have no effect.
            _ => None,
        },
        settings: words.into_iter().filter(|(name, _)| !HARMLESS.contains(&name.as_str())).collect(),
    })
}

/// Parameters that restrict the server or the connection in a way that is not supported, each with the values that
/// restrict nothing.
const UNSUPPORTED: [(&str, &[&str]); 8] = [
    ("gssencmode", &["disable", "prefer"]),
    ("hostaddr", &[]),
    ("requirepeer", &[]),
    ("service", &[]),
    ("servicefile", &[]),
    ("sslcertmode", &["allow"]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
];

/// The other parameters for clients (libpq's documentation, "Parameter Key Words", and those of pgx), with the reasons why
/// they may be ignored. The server receives all parameters that are in neither list and that [`parse`] does not read.
const HARMLESS: &[&str] = &[
    // Times, pools and caches: this server has its own.
    "connect_timeout",
    "description_cache_capacity",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "min_read_buffer_size",
    "pool_health_check_period",
    "pool_max_conn_idle_time",
    "pool_max_conn_lifetime",
    "pool_max_conn_lifetime_jitter",
    "pool_max_conns",
    "pool_min_conns",
    "statement_cache_capacity",
    "statement_cache_mode",
    // Variants of the protocol, which protect nothing.
    "client_encoding",
    "default_query_exec_mode",
    "fallback_application_name",
    "max_protocol_version",
    "min_protocol_version",
    "prefer_simple_protocol",
    "replication",
    "ssl_max_protocol_version",
    "sslcompression",
    "sslkeylogfile",
    "sslnegotiation",
    "sslsni",
    // Other credentials: a login that needs them fails.
    "gssdelegation",
    "gsslib",
    "krbspn",
    "krbsrvname",
    "oauth_client_id",
    "oauth_client_secret",
    "oauth_issuer",
    "oauth_scope",
    "passfile",
    "scram_client_key",
    "scram_server_key",
    "sslinline",
    "sslpassword",
];

/// Returns the parts of a URL by the names of the matching keywords.
fn url_to_keywords(url: &str) -> Result<BTreeMap<String, String>, String> {
    let (place, settings) = url.split_once('?').unwrap_or((url, ""));
    let (place, database) = place.split_once('/').unwrap_or((place, ""));
    let (login, hosts) = place.rsplit_once('@').unwrap_or(("", place));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (mut names, mut ports) = (Vec::new(), Vec::new());
    for host in hosts.split(',') {
        // A colon within brackets belongs to an IPv6 address.
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) if !port.ends_with(']') => (name, port),
            _ => (host, ""),
        };
        names.push(decode_url_part(name)?);
        ports.push(port);
    }
    let mut words: BTreeMap<String, String> = [
        ("host", names.join(",")),
        ("port", ports.join(",")),
        ("user", decode_url_part(user)?),
        ("password", decode_url_part(password)?),
        ("dbname", decode_url_part(database)?),
    ]
    .map(|(name, value)| (name.to_string(), value))
    .into();
    for (name, value) in settings.split('&').filter_map(|setting| setting.split_once('=')) {
        words.insert(name.to_string(), decode_url_part(value)?);
    }
    Ok(words)
}

/// Reads `name=value` pairs. A value may be in single quotes, with a backslash before a quote or a backslash.
fn parse_keywords(text: &str) -> Option<BTreeMap<String, String>> {
    let mut words = BTreeMap::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let (quoted, mut value, mut end, mut escaped) = (after.starts_with('\''), String::new(), after.len(), false);
        for (at, c) in after.char_indices().skip(usize::from(quoted)) {
            match c {
                _ if escaped => {
                    value.push(c);
                    escaped = false;
                }
                '\\' => escaped = true,
                '\'' if quoted => {
                    end = at + 1;
                    break;
                }
                c if !quoted && c.is_whitespace() => {
                    end = at;
                    break;
                }
                c => value.push(c),
            }
        }
        words.insert(name.trim().to_string(), value);
        rest = after[end..].trim_start();
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_target() {
        for (text, mode) in [
            (
                "postgresql://{{username}}:{{password}}@db:5433/app?sslmode=verify-full&connect_timeout=5",
                SslMode::Verify,
            ),
            ("postgres://{{username}}:{{password}}@db:5433/app", SslMode::Prefer),
            ("postgres://{{username}}:{{password}}@db:5433/app?sslmode=verify-ca", SslMode::VerifyAuthority),
            ("host=db port=5433 user={{username}} password='{{password}}' dbname=app sslmode=disable", SslMode::Never),
            (
                r"sslmode='require' host = db port=5433 dbname='app' user={{username}} password={{password}}",
                SslMode::Require,
            ),
        ] {
            let target = parse(text).unwrap();
            assert_eq!((target.hosts, target.mode), (vec![("db".into(), 5433)], mode), "{text}");
            let login = (target.user.as_str(), target.password.as_str(), target.database.as_str());
            assert_eq!(login, ("{{username}}", "{{password}}", "app"), "{text}");
        }
        assert_eq!(parse("host=a,b target_session_attrs=primary").unwrap().writable.unwrap().1, "f");
        let settings = parse("host=a connect_timeout=5 search_path=app").unwrap().settings;
        assert_eq!(settings, BTreeMap::from([("search_path".to_string(), "app".to_string())]));
        let of_pgx = "prefer_simple_protocol=true&statement_cache_mode=describe&statement_cache_capacity=0";
        assert_eq!(parse(&format!("postgres://a/app?{of_pgx}")).unwrap().settings, BTreeMap::new());
        let system = parse("host=a sslrootcert=system").unwrap();
        assert_eq!((system.mode, system.ca_cert), (SslMode::Verify, None));
        let many = parse("postgres://a,[::1]:6000,%2Frun%2Fpg/x").unwrap().hosts;
        assert_eq!(many, [("a".into(), 5432), ("[::1]".into(), 6000), ("/run/pg".into(), 5432)]);
        assert_eq!(parse(r"host=a password='it\'s a \\'").unwrap().password, r"it's a \");
        for wrong in ["db", "host=a port=x", "host=a sslmode=maybe"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn restrictions_are_read() {
        let target = parse("host=a database=app requiressl=1 ssl_min_protocol_version=TLSv1.3").unwrap();
        assert_eq!((target.database.as_str(), target.mode, target.needs_tls13), ("app", SslMode::Require, true));
        let target = parse("host=a sslcrl=/a gssencmode=require sslcertmode=allow").unwrap();
        assert_eq!((target.unsupported, target.settings.len()), (vec!["gssencmode", "sslcrl"], 0));
        let mistyped = parse("host=a channel_binding=required ssl_min_protocol_version=1.3").unwrap();
        assert_eq!(mistyped.unsupported, ["channel_binding", "ssl_min_protocol_version"]);
        for (restriction, allowed) in [
            ("", vec!["none", "password", "md5", SCRAM]),
            ("require_auth=md5,scram-sha-256", vec!["md5", SCRAM]),
            ("require_auth=!password,!none", vec!["md5", SCRAM]),
            ("require_auth=gss", vec![]),
            ("channel_binding=require", vec![SCRAM]),
        ] {
            let target = parse(&format!("host=a {restriction}")).unwrap();
            let methods = ["none", "password", "md5", SCRAM].into_iter().filter(|method| target.allows_method(method));
            assert_eq!(methods.collect::<Vec<_>>(), allowed, "{restriction}");
        }
    }
}
