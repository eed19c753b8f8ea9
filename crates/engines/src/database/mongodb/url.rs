//! Connection strings (MongoDB's manual, "Connection Strings").

use super::ADMIN;
use crate::database::statements::decode_url_part as decode;
use holdfast_outbound::TlsFiles;

/// The most members that a replica set can have.
pub(super) const HOSTS_MAX: usize = 50;

const DEFAULT_PORT: u16 = 27017;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    ScramSha1,
    ScramSha256,
    X509,
}

impl Mechanism {
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::ScramSha1 => "SCRAM-SHA-1",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::X509 => "MONGODB-X509",
        }
    }
}

#[derive(Default)]
pub struct MongoUrl {
    /// Whether the only host is a name whose SRV records list the servers.
    pub(super) is_srv: bool,
    pub(super) srv_service: Option<String>,
    /// Each is `HOST:PORT`, or the path of a Unix socket.
    pub(in crate::database) hosts: Vec<String>,
    /// User and password; may contain `{{username}}` and `{{password}}`.
    pub(super) user: String,
    pub(super) password: String,
    pub(super) database: String,
    pub(super) auth_source: Option<String>,
    pub(super) mechanism: Option<Mechanism>,
    pub(super) replica_set: Option<String>,
    pub(super) is_direct: bool,
    /// `None` if the text does not say.
    pub(in crate::database) has_tls: Option<bool>,
    pub(super) tls_files: TlsFiles,
    /// Parameters that restrict the connection in a way that is not supported.
    pub(in crate::database) unsupported: Vec<String>,
}

impl MongoUrl {
    /// # Errors
    /// If the text is no connection string. The error quotes no value, which could be a part of a password.
    pub fn parse(text: &str) -> Result<MongoUrl, String> {
        let malformed = || "expected mongodb://{{username}}:{{password}}@HOST:PORT/DATABASE".to_string();
        let (is_srv, rest) = match text.split_once("://") {
            Some(("mongodb", rest)) => (false, rest),
            Some(("mongodb+srv", rest)) => (true, rest),
            _ => return Err(malformed()),
        };
        // A password may contain a question mark.
        let login_end = rest.split('/').next().and_then(|start| start.rfind('@')).unwrap_or(0);
        let (place, options) = rest.split_at(rest[login_end..].find('?').map_or(rest.len(), |at| login_end + at));
        let (authority, database) = place.split_once('/').unwrap_or((place, ""));
        let options = options.trim_start_matches('?');
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        if is_srv && hosts.contains([',', ':', '%']) {
            return Err("mongodb+srv needs one host name, without a port".into());
        }
        if hosts.split(',').count() > HOSTS_MAX {
            return Err(format!("expected at most {HOSTS_MAX} hosts"));
        }
        let parse_seed = |host| decode(host).ok().filter(|path| path.starts_with('/')).or_else(|| parse_host(host));
        let mut url = MongoUrl {
            is_srv,
            has_tls: is_srv.then_some(true),
            hosts: hosts.split(',').map(parse_seed).collect::<Option<_>>().ok_or_else(malformed)?,
            user: decode(user)?,
            password: decode(password)?,
            database: decode(if database.is_empty() { ADMIN } else { database })?,
            ..MongoUrl::default()
        };
        for option in options.split(['&', ';']).filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').ok_or("expected NAME=VALUE for each parameter")?;
            url.apply_option(&decode(name)?, decode(value)?)?;
        }
        Ok(url)
    }

    fn apply_option(&mut self, name: &str, value: String) -> Result<(), String> {
        let flag = holdfast_base::flag::parse(&value).ok_or_else(|| format!("expected true or false for {name}"));
        let files = &mut self.tls_files;
        match name.to_lowercase().as_str() {
            "authsource" => self.auth_source = Some(value),
            "authmechanism" => {
                let known = [Mechanism::ScramSha1, Mechanism::ScramSha256, Mechanism::X509];
                self.mechanism = known.into_iter().find(|known| known.name().eq_ignore_ascii_case(&value));
                self.unsupported.extend(self.mechanism.is_none().then(|| name.to_string()));
            }
            "replicaset" => self.replica_set = Some(value).filter(|name| !name.is_empty()),
            "srvservicename" => self.srv_service = Some(value),
            "directconnection" => self.is_direct = flag?,
            "connect" => self.is_direct = value.eq_ignore_ascii_case("direct"),
            "tls" | "ssl" => self.has_tls = Some(flag?),
            "tlsinsecure" | "sslinsecure" => files.skip_verify = flag?,
            "tlscafile" | "sslcertificateauthorityfile" => files.ca_cert = Some(value.into()),
            "tlscertificatefile" => files.client_cert = Some(value.into()),
            "tlsprivatekeyfile" => files.client_key = Some(value.into()),
            "tlscertificatekeyfile" | "sslclientcertificatekeyfile" => {
                (files.client_cert, files.client_key) = (Some(value.clone().into()), Some(value.into()));
            }
            // These only allow more, and other drivers have them.
            "tlsallowinvalidcertificates" | "tlsallowinvalidhostnames" => {}
            "tlsdisableocspendpointcheck" if flag == Ok(true) => {}
            "loadbalanced" if flag == Ok(false) => {}
            other if ["tls", "ssl", "auth", "proxy", "loadbalanced"].iter().any(|start| other.starts_with(start)) => {
                self.unsupported.push(name.to_string());
            }
            // The others concern pools, timeouts, compression, and the reads and writes of applications.
            _ => {}
        }
        Ok(())
    }
}

/// Returns `HOST:PORT`. It is never a path, so no server can direct this one to a Unix socket.
pub(super) fn parse_host(text: &str) -> Option<String> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, DEFAULT_PORT),
    };
    let is_valid = match host.strip_prefix('[') {
        Some(address) => address.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
    };
    is_valid.then(|| format!("{}:{port}", host.to_lowercase()))
}

/// Returns the name or address in `HOST:PORT`.
pub(super) fn host_name(host: &str) -> &str {
    host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_logins_and_options_are_parsed() {
        let url =
            MongoUrl::parse("mongodb://a%40b:{{password}}@One,two:1,[::1],%2Frun%2Fm.sock/?SSL=true;authSource=x")
                .unwrap();
        assert_eq!(url.hosts, ["one:27017", "two:1", "[::1]:27017", "/run/m.sock"]);
        assert_eq!([url.user, url.password, url.database], ["a@b", "{{password}}", "admin"]);
        assert_eq!((url.has_tls, url.auth_source.as_deref()), (Some(true), Some("x")));
        for text in ["mongodb+srv://db.example.com", "mongodb://db?tls=true", "mongodb://a:b?c@db?tls=true"] {
            assert_eq!(MongoUrl::parse(text).unwrap().has_tls, Some(true), "{text}");
        }
    }

    #[test]
    fn no_restriction_is_ignored() {
        for text in [
            "db",
            "mongodb://",
            "mongodb://a:%ff@db",
            "mongodb://db/?tls",
            "mongodb://db/?tls=maybe",
            "mongodb+srv://a:1",
        ] {
            assert!(MongoUrl::parse(text).is_err(), "{text}");
        }
        let url =
            MongoUrl::parse("mongodb://db/?tlsCRLFile=a&authMechanism=GSSAPI&proxyHost=b&retryWrites=true").unwrap();
        assert_eq!(url.unsupported, ["tlsCRLFile", "authMechanism", "proxyHost"]);
    }
}
