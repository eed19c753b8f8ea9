//! A client's settings, and how environment variables set them.

use std::path::PathBuf;
use std::time::Duration;

use super::rate::RateLimit;
use holdfast_base::secret::Secret;
use holdfast_outbound::{Proxies, TlsFiles};

/// Settings of a [`super::Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    pub address: String,
    /// Token for the header `X-Vault-Token`, which is left out if the token is empty.
    pub token: Secret,
    /// Value of the header `X-Vault-Namespace`.
    pub namespace: Option<String>,
    /// Value of the header `X-Vault-Wrap-Ttl`.
    pub wrap_ttl: Option<String>,
    /// Each value is sent as a header `X-Vault-Mfa`.
    pub mfa: Vec<String>,
    /// Whether to send the header `X-Vault-Policy-Override`.
    pub policy_override: bool,
    pub headers: Vec<(String, String)>,
    /// TLS files for verifying the server and for the client's certificate.
    pub tls: TlsFiles,
    /// Deadline of a request including its retries.
    pub timeout: Duration,
    /// Maximum number of retries of a request (see [`super`]).
    pub max_retries: u32,
    /// Pause before the first retry, unless the server asks for another time. The second pause is twice as long, and
    /// so on. Up to half of the pause is added at random.
    pub retry_wait: Duration,
    /// Whether redirects are returned instead of followed.
    pub disable_redirects: bool,
    pub proxies: Proxies,
    /// Maximum size of an answer in bytes; a longer answer is an error.
    pub answer_bytes_max: usize,
    /// Maximum number of requests per second; `None` for no limit.
    pub rate_limit: Option<RateLimit>,
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            address: "https://127.0.0.1:8200".to_string(),
            token: Secret::default(),
            namespace: None,
            wrap_ttl: None,
            mfa: Vec::new(),
            policy_override: false,
            headers: Vec::new(),
            tls: TlsFiles::default(),
            timeout: Duration::from_secs(60),
            max_retries: 2,
            retry_wait: Duration::from_secs(1),
            disable_redirects: false,
            proxies: Proxies::default(),
            answer_bytes_max: 512 * 1024 * 1024,
            rate_limit: None,
        }
    }
}

impl ClientConfig {
    /// Returns the settings for `address`, with defaults for the rest.
    pub fn at(address: impl Into<String>) -> ClientConfig {
        ClientConfig { address: address.into(), ..ClientConfig::default() }
    }

    /// Gets a refusal for a request that needs approval. Nobody would run it later, and each attempt would add one.
    pub(crate) fn never_ask_for_approval(&mut self) {
        self.headers.push((holdfast_base::limits::approvals::HEADER.into(), "never".into()));
    }

    /// Reads the client's variables. `get("ADDR")` must return the full name and the value of the variable that applies
    /// (see [`crate::cli::env`]). Errors name the variable.
    pub fn from_env(get: impl Fn(&str) -> Option<(String, String)>) -> Result<ClientConfig, String> {
        // Variables are often filled from files that end with a newline; none of these values contains one.
        let get = |name: &str| get(name).map(|(name, value)| (name, value.trim_end_matches(['\r', '\n']).to_string()));
        let text = |name: &str| get(name).map(|(_, value)| value);
        let mut config = ClientConfig::default();
        if let Some(address) = text("AGENT_ADDR").or_else(|| text("ADDR")) {
            config.address = address;
        }
        if let Some(token) = text("TOKEN") {
            config.token = Secret::from(token.trim());
        }
        config.namespace = text("NAMESPACE");
        // Invalid values are sent unchanged, and the server refuses them.
        config.wrap_ttl = text("WRAP_TTL").map(|text| match holdfast_base::duration::parse(&text) {
            Some(ttl) if !ttl.is_zero() => holdfast_base::duration::format_like_go(ttl),
            _ => text,
        });
        config.mfa = text("MFA").into_iter().collect();
        config.tls = TlsFiles {
            ca_cert: text("CACERT").map(PathBuf::from),
            ca_cert_bytes: text("CACERT_BYTES").map(String::into_bytes),
            ca_path: text("CAPATH").map(PathBuf::from),
            client_cert: text("CLIENT_CERT").map(PathBuf::from),
            client_key: text("CLIENT_KEY").map(PathBuf::from),
            client_pem: match (text("CLIENT_CERT_BYTES"), text("CLIENT_KEY_BYTES")) {
                (None, None) => None,
                (Some(cert), Some(key)) => Some((cert.into_bytes(), key.into_bytes())),
                _ => return Err("both client cert and client key must be provided".to_string()),
            },
            server_name: text("TLS_SERVER_NAME"),
            skip_verify: read_bool_variable(&get, "SKIP_VERIFY")?,
            any_name: false,
        };
        if config.tls.client_cert.is_some() != config.tls.client_key.is_some() {
            return Err("both client cert and client key must be provided".to_string());
        }
        if let Some((name, text)) = get("CLIENT_TIMEOUT") {
            let timeout = holdfast_base::duration::parse(&text).ok_or_else(|| format!("could not parse {name:?}"))?;
            // Zero means no limit.
            config.timeout = if timeout.is_zero() { FOREVER } else { timeout };
        }
        if let Some((name, text)) = get("MAX_RETRIES") {
            config.max_retries = text.trim().parse().map_err(|_| format!("could not parse {name}: {text:?}"))?;
        }
        if let Some((name, text)) = get("RATE_LIMIT") {
            let limit = RateLimit::parse(&text);
            config.rate_limit = Some(limit.ok_or_else(|| format!("{name} was provided but incorrectly formatted"))?);
        }
        if let (Some((name, _)), true) = (get("SRV_LOOKUP"), read_bool_variable(&get, "SRV_LOOKUP")?) {
            return Err(format!("{name} is not supported: give the address with its port"));
        }
        config.disable_redirects = read_bool_variable(&get, "DISABLE_REDIRECTS")?;
        config.proxies.all = text("PROXY_ADDR").or_else(|| text("HTTP_PROXY"));
        Ok(config)
    }
}

fn read_bool_variable(get: &impl Fn(&str) -> Option<(String, String)>, name: &str) -> Result<bool, String> {
    let Some((name, value)) = get(name) else {
        return Ok(false);
    };
    holdfast_base::flag::parse(&value).ok_or_else(|| format!("could not parse {name}"))
}

const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<ClientConfig, String> {
        ClientConfig::from_env(|name| {
            let (_, value) = pairs.iter().find(|(known, _)| *known == name)?;
            Some((format!("BAO_{name}"), value.to_string()))
        })
    }

    #[test]
    fn every_variable_has_an_effect() {
        let config = read(&[
            ("ADDR", "http://a"),
            ("AGENT_ADDR", "http://agent"),
            ("TOKEN", " t\r\n"),
            ("NAMESPACE", "ns\n"),
            ("WRAP_TTL", "30"),
            ("MFA", "m:1"),
            ("CACERT", "/ca.pem"),
            ("CACERT_BYTES", "pem"),
            ("CAPATH", "/ca"),
            ("CLIENT_CERT", "/c.pem"),
            ("CLIENT_KEY", "/k.pem"),
            ("CLIENT_CERT_BYTES", "c"),
            ("CLIENT_KEY_BYTES", "k"),
            ("TLS_SERVER_NAME", "name"),
            ("SKIP_VERIFY", "1"),
            ("CLIENT_TIMEOUT", "5m"),
            ("MAX_RETRIES", "7"),
            ("RATE_LIMIT", "10:20"),
            ("DISABLE_REDIRECTS", "true"),
            ("HTTP_PROXY", "http://old"),
            ("PROXY_ADDR", "http://proxy"),
        ]);
        let config = config.unwrap();
        assert_eq!(config.address, "http://agent");
        assert!(config.token.constant_time_eq(b"t"));
        assert_eq!((config.namespace.as_deref(), config.wrap_ttl.as_deref()), (Some("ns"), Some("30s")));
        assert_eq!(config.mfa, ["m:1"]);
        let tls = &config.tls;
        let path = |path: &Option<PathBuf>| path.as_ref().unwrap().display().to_string();
        assert_eq!([path(&tls.ca_cert), path(&tls.ca_path)], ["/ca.pem", "/ca"]);
        assert_eq!([path(&tls.client_cert), path(&tls.client_key)], ["/c.pem", "/k.pem"]);
        assert_eq!(tls.ca_cert_bytes.as_deref(), Some(&b"pem"[..]));
        assert_eq!(tls.client_pem, Some((b"c".to_vec(), b"k".to_vec())));
        assert_eq!((tls.server_name.as_deref(), tls.skip_verify), (Some("name"), true));
        assert_eq!((config.timeout, config.max_retries), (Duration::from_secs(300), 7));
        assert_eq!(config.rate_limit, Some(RateLimit { per_second: 10.0, burst: 20 }));
        assert_eq!((config.disable_redirects, config.proxies.all.as_deref()), (true, Some("http://proxy")));
        assert_eq!(read(&[("CLIENT_TIMEOUT", "0")]).unwrap().timeout, FOREVER);
    }

    #[test]
    fn errors_name_the_wrong_variable() {
        for (name, value, message) in [
            ("CLIENT_TIMEOUT", "x", "could not parse \"BAO_CLIENT_TIMEOUT\""),
            ("MAX_RETRIES", "-1", "could not parse BAO_MAX_RETRIES: \"-1\""),
            ("SKIP_VERIFY", "x", "could not parse BAO_SKIP_VERIFY"),
            ("DISABLE_REDIRECTS", "x", "could not parse BAO_DISABLE_REDIRECTS"),
            ("RATE_LIMIT", "10:x", "BAO_RATE_LIMIT was provided but incorrectly formatted"),
            ("SRV_LOOKUP", "x", "could not parse BAO_SRV_LOOKUP"),
            ("SRV_LOOKUP", "1", "BAO_SRV_LOOKUP is not supported: give the address with its port"),
            ("CLIENT_CERT", "/x", "both client cert and client key must be provided"),
            ("CLIENT_KEY_BYTES", "x", "both client cert and client key must be provided"),
        ] {
            assert_eq!(read(&[(name, value)]).unwrap_err(), message);
        }
    }
}
