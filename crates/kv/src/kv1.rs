//! KV version 1: free-form objects by path, without versions.

mod import;

use std::time::Duration;

use serde_json::Value;

use holdfast_backend::endpoint::{Endpoint, ExistsCheck, Serve, serve};
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, scan, update};
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::add_unknown_fields_warning;
use holdfast_backend::logical::{Error, Response, Result, data_text};
use holdfast_backend::objects::ObjectKind;
use holdfast_backend::{Backend, BoxResult, Call, Description, MountRecovery, MountTxn, Recover, fields};

pub(crate) use import::{encode_imported, fail_if_too_deep};

pub struct Kv1;

impl Backend for Kv1 {
    fn about(&self) -> &'static str {
        "Stores objects by path, without versions: a write replaces the previous object."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            recovery: Some(self),
            mount_recovery: MountRecovery::Allowed,
            // During an upgrade, a mount has the records of both versions.
            named_records: &[("v1/", ObjectKind::Secrets, "/"), ("metadata/", ObjectKind::Secrets, "/")],
            unnamed_records: &["versions/"],
            importer: Some(&Kv1),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

impl Recover for Kv1 {
    fn recover<'a>(&'a self, call: Call<'a>, source: &'a str, snapshot: &'a mut dyn MountTxn) -> BoxResult<'a> {
        Box::pin(recover(call, DATA, source, snapshot))
    }

    fn has_live_object<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        exists(call)
    }
}

fn exists(call: Call<'_>) -> BoxResult<'_, bool> {
    Box::pin(async move { Ok(call.txn.get(&format!("{DATA}{}", call.path)).await?.is_some()) })
}

async fn read_object(call: Call<'_>) -> Result<Response> {
    let (request, default_lease) = (call.request, call.default_lease);
    let record = call.txn.get(&format!("{DATA}{}", call.path)).await?.ok_or(Error::Absent)?;
    let text = fields::json_text(&record)?;
    let may_set_lease = text.contains(r#""ttl":"#) || text.contains(r#""lease":"#);
    let response = match call.txn.accepts_data_text() && !may_set_lease {
        true => data_text::response(text.into()),
        false => Response::data(fields::decode_json(&record)?),
    };
    let data = response.data.as_ref();
    let lease = parse_lease_duration(data.and_then(|data| data.get("ttl").or(data.get("lease"))), default_lease);
    Ok(add_unknown_fields_warning(request, Response { lease_duration: Some(lease), ..response }, |_| false))
}

/// Reads the object below the storage prefix `root`.
pub(crate) async fn load(call: Call<'_>, root: &str) -> Result<Response> {
    match call.txn.get(&format!("{root}{}", call.path)).await? {
        Some(bytes) => Ok(Response::data(fields::decode_json(&bytes)?)),
        None => Err(Error::Absent),
    }
}

/// Writes the object below the storage prefix `root`.
pub(crate) async fn store(call: Call<'_>, root: &str) -> Result<Response> {
    fields::check_write_path(call.path)?;
    if call.request.data.is_empty() {
        return Err(Error::invalid("missing data fields"));
    }
    let object = fields::encode_json_object(&call.request.data);
    call.txn.put(&format!("{root}{}", call.path), &object);
    Ok(Response::empty())
}

/// Copies an object below the storage prefix `root` from a snapshot.
pub(crate) async fn recover(call: Call<'_>, root: &str, source: &str, snapshot: &mut dyn MountTxn) -> Result<()> {
    let object = snapshot.get(&format!("{root}{source}")).await?.ok_or(Error::Absent)?;
    let key = format!("{root}{}", fields::check_write_path(call.path)?);
    if call.txn.get(&key).await?.as_ref() != Some(&object) {
        call.txn.put(&key, &object);
    }
    Ok(())
}

/// Deletes the object below the storage prefix `root`.
pub(crate) async fn remove(call: Call<'_>, root: &str) -> Result<Response> {
    call.txn.delete(&format!("{root}{}", call.path));
    Ok(Response::empty())
}

/// Lists the objects below the storage prefix `root`.
pub(crate) async fn list_objects(call: Call<'_>, root: &str) -> Result<Response> {
    let folder = call.path;
    fields::serve_list(call, root, folder).await
}

/// Returns the lease duration from a field of the object, or `default` if the field is missing or no duration.
fn parse_lease_duration(field: Option<&Value>, default: Duration) -> Duration {
    match field {
        None => default,
        Some(Value::Null) => Duration::ZERO,
        Some(Value::String(text)) if text.is_empty() => Duration::ZERO,
        Some(Value::String(text)) => holdfast_base::duration::parse(text).unwrap_or(default),
        Some(Value::Number(number)) => match number.as_i64() {
            Some(seconds) => Duration::from_secs(seconds.try_into().unwrap_or(0)),
            None => default,
        },
        Some(_) => default,
    }
}

static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "{path...}",
    about: "An object at any path. Its field `ttl` tells readers when to read it again: the answer returns it as the \
            lease duration. Nothing is revoked when it ends.",
    fields: &[fields::FREE, fields::AFTER, fields::LIMIT],
    verbs: &{
        let [read, update, delete, list] = object_operations(
            exists,
            serve!(read_object),
            serve!(store, value(DATA)),
            serve!(remove, value(DATA)),
            serve!(list_objects, value(DATA)),
        );
        let scan = scan(
            "Lists the objects of a folder and its subfolders.",
            serve!(fields::serve_scan, value(DATA), param(0)),
        );
        [read, update, delete, list, scan.with_response_fields(&[fields::KEYS]).any_node().inline().reads_snapshots()]
    },
}];

/// Operations on free-form objects.
pub(crate) const fn object_operations(
    exists: ExistsCheck,
    show: Serve,
    write: Serve,
    forget: Serve,
    names: Serve,
) -> [OperationHandler<Serve>; 4] {
    [
        read("Returns the object.", show).any_node().inline().reads_snapshots(),
        update("Stores the request body as the object.", write)
            .with_exists_check(exists)
            .inline()
            .recovers(Recovery::Object),
        delete("Deletes the object.", forget).inline(),
        list("Lists objects and folders.", names)
            .with_response_fields(&[fields::KEYS])
            .any_node()
            .inline()
            .reads_snapshots(),
    ]
}

/// Storage prefix of the objects. Version 2 uses other prefixes, so the two never overlap.
pub const DATA: &str = "v1/";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::logical::Operation;
    use holdfast_backend::testing::TestMount;

    #[test]
    fn keeps_objects_as_sent() {
        let mut mount = TestMount::new(Kv1);
        let body: Value = serde_json::from_str(r#"{"a":1.10,"big":123456789012345678901234567890}"#).unwrap();
        assert!(mount.update("a", body.clone()).unwrap().data.is_none());
        let read = mount.read("a", json!({})).unwrap();
        assert_eq!(serde_json::to_string(&read.data).unwrap(), serde_json::to_string(&body).unwrap());
        assert_eq!(read.lease_duration, Some(Duration::from_secs(2_764_800)));
        assert_eq!(mount.exists("a"), Some(true));
        assert_eq!(mount.exists("b"), Some(false));
        assert_eq!(mount.read("b", json!({})).unwrap_err(), Error::Absent);
        let warned = mount.read("a", json!({"version": 1})).unwrap();
        assert_eq!(warned.warnings, ["Endpoint ignored these unrecognized parameters: [version]"]);
        mount.run(Operation::Delete, "a", json!({})).unwrap();
        mount.run(Operation::Delete, "a", json!({})).unwrap();
        assert_eq!(mount.read("a", json!({})).unwrap_err(), Error::Absent);
    }

    #[test]
    fn a_ttl_is_shown_as_the_lease() {
        let mut mount = TestMount::new(Kv1);
        for (body, seconds) in [
            (json!({"ttl": "1h", "lease": "5m"}), 3600),
            (json!({"lease": "30m"}), 1800),
            (json!({"ttl": 90}), 90),
            (json!({"ttl": "0"}), 0),
            (json!({"ttl": null}), 0),
            (json!({"ttl": ""}), 0),
            (json!({"ttl": -5}), 0),
            (json!({"ttl": "bad"}), 2_764_800),
            (json!({"ttl": 1.5}), 2_764_800),
            (json!({"ttl": {"a": 1}}), 2_764_800),
        ] {
            mount.update("a", body.clone()).unwrap();
            let lease = mount.read("a", json!({})).unwrap().lease_duration;
            assert_eq!(lease, Some(Duration::from_secs(seconds)), "{body}");
        }
    }

    #[test]
    fn lists_objects_and_refuses_bad_writes() {
        let mut mount = TestMount::new(Kv1);
        for path in ["b", "a", "d/e/f", "d/x"] {
            mount.update(path, json!({"x": 1})).unwrap();
        }
        assert_eq!(mount.list("", json!({})).unwrap(), ["a", "b", "d/"]);
        assert_eq!(mount.list("d", json!({})).unwrap(), ["e/", "x"]);
        assert_eq!(mount.list("d/", json!({"after": "e/", "limit": 5})).unwrap(), ["x"]);
        assert_eq!(mount.list("none", json!({})).unwrap_err(), Error::Absent);
        assert_eq!(mount.update("a", json!({})).unwrap_err(), Error::invalid("missing data fields"));
        for path in ["", "d/"] {
            let error = mount.update(path, json!({"x": 1})).unwrap_err();
            assert_eq!(error, Error::invalid("cannot write to a path ending in '/'"));
        }
        assert_eq!(mount.run(Operation::Patch, "a", json!({"x": 1})).unwrap_err(), Error::Unsupported);
    }
}
