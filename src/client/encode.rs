//! Percent-encodes paths and queries like Go's `net/url`, so that messages and logged URLs look like those of other
//! clients.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

// The characters that are encoded in each part of a URL.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Encodes a path (RFC 3986, section 3.3) without its slashes.
pub fn path(text: &str) -> String {
    utf8_percent_encode(text, IN_PATH).to_string()
}

/// Encodes query parameters as a form, sorted by key.
pub fn query(parameters: &[(String, String)]) -> String {
    let mut sorted: Vec<_> = parameters.iter().collect();
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    let form = |text: &str| utf8_percent_encode(text, IN_QUERY).to_string().replace("%20", "+");
    let pairs: Vec<String> = sorted.iter().map(|(key, value)| format!("{}={}", form(key), form(value))).collect();
    pairs.join("&")
}

/// Decodes a query or form; invalid escapes stay as they are.
pub fn pairs(query: &str) -> Vec<(String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn encodes_like_go() {
        assert_eq!(super::path("a b/%2f?x=1"), "a%20b/%252f%3Fx=1");
        assert_eq!(super::path("-_.~$&+,/:;=@"), "-_.~$&+,/:;=@");
        assert_eq!(super::pairs("a=%+1%z+"), [("a".into(), "% 1%z ".into())]);
        assert_eq!(super::path("é"), "%C3%A9");
        let pairs = vec![("a".to_string(), "é +%&=".to_string()), ("b".to_string(), String::new())];
        assert_eq!(super::pairs(&super::query(&pairs)), pairs);
        assert_eq!(super::pairs("a=%zz%4&&b"), [("a".into(), "%zz%4".into()), ("b".into(), String::new())]);
        let pairs = [("version".to_string(), "1".to_string()), ("a".to_string(), "b c&".to_string())];
        assert_eq!(super::query(&pairs), "a=b+c%26&version=1");
    }
}
