//! Evaluates the values of a request of an `initialize` stanza. An error never contains a value, which may be a secret.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};

use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_config::initialize::{Expression, RequestName, ValueSource, ValueType};
use holdfast_engines::template::render_document;
use holdfast_node::self_init::progress::Exchange;

/// Maximum size of a file that is the source of a value.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Evaluator<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) environment: &'a BTreeMap<String, String>,
    /// The requests that were carried out.
    pub(super) history: BTreeMap<RequestName, Exchange>,
}

impl Evaluator<'_> {
    pub(super) fn evaluate<'a>(&'a self, expression: &'a Expression) -> BoxFuture<'a, Result<Value, String>> {
        Box::pin(async move {
            match expression {
                Expression::Literal(value) => Ok(value.clone()),
                Expression::List(elements) => {
                    let mut list = Vec::new();
                    for element in elements {
                        list.push(self.evaluate(element).await?);
                    }
                    Ok(Value::Array(list))
                }
                Expression::Map(entries) => {
                    let mut map = Map::new();
                    for (key, entry) in entries {
                        let value = self.evaluate(entry).await.map_err(|error| format!("{key:?}: {error}"))?;
                        map.insert(key.clone(), value);
                    }
                    Ok(Value::Object(map))
                }
                Expression::Source(source, wanted) => convert(self.read_source(source).await?, *wanted),
            }
        })
    }

    async fn read_source(&self, source: &ValueSource) -> Result<Value, String> {
        let exchange = |of: &RequestName| self.history.get(of).ok_or_else(|| format!("{of} was left out"));
        match source {
            ValueSource::Variable { name, is_required } => match self.environment.get(name) {
                None if *is_required => Err(format!("the environment variable {name} is not set")),
                value => Ok(json!(value.map_or("", String::as_str))),
            },
            ValueSource::File(path) => {
                self.read_file(path).await.map(Value::String).map_err(|error| format!("{}: {error}", path.display()))
            }
            ValueSource::Request { of, selector } => select(&exchange(of)?.request, selector),
            ValueSource::Response { of, selector } => {
                select(exchange(of)?.response.as_ref().ok_or_else(|| format!("{of} has failed"))?, selector)
            }
            ValueSource::Template { text, data } => {
                let mut fields = Value::Object(to_map(self.evaluate(data).await?)?);
                (fields["requests"], fields["responses"]) = (json!({}), json!({}));
                for (name, exchange) in &self.history {
                    fields["requests"][&name.stanza][&name.request] = exchange.request.clone();
                    if let Some(response) = &exchange.response {
                        fields["responses"][&name.stanza][&name.request] = response.clone();
                    }
                }
                render_document(text, &fields, &self.runtime.entropy, self.runtime.clock.now()).map(Value::String)
            }
        }
    }

    async fn read_file(&self, path: &Path) -> std::io::Result<String> {
        let file = self.runtime.disk.open(path, FileOptions::READ).await?;
        match file.size().await? {
            // A pipe has no size either, and must not count as empty. It could not be read again after a failure.
            0 => match file.read_at(0, 1).await {
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(String::new()),
                _ => Err(std::io::Error::other("this is not a regular file")),
            },
            size @ 1..=FILE_BYTES_MAX => holdfast_base::text::secret_value(&file.read_at(0, size as usize).await?)
                .map(String::from)
                .map_err(std::io::Error::other),
            _ => Err(std::io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes"))),
        }
    }
}

/// Returns the field at the end of a path of keys and list positions.
fn select(mut value: &Value, selector: &[String]) -> Result<Value, String> {
    for part in selector {
        let found = match value {
            Value::Array(list) => part.parse().ok().and_then(|position: usize| list.get(position)),
            value => value.get(part),
        };
        value = found.ok_or_else(|| format!("field_selector: there is no field {part:?}"))?;
    }
    Ok(value.clone())
}

fn convert(value: Value, wanted: ValueType) -> Result<Value, String> {
    match wanted {
        ValueType::Text => to_text(value).map(Value::String),
        ValueType::Flag => to_flag(value).map(Value::Bool),
        ValueType::Integer => to_number::<i64>(value).map(Value::from),
        ValueType::Float => to_number::<f64>(value).map(Value::from),
        ValueType::TextList => to_text_list(value).map(Value::from),
        ValueType::Map => to_map(value).map(Value::Object),
        ValueType::Any => Ok(value),
    }
}

pub(super) fn to_text(value: Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        // OpenBao writes a boolean as a digit.
        Value::Bool(flag) => Ok(u8::from(flag).to_string()),
        Value::Array(_) | Value::Object(_) => Err("expected a string, got a list or a map".into()),
    }
}

/// An empty text, such as that of a missing variable, is false.
pub(super) fn to_flag(value: Value) -> Result<bool, String> {
    match to_text(value)?.trim() {
        "" => Ok(false),
        text => holdfast_base::flag::parse(text).ok_or_else(|| "expected true or false".into()),
    }
}

/// An empty text is zero.
fn to_number<T: std::str::FromStr + Default>(value: Value) -> Result<T, String> {
    match to_text(value)?.trim() {
        "" => Ok(T::default()),
        text => text.parse().map_err(|_| "the value is not a number of this eval_type".into()),
    }
}

pub(super) fn to_text_list(value: Value) -> Result<Vec<String>, String> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(list) => list.into_iter().map(to_text).collect(),
        single => Ok(vec![to_text(single)?]),
    }
}

pub(super) fn to_map(value: Value) -> Result<Map<String, Value>, String> {
    match value {
        Value::Null => Ok(Map::new()),
        Value::Object(map) => Ok(map),
        _ => Err("expected a map".into()),
    }
}
