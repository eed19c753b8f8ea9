//! Reads the requests and endpoints of `tests/differential/` and of the backends, and the list of intended differences.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

use super::compare::Observed;
use crate::support::{backends, root};

/// Contents of all files.
pub struct Book {
    pub areas: Vec<Area>,
    pub groups: Vec<Group>,
    /// The differences of the kind `request`.
    pub differences: Vec<Difference>,
    /// The differences that the generated comparison checks.
    pub generated: Vec<Difference>,
}

/// The requests of an area in their order.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Area {
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub is_of_backend: bool,
    /// Whether the servers start without initialisation, instead of in development mode.
    #[serde(default)]
    pub new: bool,
    /// Reason why Vault does not get the requests.
    pub without_vault: Option<String>,
    /// Reason why only Vault gets the requests. It would call a cloud, so the test has a network with loopback only.
    pub only_vault: Option<String>,
    /// Whether the requests need `moto` as AWS: see [`super::cloud::start_moto`].
    #[serde(default)]
    pub moto: bool,
    /// Values for `{{name}}` at the start.
    #[serde(default)]
    pub given: BTreeMap<String, String>,
    pub requests: Vec<Request>,
}

/// A request. `{{name}}` stands for a value of an earlier answer, which each server has for itself.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Method and path. The path is below `/v1/` unless it begins with a slash.
    pub send: String,
    /// The body, exactly as it is sent.
    #[serde(default)]
    pub body: String,
    /// The token. Empty means no token.
    #[serde(default = "root_token")]
    pub token: String,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Values that later requests need: a name, and a JSON pointer into the answer.
    #[serde(default)]
    pub keep: BTreeMap<String, String>,
    /// Depth of the comparison.
    #[serde(default)]
    pub compare: Depth,
}

/// Depth of a comparison of two answers.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Depth {
    /// Status and headers.
    Status,
    /// Also the names and types of the body's top-level fields.
    Top,
    /// Also the names and types of the fields below them.
    Shape,
    /// Also all values.
    #[default]
    Values,
}

/// Endpoints in one section of the report.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    pub title: String,
    pub endpoints: Vec<Endpoint>,
}

/// An endpoint of OpenBao or Holdfast.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Endpoint {
    /// `{name}` stands for one segment, `{name...}` for one or more.
    pub path: String,
    /// GET, POST (which includes PUT), PATCH, DELETE, LIST, SCAN.
    pub verbs: String,
    /// Reason why Holdfast does not have the endpoint.
    pub missing: Option<String>,
    /// Reason why OpenBao does not have the endpoint.
    pub extra: Option<String>,
}

/// An entry of `excuses.toml`. `tests/comparison/README.md` describes the keys.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Difference {
    pub kind: Output,
    pub server: Option<Peer>,
    pub scope: Vec<String>,
    /// For a request, as [`Request::shown`] writes it.
    #[serde(default = "any_input")]
    pub inputs: Vec<String>,
    pub at: Vec<String>,
    pub fields: Option<String>,
    pub peer: Option<String>,
    pub own: Option<String>,
    #[serde(default)]
    pub verdict: Kind,
    pub why: String,
    pub allows: Option<String>,
    pub refuses: Option<String>,
}

/// The output that differs. These tests check requests, and `tests/comparison/` checks the others.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Output {
    Request,
    Field,
    Blank,
    Grant,
    Audit,
    Metric,
    Command,
}

/// A server that Holdfast is compared with.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub enum Peer {
    OpenBao,
    Vault,
}

/// Importance of a difference for users.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Better,
    #[default]
    Different,
    Missing,
}

impl Book {
    pub fn read() -> Book {
        #[derive(Deserialize)]
        struct Endpoints {
            group: Vec<Group>,
        }
        #[derive(Deserialize)]
        struct Differences {
            #[serde(default)]
            difference: Vec<Difference>,
        }
        let shared = root().join("tests/differential");
        let area = |file: PathBuf| {
            let name = file.file_stem().expect("a name").to_string_lossy().into_owned();
            Area { name, is_of_backend: !file.starts_with(&shared), ..backends::read_toml(&file) }
        };
        let folders = [shared.clone()].into_iter().chain(backends::find_all("differential"));
        let files = folders.flat_map(|folder| backends::list(&folder)).filter(|file| !file.ends_with("endpoints.toml"));
        let all = merged::<Differences>("tests/comparison/excuses.toml").difference;
        let (differences, generated) = all.into_iter().partition(|known| known.kind == Output::Request);
        Book {
            areas: files.map(area).collect(),
            groups: merged::<Endpoints>("tests/differential/endpoints.toml").group,
            differences,
            generated,
        }
    }

    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.groups.iter().flat_map(|group| &group.endpoints)
    }

    /// Returns the endpoint of a request, or `None` if neither server has this path or verb.
    pub fn endpoint(&self, request: &Request) -> Option<&Endpoint> {
        let path = request.send.split(' ').nth(1)?;
        let path = path.split('?').next().unwrap_or_default().trim_end_matches('/');
        let serves = |endpoint: &&Endpoint| endpoint.verbs.split_whitespace().any(|verb| verb == request.verb());
        best(self.endpoints().filter(serves), path)
    }

    /// Returns the endpoint of a path with any verb.
    pub fn endpoint_at(&self, path: &str) -> Option<&Endpoint> {
        best(self.endpoints(), path.trim_end_matches('/'))
    }
}

/// Returns the matching endpoint with the most literal segments.
fn best<'a>(endpoints: impl Iterator<Item = &'a Endpoint>, path: &str) -> Option<&'a Endpoint> {
    let literal = |endpoint: &&Endpoint| endpoint.path.split('/').filter(|part| !part.starts_with('{')).count();
    endpoints.filter(|endpoint| fits(&endpoint.path, path)).max_by_key(literal)
}

/// Whether a path matches a pattern.
pub fn fits(pattern: &str, path: &str) -> bool {
    let (first, others) = pattern.split_once('/').map_or((pattern, None), |(first, others)| (first, Some(others)));
    let (segment, rest) = path.split_once('/').map_or((path, None), |(segment, rest)| (segment, Some(rest)));
    let here = match first.starts_with('{') {
        true => !segment.is_empty(),
        false => first == segment,
    };
    let many = first.ends_with("...}");
    let alone = match (others, rest) {
        (None, None) => true,
        (Some(others), Some(rest)) => fits(others, rest),
        _ => false,
    };
    here && (alone || many && rest.is_some_and(|rest| fits(pattern, rest)))
}

impl Request {
    /// Returns method, path, headers, a token other than the root token, and body, as `excuses.toml` names a
    /// request.
    pub fn shown(&self) -> String {
        let mut shown = self.send.clone();
        for (name, value) in &self.headers {
            shown.push_str(&format!(" {name}: {value}"));
        }
        if self.token != root_token() {
            shown.push_str(&format!(" token: {}", if self.token.is_empty() { "none" } else { &self.token }));
        }
        if !self.body.is_empty() {
            shown.push_str(&format!(" {}", self.body));
        }
        shown
    }

    /// Returns the method and the path to send.
    pub fn line(&self) -> (&str, String) {
        let (method, path) = self.send.split_once(' ').expect("a method and a path");
        match path.starts_with('/') {
            true => (method, path.to_string()),
            false => (method, format!("/v1/{path}")),
        }
    }

    /// Returns the verb in the endpoint's list.
    pub fn verb(&self) -> &str {
        match self.send.split(' ').next().unwrap_or_default() {
            "GET" | "HEAD" if self.send.contains("list=true") => "LIST",
            "GET" | "HEAD" if self.send.contains("scan=true") => "SCAN",
            "GET" | "HEAD" => "GET",
            "POST" | "PUT" => "POST",
            other => other,
        }
    }
}

impl Difference {
    /// Whether the difference applies to an area.
    pub fn is_in(&self, area: &str) -> bool {
        self.scope.iter().any(|pattern| glob(pattern, area))
    }

    pub fn is_everywhere(&self) -> bool {
        self.scope == ["*"]
    }

    /// Whether the difference may be one from this server.
    pub fn is_from(&self, peer: Peer) -> bool {
        self.server.is_none_or(|from| from == peer)
    }

    /// Whether the difference applies to a request.
    pub fn is_about(&self, area: &str, request: &Request) -> bool {
        let shown = request.shown();
        self.is_in(area) && self.inputs.iter().any(|pattern| glob(pattern, &shown))
    }

    /// Whether the observed difference is this one.
    pub fn explains(&self, observed: &Observed) -> bool {
        let value = |pattern: &Option<String>, value: &str| pattern.as_ref().is_none_or(|pattern| glob(pattern, value));
        let mut fields = self.fields.as_deref().unwrap_or("FIELD").split_whitespace();
        fields.any(|field| self.at.iter().any(|at| glob(&at.replace("FIELD", field), &observed.at)))
            && value(&self.peer, &observed.peer)
            && value(&self.own, &observed.own)
    }
}

/// Whether the text matches the pattern, in which `*` stands for any text.
pub fn glob(pattern: &str, text: &str) -> bool {
    let Some((head, mut rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    while let Some((part, after)) = rest.split_once('*') {
        let Some(at) = text.find(part) else { return false };
        (text, rest) = (&text[at + part.len()..], after);
    }
    text.ends_with(rest)
}

fn merged<T: serde::de::DeserializeOwned>(shared: &str) -> T {
    serde_json::from_value(backends::read_merged(shared)).unwrap_or_else(|error| panic!("{shared}: {error}"))
}

fn any_input() -> Vec<String> {
    vec!["*".to_string()]
}

fn root_token() -> String {
    "{{root}}".to_string()
}

#[test]
fn globs_and_paths() {
    for (pattern, text, expected) in [
        ("a*c", "abc", true),
        ("a*c", "ab", false),
        ("*", "", true),
        ("a", "a", true),
        ("*b*", "abc", true),
        ("a*b*", "ac", false),
    ] {
        assert_eq!(glob(pattern, text), expected, "{pattern} {text}");
    }
    for (pattern, path, expected) in [
        ("sys/mounts/{path...}", "sys/mounts/a/b", true),
        ("sys/mounts/{path...}/tune", "sys/mounts/a/b/tune", true),
        ("sys/mounts/{path}", "sys/mounts/a/b", false),
        ("sys/mounts", "sys/mounts/a", false),
        ("{path...}", "a", true),
    ] {
        assert_eq!(fits(pattern, path), expected, "{pattern} {path}");
    }
}
