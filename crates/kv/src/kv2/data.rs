//! `data/` and `subkeys/`: reading, writing and patching the versions of a key.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use super::authors::Author;
use super::record::{self, Config, Metadata, MetadataStart, Version};
use super::strip_trailing_slash;
use super::subkeys::without_values;
use holdfast_backend::logical::options::is_option;
use holdfast_backend::logical::request::as_object;
use holdfast_backend::logical::{Error, Request, Response, Result, data_text, envelope};
use holdfast_backend::{Bytes, Call, MountTxn, fields};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;

/// The usual metadata of a version fit into this many bytes of JSON.
const METADATA_TEXT_BYTES: usize = 256;

pub(super) const NO_DATA: &str = "no data provided";

/// Returns a version. A deleted version is 404, with its metadata.
pub(super) async fn read(call: Call<'_>, path: &str) -> Result<Response> {
    let path = strip_trailing_slash(path);
    let accepts_text = call.txn.accepts_data_text();
    let stored = StoredVersion::load(call, path).await?;
    Ok(match &stored.record {
        Some(record) if accepts_text => stored.text_response(fields::json_text(record)?),
        _ => stored.response("data", stored.decode()?),
    })
}

/// Returns the structure of a version, without its values.
pub(super) async fn subkeys(call: Call<'_>, path: &str) -> Result<Response> {
    let path = strip_trailing_slash(path);
    let depth = match call.request.integer("depth")? {
        None | Some(0) => usize::MAX,
        Some(depth) => usize::try_from(depth).unwrap_or(1),
    };
    let stored = StoredVersion::load(call, path).await?;
    let subkeys = match stored.decode()? {
        Value::Object(empty) if empty.is_empty() => Value::Object(empty),
        data => without_values(&data, depth),
    };
    Ok(stored.response("subkeys", subkeys))
}

pub(super) async fn write(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let data = match call.request.data.get("data").unwrap_or(&Value::Null) {
        data @ (Value::Null | Value::Object(_)) => Cow::Borrowed(data),
        data => Cow::Owned(Value::Object(as_object(data).ok_or_else(|| not_object_error("data"))?.into_owned())),
    };
    let cas = parse_cas(call.request)?;
    let config = Config::load(call.txn).await?;
    let (metadata, operation) = match Metadata::load(call.txn, path).await? {
        Some(metadata) => (metadata, "update"),
        None => (Metadata::new(call.now), "create"),
    };
    check_cas(cas, &config, &metadata)?;
    Ok(add_version(call, path, &config, metadata, &data, operation))
}

/// Writes a new version: the latest one with a JSON merge patch (RFC 7396) applied.
pub(super) async fn patch(call: Call<'_>, path: &str) -> Result<Response> {
    let path = fields::check_write_path(path)?;
    let patch = match call.request.data.get("data") {
        None => return Err(Error::invalid(NO_DATA)),
        Some(Value::Null) => None,
        Some(patch) => Some(as_object(patch).ok_or_else(|| not_object_error("data"))?.into_owned()),
    };
    let cas = parse_cas(call.request)?;
    let config = Config::load(call.txn).await?;
    let metadata = Metadata::load(call.txn, path).await?.ok_or(Error::Absent)?;
    let latest = metadata.versions.get(&metadata.current).ok_or(Error::Absent)?;
    check_cas(cas, &config, &metadata)?;
    if !latest.is_readable(metadata.time(call.now)) {
        let shown = Response::data(metadata.version_json(metadata.current, latest));
        return Ok(Response { absent: true, ..shown });
    }
    let mut data = record::load_data(call.txn, path, metadata.current).await?;
    match patch {
        Some(patch) => apply_merge_patch(&mut data, patch),
        None => data = Value::Null,
    }
    Ok(add_version(call, path, &config, metadata, &data, "patch"))
}

/// Adds the latest version in a snapshot as a new version. A key that no longer exists also gets its settings back.
pub(super) async fn recover(call: Call<'_>, source: &str, snapshot: &mut dyn MountTxn) -> Result<()> {
    let [path, source] = [call.path, source].map(|path| path.strip_prefix("data/").unwrap_or_default());
    let path = fields::check_write_path(path)?;
    let old = Metadata::load(snapshot, source).await?.ok_or(Error::Absent)?;
    let data = load_latest(snapshot, source, &old, call.now).await?.ok_or(Error::Absent)?;
    let metadata = match Metadata::load(call.txn, path).await? {
        Some(metadata) => metadata,
        None => Metadata {
            max_versions: old.max_versions,
            cas_required: old.cas_required,
            delete_version_after: old.delete_version_after,
            custom: old.custom,
            metadata_cas_required: old.metadata_cas_required,
            ..Metadata::new(call.now)
        },
    };
    if load_latest(call.txn, path, &metadata, call.now).await?.as_ref() != Some(&data) {
        let config = Config::load(call.txn).await?;
        add_version(call, path, &config, metadata, &data, "recover");
    }
    Ok(())
}

/// Returns whether the latest version at the path of a recovery is neither deleted nor destroyed.
pub(super) async fn has_readable_version(call: Call<'_>) -> Result<bool> {
    let metadata = Metadata::load(call.txn, call.path.strip_prefix("data/").unwrap_or_default()).await?;
    Ok(metadata
        .is_some_and(|own| own.versions.get(&own.current).is_some_and(|latest| latest.is_readable(own.time(call.now)))))
}

/// Returns the data of the latest version, unless that is deleted or destroyed.
async fn load_latest(txn: &mut dyn MountTxn, path: &str, metadata: &Metadata, now: UnixTime) -> Result<Option<Value>> {
    match metadata.versions.get(&metadata.current).is_some_and(|latest| latest.is_readable(metadata.time(now))) {
        true => record::load_data(txn, path, metadata.current).await.map(Some),
        false => Ok(None),
    }
}

/// The version that a read asks for.
struct StoredVersion {
    metadata: MetadataStart,
    number: u64,
    version: Version,
    /// The encoded data; `None` if it is deleted.
    record: Option<Bytes>,
}

impl StoredVersion {
    async fn load(call: Call<'_>, path: &str) -> Result<StoredVersion> {
        let asked = call.request.integer("version")?;
        let metadata = MetadataStart::load(call.txn, path).await?.ok_or(Error::Absent)?;
        let number = match asked {
            Some(number @ 1..) => number.unsigned_abs(),
            _ => metadata.current,
        };
        plant!("reads-version-before" if asked < Some(1), let number = number.saturating_sub(1).max(1));
        let (version, is_readable) = metadata.version(number, call.now).ok_or(Error::Absent)?;
        let record = match is_readable {
            true => Some(record::load_encoded_data(call.txn, path, number).await?),
            false => None,
        };
        Ok(StoredVersion { metadata, number, version, record })
    }

    /// Returns the data, which is null if it is deleted.
    fn decode(&self) -> Result<Value> {
        self.record.as_deref().map_or(Ok(Value::Null), fields::decode_json)
    }

    /// Returns an answer with the version's metadata, and with `data` in the field `name`.
    fn response(&self, name: &str, data: Value) -> Response {
        let metadata = json!(self.version.with_metadata(self.number, &self.metadata.custom));
        // The macro `json!` would copy the secret again.
        let shown = [(name.to_string(), data), ("metadata".to_string(), metadata)];
        Response { data: Some(Map::from_iter(shown)), absent: self.record.is_none(), ..Response::default() }
    }

    /// Like [`StoredVersion::response`], for data that is JSON text.
    fn text_response(&self, data: &str) -> Response {
        let mut text = Vec::with_capacity(data.len() + METADATA_TEXT_BYTES);
        text.extend_from_slice(br#"{"data":"#);
        text.extend_from_slice(data.as_bytes());
        text.extend_from_slice(br#","metadata":"#);
        envelope::write_json(&mut text, &self.version.with_metadata(self.number, &self.metadata.custom));
        text.push(b'}');
        data_text::response(text)
    }
}

/// Adds a version, and removes the oldest versions above the limit.
fn add_version(
    call: Call<'_>,
    path: &str,
    config: &Config,
    mut metadata: Metadata,
    data: &Value,
    operation: &str,
) -> Response {
    let number = metadata.current + 1;
    let version = Version {
        created: call.now,
        deleted: config.version_lifetime(&metadata).map(|after| call.now.plus(after)),
        destroyed: false,
    };
    let response = match call.txn.accepts_data_text() {
        true => {
            let mut text = Vec::with_capacity(METADATA_TEXT_BYTES);
            envelope::write_json(&mut text, &version.with_metadata(number, &metadata.custom));
            data_text::response(text)
        }
        false => Response::data(metadata.version_json(number, &version)),
    };
    plant!("value-in-log", tracing::info!("{path} is written: {data}"));
    record::store_data(call.txn, path, number, data);
    metadata.versions.insert(number, version);
    let author = Author::of_call(&call, operation);
    metadata.authors.set_creator(number, author.as_ref());
    metadata.authors.set_last(author.as_ref());
    metadata.current = number;
    metadata.updated = call.now;
    let kept = config.versions_to_keep(&metadata);
    while metadata.versions.len() > kept
        && let Some((old, _)) = metadata.versions.pop_first()
    {
        record::delete_data(call.txn, path, old);
        metadata.authors.remove_version(old);
    }
    metadata.authors.remove_unused();
    if metadata.versions.len() >= kept {
        metadata.oldest = metadata.versions.keys().next().copied().unwrap_or(number);
    }
    metadata.store(call.txn, path);
    response
}

/// Reads the field `options.cas`: the number of the version that must be the latest.
fn parse_cas(request: &Request) -> Result<Option<i64>> {
    // The row has this option for its reads. Here its sender means a check-and-set.
    if request.misplaced.iter().any(|name| name == "version") {
        return Err(Error::field("version", "a write does not have the option: send cas in options"));
    }
    let Some(options) = request.map("options").map_err(|_| not_object_error("options"))? else { return Ok(None) };
    let would_restrict = |name: &&String| *name != "cas" && is_option(&name.to_ascii_lowercase());
    if let Some(name) = options.keys().find(would_restrict) {
        return Err(Error::field("options", &format!("{name:?} would be ignored: the only option is cas")));
    }
    let parsed = match options.get("cas") {
        None => return Ok(None),
        Some(Value::Null) => Some(0),
        Some(Value::Bool(flag)) => Some(i64::from(*flag)),
        Some(Value::Number(number)) => number.as_i64(),
        Some(Value::String(text)) if text.is_empty() => Some(0),
        Some(Value::String(text)) => text.parse().ok(),
        Some(_) => None,
    };
    parsed.map(Some).ok_or_else(|| Error::invalid("error parsing check-and-set parameter"))
}

fn check_cas(cas: Option<i64>, config: &Config, metadata: &Metadata) -> Result<()> {
    plant!("cas-not-checked" if cas.is_some(), return Ok(()));
    match cas {
        None if config.cas_required || metadata.cas_required => {
            Err(Error::invalid("check-and-set parameter required for this call"))
        }
        Some(cas) if u64::try_from(cas) != Ok(metadata.current) => {
            Err(Error::invalid("check-and-set parameter did not match the current version"))
        }
        _ => Ok(()),
    }
}

/// Applies a merge patch (RFC 7396). The recursion is safe: the JSON parser has limited the depth already.
fn apply_merge_patch(target: &mut Value, patch: Map<String, Value>) {
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Value::Object(target) = target else { return };
    for (key, value) in patch {
        match value {
            Value::Null => {
                target.remove(&key);
            }
            Value::Object(patch) => apply_merge_patch(target.entry(key).or_insert(Value::Null), patch),
            value => {
                target.insert(key, value);
            }
        }
    }
}

fn not_object_error(field: &str) -> Error {
    Error::invalid(format!("error converting input for field {field:?}: expected an object"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The examples of RFC 7396, appendix A, whose patch is an object.
    #[test]
    fn merge_follows_the_rfc() {
        for (mut target, patch, result) in [
            (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": "b"}), json!({"b": "c"}), json!({"a": "b", "b": "c"})),
            (json!({"a": "b"}), json!({"a": null}), json!({})),
            (json!({"a": "b", "b": "c"}), json!({"a": null}), json!({"b": "c"})),
            (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
            (json!({"a": "c"}), json!({"a": ["b"]}), json!({"a": ["b"]})),
            (json!({"a": {"b": "c"}}), json!({"a": {"b": "d", "c": null}}), json!({"a": {"b": "d"}})),
            (json!({"a": [{"b": "c"}]}), json!({"a": [1]}), json!({"a": [1]})),
            (json!({"e": null}), json!({"a": 1}), json!({"e": null, "a": 1})),
            (json!([1, 2]), json!({"a": "b", "c": null}), json!({"a": "b"})),
            (json!({}), json!({"a": {"bb": {"ccc": null}}}), json!({"a": {"bb": {}}})),
        ] {
            let Value::Object(patch) = patch else { panic!("an object") };
            apply_merge_patch(&mut target, patch);
            assert_eq!(target, result);
        }
    }
}
