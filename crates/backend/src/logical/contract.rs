//! The part of a row that the pipeline enforces for every endpoint: how its path may be spelled, which fields its
//! function sees and needs, and which values they may have.

use std::borrow::Cow;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;

use serde_json::Value;

use super::route::{Field, FieldKind, SELECTORS};
use super::{Error, Operation, Request, Result, options, pattern};
use holdfast_base::limits::fields::{self as limits, Size};

/// The path and the fields of a row.
#[derive(Clone, Copy, Debug)]
pub struct EndpointContract {
    /// See [`Endpoint::path`](super::Endpoint::path).
    pub path: &'static str,
    /// See [`Endpoint::fields`](super::Endpoint::fields).
    pub fields: &'static [Field],
}

impl EndpointContract {
    /// Returns whether `path`, which matches the row, ends with a slash that the function does not see.
    pub fn ignores_trailing_slash(self, path: &str) -> bool {
        path.ends_with('/') && !self.path.ends_with("...}")
    }

    /// Returns the positions of the segments whose case the function ignores, counted from the start of the whole
    /// path. The path consists of `mount`, which ends with a slash, and `rest`, which matches the row.
    pub fn caseless_segments(self, mount: &str, rest: &str) -> Vec<usize> {
        let mut segments = Vec::new();
        if !self.fields.iter().any(|field| field.ignores_case) {
            return segments;
        }
        let mut at = mount.matches('/').count();
        for part in self.path.split('/') {
            let length = match part.ends_with("...}") {
                true => 1 + rest.matches('/').count().saturating_sub(self.path.matches('/').count()),
                false => 1,
            };
            let name = part.strip_prefix('{').map(|name| name.trim_end_matches(['.', '}']));
            if self.fields.iter().any(|field| field.ignores_case && Some(field.name) == name) {
                segments.extend(at..at + length);
            }
            at += length;
        }
        segments
    }

    /// Returns the request as the function may see it: without the fields that the row does not declare.
    ///
    /// # Errors
    /// 400 if a field exceeds the limit of its kind or has a value that it does not list, if an update lacks a required field,
    /// if a write sets a field that is not supported, or for an [option](options) that would be ignored.
    pub fn filter_request(self, request: &Request) -> Result<Cow<'_, Request>> {
        options::check(self, request)?;
        if self.field("*").is_some() {
            return Ok(Cow::Borrowed(request));
        }
        if let Some(trimmed) = self.trim_ids(request)? {
            return self.filter_request(&trimmed).map(|filtered| Cow::Owned(filtered.into_owned()));
        }
        let mut has_others = false;
        for (name, value) in &request.data {
            match self.field(name) {
                Some(field @ Field { unsupported: Some(_), .. }) => {
                    if request.operation.writes() {
                        field.check_supported(value)?;
                    }
                }
                Some(field) => check_size(field, value, field.kind.limit())?,
                None if self.declares_field(name) => {}
                None => has_others = true,
            }
        }
        let updates = matches!(request.operation, Operation::Create | Operation::Update);
        let has_rule = |field: &&Field| field.required && updates || !field.values.is_empty();
        for field in self.fields.iter().filter(has_rule) {
            if field.is_checked_by_function || self.is_parameter(field.name) {
                continue;
            }
            if field.required && updates {
                field.check_present(request)?;
            }
            if !field.values.is_empty() {
                field.check_value(request)?;
            }
        }
        if !has_others {
            return Ok(Cow::Borrowed(request));
        }
        let declared = request.data.iter().filter(|(name, _)| self.declares_field(name));
        Ok(Cow::Owned(request.with_data(declared.map(|(name, value)| (name.clone(), value.clone())).collect())))
    }

    /// Returns `None` if no id has blank space around it.
    fn trim_ids(self, request: &Request) -> Result<Option<Request>> {
        let mut data = None;
        for field in self.fields.iter().filter(|field| field.is_trimmed) {
            // Policies have seen the path as it is.
            let is_padded =
                || request.path.trim_end_matches('/').ends_with(char::is_whitespace) || request.path.contains("/ ");
            if self.is_parameter(field.name) && is_padded() {
                return Err(Error::field(field.name, "has blank space at its start or end: remove it"));
            }
            if let Some(id) = request.data.get(field.name).and_then(|given| field.trim(given)) {
                data.get_or_insert_with(|| request.data.clone()).insert(field.name.into(), id);
            }
        }
        Ok(data.map(|data| request.with_data(data)))
    }

    /// # Errors
    /// 400 if a field that does not carry the user's data exceeds `limit`.
    pub fn check_fields(self, request: &Request, limit: Size) -> Result<()> {
        let mut given = request.data.iter().filter_map(|(name, value)| Some((self.field(name)?, value)));
        given.try_for_each(|(field, value)| check_size(field, value, limit))
    }

    /// Runs the function that serves `request`. A debug build reports if the function asks `request` for a field that
    /// the row does not declare, because the function would never get its value.
    pub async fn run_with_field_check<T>(self, request: &Request, function: impl Future<Output = T>) -> T {
        if !cfg!(debug_assertions) {
            return function.await;
        }
        let mut function = pin!(function);
        poll_fn(|context| {
            let outer = WATCHED.replace(Some((std::ptr::from_ref(request).addr(), self)));
            let polled = function.as_mut().poll(context);
            WATCHED.set(outer);
            polled
        })
        .await
    }

    fn is_parameter(self, name: &str) -> bool {
        self.path.contains('{') && pattern::param_names(self.path).any(|parameter| parameter == name)
    }

    /// Returns a field that is no parameter of the path.
    pub(super) fn body_field(self, name: &str) -> Option<&'static Field> {
        self.field(name).filter(|_| !self.is_parameter(name))
    }

    pub(super) fn field(self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    fn declares_field(self, name: &str) -> bool {
        self.field(name).or_else(|| self.field("*")).is_some() || SELECTORS.contains(&name)
    }
}

thread_local! {
    /// The address of the request whose function this thread polls, and its row.
    static WATCHED: Cell<Option<(usize, EndpointContract)>> = const { Cell::new(None) };
}

/// Begins the log line of [`report_undeclared_field`]. Tests search for it.
pub const UNDECLARED: &str = "a function asked for a field that its row does not declare";

/// Logs an error, and fails a unit test, if `request` is watched and its row lacks the field.
pub(super) fn report_undeclared_field(request: &Request, field: &str) {
    if cfg!(debug_assertions)
        && let Some((address, row)) = WATCHED.get()
        && address == std::ptr::from_ref(request).addr()
        && !row.declares_field(field)
    {
        tracing::error!(row = row.path, field, "{UNDECLARED}: the field counts as missing");
        if cfg!(test) {
            panic!("{UNDECLARED}: {field} of {}", row.path);
        }
    }
}

impl Field {
    /// Checks a value that a write gives to this field.
    ///
    /// # Errors
    /// 400 if the field is not supported and the value is not its default.
    pub fn check_supported(&self, value: &Value) -> Result<()> {
        match self.unsupported {
            Some(default) if !is_default(value, default) => Err(Error::field(self.name, self.about)),
            _ => Ok(()),
        }
    }
}

impl FieldKind {
    /// Returns the limit for a field of this kind.
    pub fn limit(self) -> Size {
        match self {
            FieldKind::Integer | FieldKind::Flag | FieldKind::Duration | FieldKind::Moment => limits::SCALAR,
            FieldKind::Text => limits::TEXT,
            FieldKind::List | FieldKind::Map | FieldKind::Any => limits::COLLECTION,
        }
    }
}

/// Returns the approximate size of a request's fields in memory, in bytes.
pub fn size_in_memory(request: &Request) -> usize {
    let mut size = Size::default();
    for (name, value) in &request.data {
        size.bytes += name.len() + size_of::<Value>();
        add_size(value, &mut size);
    }
    size.bytes + size.entries * size_of::<Value>()
}

fn check_size(field: &Field, value: &Value, limit: Size) -> Result<()> {
    if field.user_data {
        return Ok(());
    }
    let mut size = Size::default();
    add_size(value, &mut size);
    if let (FieldKind::List, Value::String(text)) = (field.kind, value) {
        size.entries = text.split(',').take(limit.entries + 1).count();
    }
    if size.bytes > limit.bytes {
        return Err(Error::field(field.name, &format!("exceeds the limit of {} bytes", limit.bytes)));
    }
    if size.entries > limit.entries {
        return Err(Error::field(field.name, &format!("exceeds the limit of {} entries", limit.entries)));
    }
    Ok(())
}

/// Adds the size of a value. The parser of the body has limited its depth.
fn add_size(value: &Value, size: &mut Size) {
    match value {
        Value::Null | Value::Bool(_) => {}
        Value::Number(number) => size.bytes += number.as_str().len(),
        Value::String(text) => size.bytes += text.len(),
        Value::Array(values) => {
            size.entries += values.len();
            values.iter().for_each(|value| add_size(value, size));
        }
        Value::Object(object) => {
            size.entries += object.len();
            for (name, value) in object {
                size.bytes += name.len();
                add_size(value, size);
            }
        }
    }
}

/// Returns whether a value is empty or equals `default`. Tools such as Terraform send empty values for unused fields.
pub(super) fn is_default(value: &Value, default: &str) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => {
            [default, "", "0", "0s"].contains(&text.as_str()) || holdfast_base::flag::parse(text) == Some(false)
        }
        Value::Array(values) => values.is_empty(),
        Value::Object(object) => object.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use serde_json::json;

    use super::*;

    const ROW: EndpointContract = EndpointContract {
        path: "row",
        fields: &[
            Field::new("names", FieldKind::List, ""),
            Field::new("paths", FieldKind::List, "").user_data(),
            Field::unsupported("padding", "is not supported").allow_default("oaep"),
        ],
    };

    fn filter_data(data: Value) -> Result<Request> {
        let Value::Object(data) = data else { panic!("not an object") };
        ROW.filter_request(&Request::internal("row").with_data(data)).map(Cow::into_owned)
    }

    #[test]
    fn a_function_sees_only_declared_fields() {
        let seen = filter_data(json!({"names": "a", "other": "b", "list": "true"})).unwrap();
        assert_eq!(Value::Object(seen.data), json!({"names": "a", "list": "true"}));
    }

    #[test]
    #[should_panic(expected = "does not declare: other of row")]
    fn asking_for_another_field_fails_a_test() {
        let request = Request::internal("row");
        let _ = ROW.run_with_field_check(&request, async { request.text("other") }).now_or_never();
    }

    #[test]
    fn a_text_with_commas_has_the_limit_of_a_list() {
        let text = |count: usize| vec!["a"; count].join(",");
        assert!(filter_data(json!({"names": text(10_000)})).is_ok());
        let refused = filter_data(json!({"names": text(10_001)})).unwrap_err();
        assert_eq!(refused, Error::field("names", "exceeds the limit of 10000 entries"));
        let listed =
            |count| filter_data(json!({"paths": text(count)})).unwrap().list("paths").map(|list| list.unwrap().len());
        assert_eq!(listed(100_000), Ok(100_000));
        assert_eq!(listed(100_001), Err(Error::field("paths", "exceeds the limit of 100000 entries")));
    }

    #[test]
    fn an_unsupported_field_takes_only_its_default() {
        for empty in
            [json!("oaep"), json!(""), json!(0), json!("0s"), json!(false), json!("false"), json!([]), json!(null)]
        {
            assert!(filter_data(json!({"padding": empty})).is_ok(), "{empty}");
        }
        for set in [json!("pkcs1v15"), json!(1), json!(true), json!(["a"])] {
            assert_eq!(filter_data(json!({"padding": set})).unwrap_err(), Error::field("padding", "is not supported"));
        }
    }

    #[test]
    fn caseless_segments_follow_the_mount() {
        const FIELDS: &[Field] = &[Field::new("name", FieldKind::Text, "").ignores_case()];
        let segments = |path, rest| EndpointContract { path, fields: FIELDS }.caseless_segments("auth/a/b/", rest);
        assert_eq!(segments("name/{name}/{other}", "name/x/y"), [4]);
        assert_eq!(segments("acl/{name...}", "acl/x/y"), [4, 5]);
        assert!(segments("id/{id}", "id/x").is_empty());
    }
}
