//! Reads `raft/peers.json`, in which operators list the remaining members and their addresses, as with Vault and OpenBao.

use serde_json::{Map, Value};

use holdfast_base::text;
use holdfast_base::url::{self, UrlParts};

/// Maximum size of the file in bytes.
const FILE_BYTES_MAX: usize = 256 << 10;

const EXAMPLE: &str = r#"[{"id": "NODE_ID", "address": "HOST:8201"}]"#;

/// An entry of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedPeer {
    /// The operator's `node_id`.
    pub(crate) label: String,
    /// `host:port` of the cluster port. It is not checked: a wrong one leads to no member.
    pub(crate) address: Option<String>,
    pub(crate) non_voter: bool,
}

/// Parses the file. An address without a port gets that of `own_address`.
pub(crate) fn parse(bytes: &[u8], own_address: &str) -> Result<Vec<ListedPeer>, String> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    let text = text::decode(bytes).map_err(|error| error.to_string())?;
    let entries: Vec<Map<String, Value>> =
        serde_json::from_str(&text).map_err(|error| format!("{error}; expected a list like {EXAMPLE}"))?;
    let own_port = url::split_port(own_address).1.unwrap_or_default();
    let parse_entry = |(entry, number): (&Map<String, Value>, usize)| {
        // Vault ignores the case of these names.
        let field = |name: &str| entry.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        let Some(label) = field("id").and_then(Value::as_str) else {
            return Err(format!("entry {number} has no \"id\" in quotes; expected a list like {EXAMPLE}"));
        };
        Ok(ListedPeer {
            label: label.to_string(),
            address: field("address").and_then(Value::as_str).and_then(|text| host_and_port(text.trim(), own_port)),
            non_voter: field("non_voter") == Some(&Value::Bool(true)),
        })
    };
    entries.iter().zip(1..).map(parse_entry).collect()
}

/// People also paste `cluster_addr`, which is a URL.
fn host_and_port(text: &str, default_port: &str) -> Option<String> {
    let url = url::with_default_scheme("https", text);
    let (host, port) = UrlParts::split(&url)?.host_and_port();
    (!host.is_empty()).then(|| format!("{host}:{}", port.unwrap_or(default_port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_people_save_them() {
        let text = "[\r\n  {\"ID\": \"a\", \"Address\": \"a:1\", \"non_voter\": true, \"note\": 1}\r\n]\r\n";
        let marked = format!("\u{feff}{text}");
        let expected = vec![ListedPeer { label: "a".into(), address: Some("a:1".into()), non_voter: true }];
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(parse(&bytes, "b:2").as_ref(), Ok(&expected));
        }
    }

    #[test]
    fn an_address_may_be_a_url_or_lack_its_port() {
        for (written, expected) in [
            (r#""https://a.example:1/""#, Some("a.example:1")),
            (r#"" 10.0.0.1:1 ""#, Some("10.0.0.1:1")),
            (r#""a""#, Some("a:2")),
            (r#""[fd00::1]:1""#, Some("[fd00::1]:1")),
            (r#""https://[fd00::1]""#, Some("[fd00::1]:2")),
            (r#""""#, None),
            ("null", None),
        ] {
            let listed = parse(format!(r#"[{{"id": "a", "address": {written}}}]"#).as_bytes(), "[::1]:2").unwrap();
            assert_eq!(listed[0].address.as_deref(), expected, "{written}");
        }
    }

    #[test]
    fn a_refusal_shows_the_expected_form() {
        for text in ["", r#"["a:1"]"#, r#"{"id": "a"}"#, r#"[{"id": 1}]"#, r#"[{"id": "a"},]"#, "[]\nEOF"] {
            assert!(parse(text.as_bytes(), "b:2").unwrap_err().ends_with(EXAMPLE), "{text}");
        }
        assert!(parse(&vec![b' '; FILE_BYTES_MAX + 1], "b:2").unwrap_err().contains("more than"));
    }
}
