//! A request as the core sees it, without HTTP.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};

use holdfast_base::cidr::Cidr;
use holdfast_base::limits::http::JSON_VALUES;
use holdfast_base::secret::Secret;
use holdfast_base::text::json::{JsonError, parse_field};
use holdfast_base::text::split_list;

use super::Upload;
use super::namespace::ResolvedNamespace;
use super::route::Field;

/// The place of [`Request::other_fields`] in the data.
pub(crate) const OTHER_FIELDS: &str = "*";

/// The operation of a request. The engine decides whether a write creates or updates, by checking whether the data
/// exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// A write of data that does not exist yet.
    Create,
    /// GET.
    Read,
    /// POST or PUT.
    Update,
    /// PATCH with a merge patch.
    Patch,
    /// DELETE.
    Delete,
    /// LIST, or GET with `list=true`.
    List,
    /// `?help=1`.
    Help,
    /// SCAN, or GET with `scan=true`: a list that includes the names in all subfolders.
    Scan,
}

impl Operation {
    /// Returns whether this is a write or a deletion.
    pub fn changes(self) -> bool {
        self.writes() || self == Operation::Delete
    }

    /// Returns whether the operation is a create, an update or a patch.
    pub fn writes(self) -> bool {
        matches!(self, Operation::Create | Operation::Update | Operation::Patch)
    }

    /// Returns whether the operation is a list or a scan.
    pub fn lists(self) -> bool {
        matches!(self, Operation::List | Operation::Scan)
    }
}

/// The client that sent the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Client {
    /// The client's IP address as text; empty for a unix socket.
    pub address: Arc<str>,
    pub port: u16,
    /// The endpoints that the client's listener serves without a token.
    pub access: ListenerAccess,
    /// The certificates that the client has sent, in DER, its own first. The client has the private key of its own
    /// certificate; nothing else was checked. A standby forwards them separately (`http::forward`).
    #[serde(skip)]
    pub certificates: Arc<[Vec<u8>]>,
}

/// The endpoints that a listener serves to every client, with or without a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ListenerAccess {
    /// `sys/metrics`.
    pub metrics: bool,
    /// `sys/in-flight-req`.
    pub in_flight_requests: bool,
}

#[derive(Clone, Debug)]
pub struct Request {
    /// A UUID, which the answer contains as `request_id`.
    pub id: String,
    pub operation: Operation,
    /// The canonical path without `/v1/`, as returned by [`crate::policy::path`].
    pub path: String,
    /// The fields of a write's body, or the query parameters of another operation.
    pub data: Map<String, Value>,
    /// Names of the fields in the wrong place: in the query of a write, or in the body of another operation. Only the
    /// [options](super::options) among them are in `data`.
    pub misplaced: Vec<String>,
    /// The fields whose defaults the functions below return in place of `None`. Only the pipeline sets this.
    pub defaults: &'static [Field],
    /// The client's token; `None` if it sent none.
    pub token: Option<Secret>,
    /// The value of `X-Vault-Wrap-TTL`.
    pub wrap_ttl: Option<Duration>,
    pub client: Client,
    /// Headers that the core may read, by lower-case name.
    pub headers: BTreeMap<String, String>,
    /// Only the pipeline sets this. `None` stands for the root namespace.
    pub resolved_namespace: Option<Arc<ResolvedNamespace>>,
    /// The body as a stream, if the path accepts that instead of fields in `data`.
    pub upload: Option<Upload>,
}

impl Request {
    /// Returns a request that the server makes itself, without a client.
    pub fn internal(path: &str) -> Request {
        Request {
            id: String::new(),
            operation: Operation::Update,
            path: path.to_string(),
            data: Map::new(),
            misplaced: Vec::new(),
            defaults: &[],
            token: None,
            wrap_ttl: None,
            client: Client::default(),
            headers: BTreeMap::new(),
            resolved_namespace: None,
            upload: None,
        }
    }

    /// Returns the same request with other fields.
    pub fn with_data(&self, data: Map<String, Value>) -> Request {
        Request {
            id: self.id.clone(),
            operation: self.operation,
            path: self.path.clone(),
            data,
            misplaced: self.misplaced.clone(),
            defaults: self.defaults,
            token: self.token.clone(),
            wrap_ttl: self.wrap_ttl,
            client: self.client.clone(),
            headers: self.headers.clone(),
            resolved_namespace: self.resolved_namespace.clone(),
            upload: self.upload.clone(),
        }
    }

    /// Returns a field as the client sent it. The row of the endpoint must declare the field.
    pub fn field(&self, name: &str) -> Option<&Value> {
        super::contract::report_undeclared_field(self, name);
        self.data.get(name)
    }

    /// Returns the fields that the row does not declare, if its operation takes them.
    pub fn other_fields(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.data.get(OTHER_FIELDS).and_then(Value::as_object).into_iter().flatten()
    }

    fn default_of(&self, name: &str) -> Option<&'static str> {
        self.defaults.iter().find(|field| field.name == name)?.applied_default()
    }

    /// Returns a request of the server itself that has only these fields of this request.
    pub fn with_only_fields(&self, names: &[&str]) -> Request {
        let given = names.iter().filter_map(|name| Some((name.to_string(), self.field(name)?.clone())));
        Request { data: given.collect(), ..Request::internal(&self.path) }
    }

    /// Returns the TTL for the wrapped answer, or `None` if it is not wrapped.
    pub fn requested_wrap_ttl(&self) -> Option<Duration> {
        self.wrap_ttl.filter(|ttl| !ttl.is_zero())
    }

    /// Returns a string field of the body, or `None` if it is absent or null.
    ///
    /// # Errors
    /// If the field is neither a string nor a number or boolean. The error names the field.
    pub fn text(&self, field: &str) -> Result<Option<String>, super::Error> {
        match self.field(field) {
            None | Some(Value::Null) => Ok(self.default_of(field).map(String::from)),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(Value::Number(number)) => Ok(Some(number.to_string())),
            Some(Value::Bool(value)) => Ok(Some(value.to_string())),
            Some(_) => Err(super::Error::field(field, "expected a string")),
        }
    }

    /// Like [`Request::text`], for a field that the function cannot do without.
    ///
    /// # Errors
    /// Also if the field is missing or empty.
    pub fn required_text(&self, field: &str) -> Result<String, super::Error> {
        self.text(field)?.filter(|text| !text.is_empty()).ok_or_else(|| super::field_rules::missing_error(field))
    }

    /// Returns a boolean field of the body. Also accepts the strings and numbers that Go's `ParseBool` accepts. As in
    /// Vault, an empty string is false.
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn flag(&self, field: &str) -> Result<Option<bool>, super::Error> {
        let text = match self.field(field) {
            None | Some(Value::Null) => return Ok(self.default_of(field).map(|text| text == "true")),
            Some(Value::Bool(value)) => return Ok(Some(*value)),
            Some(Value::String(text)) => text.clone(),
            Some(Value::Number(number)) => number.to_string(),
            Some(_) => return Err(super::Error::field(field, "expected a boolean")),
        };
        match holdfast_base::flag::parse(&text) {
            None if text.is_empty() => Ok(Some(false)),
            None => Err(super::Error::field(field, "expected a boolean")),
            flag => Ok(flag),
        }
    }

    /// Returns a whole number of the body. Also accepts a string.
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn integer(&self, field: &str) -> Result<Option<i64>, super::Error> {
        let default = || Ok(self.default_of(field).and_then(|text| text.parse().ok()));
        let text = match self.field(field) {
            None | Some(Value::Null) => return default(),
            Some(Value::String(text)) if text.is_empty() => return default(),
            Some(Value::String(text)) => text.clone(),
            Some(Value::Number(number)) => number.to_string(),
            Some(_) => return Err(super::Error::field(field, "expected a whole number")),
        };
        text.parse().map(Some).map_err(|_| super::Error::field(field, "expected a whole number"))
    }

    /// Returns a duration of the body: a number of seconds, also as a string, or Go's form (`1h30m`), also with days
    /// (`30d`).
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn duration(&self, field: &str) -> Result<Option<Duration>, super::Error> {
        match self.text(field)? {
            None => Ok(None),
            Some(text) if text.is_empty() => Ok(self.default_of(field).and_then(holdfast_base::duration::parse)),
            Some(text) => holdfast_base::duration::parse(&text)
                .map(Some)
                .ok_or_else(|| super::Error::field(field, "expected a duration such as 300, \"300s\" or \"1h\"")),
        }
    }

    /// Returns a list of strings of the body: an array, one string with commas, or one number.
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn list(&self, field: &str) -> Result<Option<Vec<String>>, super::Error> {
        match self.field(field) {
            None | Some(Value::Null) => {
                Ok(self.default_of(field).map(|text| split_list(text).map(String::from).collect()))
            }
            Some(Value::Number(number)) => Ok(Some(vec![number.to_string()])),
            Some(Value::String(text)) if text.split(',').nth(JSON_VALUES).is_some() => {
                Err(super::Error::field(field, &format!("exceeds the limit of {JSON_VALUES} entries")))
            }
            // A script with unset variables sends `,`. As in Vault, that is no empty list, which often lifts a limit.
            Some(Value::String(text)) if !text.is_empty() && split_list(text).next().is_none() => {
                Ok(Some(vec![String::new()]))
            }
            Some(Value::String(text)) => Ok(Some(split_list(text).map(String::from).collect())),
            Some(Value::Array(values)) => values
                .iter()
                .map(|value| match value {
                    Value::String(text) => Ok(text.clone()),
                    Value::Number(number) => Ok(number.to_string()),
                    _ => Err(super::Error::field(field, "expected a list of strings")),
                })
                .collect::<Result<_, _>>()
                .map(Some),
            // Lua encodes an empty list like this.
            Some(Value::Object(object)) if object.is_empty() => Ok(Some(Vec::new())),
            Some(_) => Err(super::Error::field(field, "expected a list of strings")),
        }
    }

    /// Returns a list of address blocks (CIDR) of the body, which may have the same forms as for [`Request::list`].
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn cidrs(&self, field: &str) -> Result<Option<Vec<Cidr>>, super::Error> {
        let Some(given) = self.list(field)? else { return Ok(None) };
        let parsed = given.iter().map(|text| Cidr::parse(text)).collect::<Result<_, _>>();
        parsed.map(Some).map_err(|error| super::Error::field(field, &error.to_string()))
    }

    /// Returns an object of the body. The command line sends texts instead: `KEY=VALUE`, also several times, or JSON.
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn map(&self, field: &str) -> Result<Option<Map<String, Value>>, super::Error> {
        let pair = |text: &str| text.split_once('=').map(|(key, value)| (key.to_string(), Value::from(value)));
        let given = match self.field(field) {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::String(text)) if text.trim().is_empty() => Some(Map::new()),
            Some(Value::String(text)) if text.trim_start().starts_with('{') => match parse_field(text) {
                Err(JsonError::Syntax(_)) => None,
                parsed => Some(parsed.map_err(|limit| super::Error::field(field, &limit.to_string()))?),
            },
            Some(Value::String(text)) => pair(text).map(|pair| Map::from_iter([pair])),
            Some(Value::Array(texts)) if !texts.is_empty() => texts.iter().map(|text| pair(text.as_str()?)).collect(),
            Some(value) => as_object(value).map(Cow::into_owned),
        };
        given.map(Some).ok_or_else(|| super::Error::field(field, "expected an object, or KEY=VALUE"))
    }

    /// Returns an object of strings of the body, which may have the same forms as for [`Request::map`]. A null in it becomes
    /// an empty string.
    ///
    /// # Errors
    /// If the value is of another kind. The error names the field.
    pub fn text_map(&self, field: &str) -> Result<Option<BTreeMap<String, String>>, super::Error> {
        let Some(given) = self.map(field)? else { return Ok(None) };
        let text = |(key, value): (String, Value)| match value {
            Value::Null => Ok((key, String::new())),
            Value::String(text) => Ok((key, text)),
            Value::Number(number) => Ok((key, number.to_string())),
            Value::Bool(flag) => Ok((key, flag.to_string())),
            _ => Err(super::Error::field(field, "expected an object of strings")),
        };
        given.into_iter().map(text).collect::<Result<_, _>>().map(Some)
    }
}

/// Returns a value as an object. An empty list becomes an empty object, because PHP encodes an empty object like that.
pub fn as_object(value: &Value) -> Option<Cow<'_, Map<String, Value>>> {
    match value {
        Value::Object(object) => Some(Cow::Borrowed(object)),
        Value::Array(list) if list.is_empty() => Some(Cow::Owned(Map::new())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_empty_flag_is_false() {
        let data = Map::from_iter([("deletion_allowed".to_string(), json!(""))]);
        assert_eq!(Request { data, ..Request::internal("") }.flag("deletion_allowed"), Ok(Some(false)));
    }

    #[test]
    fn pairs_have_several_forms() {
        let read = |value: Value| {
            let data = Map::from_iter([("metadata".to_string(), value)]);
            Request { data, ..Request::internal("") }.text_map("metadata").map(|map| map.map(|map| json!(map)))
        };
        for given in [
            json!({"team": "QA", "url": "a=b"}),
            json!(["team=QA", "url=a=b"]),
            json!(r#"{"team": "QA", "url": "a=b"}"#),
        ] {
            assert_eq!(read(given.clone()), Ok(Some(json!({"team": "QA", "url": "a=b"}))), "{given}");
        }
        assert_eq!(read(json!("team=QA,b=c")), Ok(Some(json!({"team": "QA,b=c"}))));
        for empty in [json!({}), json!([]), json!("")] {
            assert_eq!(read(empty), Ok(Some(json!({}))));
        }
        let broad = read(json!(format!("{{{}}}", vec![r#""a":1"#; 100_001].join(",")))).unwrap_err();
        assert!(broad.to_string().contains("more than 100000 values"), "{broad}");
        for unfit in [json!("team"), json!(["team"]), json!("{"), json!(1), json!({"a": {}}), json!([["a=b"]])] {
            assert!(read(unfit.clone()).is_err(), "{unfit}");
        }
    }
}
