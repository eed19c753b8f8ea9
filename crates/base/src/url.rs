//! Splits URLs (RFC 3986, section 3). Nothing is decoded, normalised or refused here, unlike in the crate `url`: signatures
//! and redirect URIs depend on the exact text, and stored settings have forms such as an IPv6 address without brackets.

/// The parts of `scheme://authority/path?query#fragment`. It lacks `Debug`, because the authority may contain a password.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct UrlParts<'a> {
    /// In the case in which it was written.
    pub scheme: &'a str,
    /// Everything after `://`.
    pub after_scheme: &'a str,
    /// `user:password@host:port`.
    pub authority: &'a str,
    /// Path, query and fragment.
    pub after_authority: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Returns `None` if the text has no scheme.
    pub fn split(text: &'a str) -> Option<UrlParts<'a>> {
        let (scheme, after_scheme) = text.split_once("://")?;
        let end = after_scheme.find(['/', '?', '#']).unwrap_or(after_scheme.len());
        let (authority, after_authority) = after_scheme.split_at(end);
        Some(UrlParts { scheme, after_scheme, authority, after_authority })
    }

    /// Returns `None` unless the scheme is `http` or `https`, in lower case.
    pub fn split_http(text: &'a str) -> Option<UrlParts<'a>> {
        UrlParts::split(text).filter(|url| matches!(url.scheme, "http" | "https"))
    }

    /// Returns `user:password`.
    pub fn userinfo(&self) -> Option<&'a str> {
        self.authority.rsplit_once('@').map(|(userinfo, _)| userinfo)
    }

    /// An IPv6 address keeps its brackets.
    pub fn host_and_port(&self) -> (&'a str, Option<&'a str>) {
        split_port(self.authority.rsplit('@').next().unwrap_or_default())
    }

    pub fn path(&self) -> &'a str {
        self.path_and_query().split('?').next().unwrap_or_default()
    }

    pub fn path_and_query(&self) -> &'a str {
        self.after_authority.split('#').next().unwrap_or_default()
    }
}

/// Splits `host:port` at its last colon, unless that is between the brackets of an IPv6 address.
pub fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (text, None),
    }
}

/// Returns whether a host is this machine: by its name, its address, or the path of a Unix socket.
pub fn is_local_host(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.starts_with('/') || host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|it| it.is_loopback())
}

/// Returns the URL for a setting that may be a URL or only a host.
pub fn with_default_scheme(scheme: &str, text: &str) -> String {
    if UrlParts::split(text).is_some() { text.to_string() } else { format!("{scheme}://{text}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_text() {
        for (text, userinfo, host, path, path_and_query) in [
            ("HTTP://A", None, ("A", None), "", ""),
            ("https://u:p@q@a:1/b/../%41?c=/d#e", Some("u:p@q"), ("a", Some("1")), "/b/../%41", "/b/../%41?c=/d"),
            ("ldap://[::1]/", None, ("[::1]", None), "/", "/"),
            ("ldap://[::1]:389", None, ("[::1]", Some("389")), "", ""),
            ("http://a:?b=http://c@d/e", None, ("a", Some("")), "", "?b=http://c@d/e"),
            ("http://a#@b/c", None, ("a", None), "", ""),
            ("unix:///run/a", None, ("", None), "/run/a", "/run/a"),
        ] {
            let url = UrlParts::split(text).expect(text);
            assert_eq!((url.userinfo(), url.host_and_port()), (userinfo, host), "{text}");
            assert_eq!((url.path(), url.path_and_query()), (path, path_and_query), "{text}");
        }
        assert_eq!(["a:1", "http://a"].map(|text| with_default_scheme("https", text)), ["https://a:1", "http://a"]);
    }

    proptest::proptest! {
        #[test]
        fn no_text_is_lost(text in r"[aé:/]{0,4}://[aé1:/?#@\[\]]{0,16}") {
            let url = UrlParts::split(&text).unwrap();
            let (host, port) = url.host_and_port();
            let userinfo = url.userinfo().map(|userinfo| format!("{userinfo}@")).unwrap_or_default();
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            assert_eq!([url.scheme, "://", &userinfo, host, &port, url.after_authority].concat(), text);
        }
    }
}
