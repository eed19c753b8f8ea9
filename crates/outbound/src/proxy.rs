//! Chooses the HTTP proxy for a request, by the same rules as Go's clients.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;

use crate::address::{Address, Target};
use holdfast_base::cidr;
use holdfast_base::text::split_list;
use holdfast_base::url::{UrlParts, is_local_host, with_default_scheme};

/// The proxies in the settings, each as `[http[s]://][user:password@]host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    /// Proxy for all addresses, including local ones.
    pub all: Option<String>,
    /// Proxy for addresses without TLS.
    pub http: Option<String>,
    /// Proxy for addresses with TLS.
    pub https: Option<String>,
    /// Hosts, domains, addresses and networks for which `http` and `https` are not used, separated by commas; `*` for
    /// all.
    pub except: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    pub address: Address,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

impl Proxies {
    /// Returns the proxies in the variables that curl, Go and others read: `HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY`,
    /// also in lower case. An empty variable counts as missing.
    pub fn from_env(get: impl Fn(&str) -> Option<String>) -> Proxies {
        let get = |name: &str| get(name).filter(|value| !value.trim().is_empty());
        let either = |name: &str| get(name).or_else(|| get(&name.to_lowercase()));
        // In a CGI program this variable could come from a header of the request.
        let http = either("HTTP_PROXY").filter(|_| get("REQUEST_METHOD").is_none());
        Proxies { all: None, http, https: either("HTTPS_PROXY"), except: either("NO_PROXY").unwrap_or_default() }
    }

    /// Returns the proxy for an address, if it needs one. The error is the reason why the proxy cannot be used.
    pub fn proxy_for(&self, address: &Address) -> Result<Option<Proxy>, String> {
        let Target::Tcp { tls, host, port } = address.target() else {
            return Ok(None);
        };
        let by_scheme = if *tls { &self.https } else { &self.http };
        let by_scheme = by_scheme.as_ref().filter(|_| !is_local_host(host) && !self.is_excluded(host, *port));
        self.all.as_ref().or(by_scheme).map(|text| Proxy::parse(text)).transpose()
    }

    fn is_excluded(&self, host: &str, port: u16) -> bool {
        let address: Option<IpAddr> = host.parse().ok();
        let host = host.to_ascii_lowercase();
        split_list(&self.except).any(|entry| {
            let entry = entry.to_ascii_lowercase();
            if entry == "*" {
                return true;
            }
            if let (true, Some(address)) = (entry.contains('/'), address) {
                return cidr::block_contains(&entry, address);
            }
            let (name, only) = match entry.rsplit_once(':') {
                Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, port.parse::<u16>().ok()),
                _ => (entry.as_str(), None),
            };
            let name = name.trim_start_matches('[').trim_end_matches(']');
            let named = match name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
                Some(domain) => host.strip_suffix(domain).is_some_and(|start| start.ends_with('.')),
                None => host == name || host.strip_suffix(name).is_some_and(|start| start.ends_with('.')),
            };
            named && only.is_none_or(|only| only == port)
        })
    }
}

impl Proxy {
    fn parse(text: &str) -> Result<Proxy, String> {
        let text = with_default_scheme("http", text);
        // Clients and the log get this error. The text before the last `@` is a password, and the reason may quote it.
        let address = Address::parse(&text).map_err(|reason| match text.rsplit_once('@') {
            None => format!("invalid proxy address {text:?}: {reason}"),
            Some((_, place)) => format!(
                "invalid address of the proxy {place:?}: expected http://USER:PASSWORD@HOST:PORT, with special characters \
                 of the password in percent-encoding"
            ),
        })?;
        let user =
            UrlParts::split(&text).and_then(|url| url.userinfo()).map(|user| Vec::from_iter(percent_decode_str(user)));
        Ok(Proxy { address, authorization: user.map(|user| format!("Basic {}", STANDARD.encode(user))) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen_proxy(proxies: &Proxies, address: &str) -> Option<String> {
        let proxy = proxies.proxy_for(&Address::parse(address).unwrap()).unwrap()?;
        Some(proxy.address.authority())
    }

    #[test]
    fn chooses_the_same_proxy_as_go() {
        let both = |except: &str| Proxies {
            http: Some("plain:3128".into()),
            https: Some("https://tls".into()),
            except: except.into(),
            ..Proxies::default()
        };
        for (except, address, proxy) in [
            ("", "http://a:8200", Some("plain:3128")),
            ("", "https://a:8200", Some("tls:443")),
            ("", "http://localhost:8200", None),
            ("", "http://127.1.2.3:8200", None),
            ("", "https://[::1]:8200", None),
            ("", "unix:///run/a", None),
            ("*", "http://a:8200", None),
            ("b, a", "http://a:8200", None),
            ("example.com", "http://x.example.com", None),
            ("example.com", "http://xexample.com", Some("plain:3128")),
            (".example.com", "http://example.com", Some("plain:3128")),
            (".example.com", "http://x.Example.com", None),
            ("a:8200", "http://a:8200", None),
            ("a:80", "http://a:8200", Some("plain:3128")),
            ("10.0.0.0/8", "http://10.1.2.3", None),
            ("10.0.0.0/8", "http://11.1.2.3", Some("plain:3128")),
            ("10.0.0.0/99", "http://10.1.2.3", Some("plain:3128")),
            ("fd00::/8", "http://[fd01::1]", None),
            ("10.1.2.3", "http://10.1.2.3", None),
            ("::ffff/x,,:,[", "http://a", Some("plain:3128")),
        ] {
            assert_eq!(chosen_proxy(&both(except), address).as_deref(), proxy, "{address} without {except}");
        }
        let all = Proxies { all: Some("http://u%40:p@all:1".into()), ..both("*") };
        assert_eq!(chosen_proxy(&all, "http://localhost").as_deref(), Some("all:1"));
        let proxy = all.proxy_for(&Address::parse("http://a").unwrap()).unwrap().unwrap();
        assert_eq!(proxy.authorization.as_deref(), Some("Basic dUA6cA=="));
        let bad = Proxies { all: Some("socks5://a".into()), ..Proxies::default() };
        assert!(bad.proxy_for(&Address::parse("http://a").unwrap()).is_err());
    }

    #[test]
    fn an_error_does_not_show_the_password() {
        for proxy in ["http://ann:secret/x@proxy:3128", "socks5://ann:secret@proxy:3128", "ann:secret://@proxy:3128"] {
            let proxies = Proxies { http: Some(proxy.into()), ..Proxies::default() };
            let error = proxies.proxy_for(&Address::parse("http://a").unwrap()).unwrap_err();
            assert!(error.contains("proxy:3128") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn reads_the_usual_variables() {
        let get = |name: &str| match name {
            "http_proxy" => Some("a".to_string()),
            "HTTPS_PROXY" => Some("b".to_string()),
            _ => None,
        };
        let expected = Proxies { http: Some("a".into()), https: Some("b".into()), ..Proxies::default() };
        assert_eq!(Proxies::from_env(get), expected);
    }

    /// Some service managers can only empty a variable, not remove it.
    #[test]
    fn an_empty_variable_names_no_proxy() {
        let get = |name: &str| match name {
            "HTTP_PROXY" | "HTTPS_PROXY" | "https_proxy" | "NO_PROXY" => Some(String::new()),
            "http_proxy" => Some("a".to_string()),
            "no_proxy" => Some("b".to_string()),
            _ => None,
        };
        let expected = Proxies { http: Some("a".into()), except: "b".into(), ..Proxies::default() };
        assert_eq!(Proxies::from_env(get), expected);
    }
}
