//! Reads the data that templates need, from the server, from files and from programs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value as Json, json};

use super::response::{self, RefreshAction, RefreshSettings};
use super::{certificate, plugin};
use crate::client::{ApiRequest, ApiSecret, Client, ClientError, encode};
use holdfast_base::runtime::Runtime;
use holdfast_config::template::{Query, SOURCE_MAX, Value};

/// Interval at which a file that a template reads is checked for changes.
const FILE_LOOK: Duration = Duration::from_secs(2);

/// An answer, and the next action for it.
pub struct FetchedData {
    /// The value for the template.
    pub value: Value,
    /// The part of the answer that is compared with the next answer, to find out whether anything has changed.
    pub mark: Json,
    pub next: RefreshAction,
    /// Time until the next action.
    pub after: Duration,
    pub origin: Origin,
}

/// Decides when data may be read again before it is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A KV secret or a list. Events tell of its changes.
    Kv,
    /// Another request that changes nothing and has no lease.
    Plain,
    /// Each request creates something.
    Issued,
}

/// The reason why there is no answer. The text is for the log and contains no secret.
#[derive(Debug)]
pub struct FetchError {
    pub reason: String,
    /// The server refused the token or the access to the path.
    pub is_refused: bool,
    /// The server's answer is final: another attempt would fail too.
    pub is_final: bool,
}

impl From<String> for FetchError {
    fn from(reason: String) -> FetchError {
        FetchError { reason, is_refused: false, is_final: false }
    }
}

impl From<ClientError> for FetchError {
    fn from(error: ClientError) -> FetchError {
        let status = error.status();
        let reason = match status {
            Some(status) => format!("the server returned {status}: {}", error.messages().join("; ")),
            None => error.to_string(),
        };
        let is_final = status.is_some_and(|status| (400..500).contains(&status) && status != 412 && status != 429);
        FetchError { reason, is_refused: status == Some(403), is_final }
    }
}

/// Sends the request of a template function. For [`Query::Certificate`], `files` may already contain the certificate.
pub async fn fetch(
    client: &Client,
    query: &Query,
    files: &[PathBuf],
    times: RefreshSettings,
) -> Result<FetchedData, FetchError> {
    let runtime = client.runtime();
    let secret = match query {
        Query::Read(path) => read_secret(client, path).await?,
        Query::Write(path, arguments) => {
            // KV version 2 expects the pairs in a field of their own.
            let (to, body) = match kv2_mount(client, path).await? {
                Some(mount) => (kv2_path(&mount, path, "data"), json!({ "data": arguments })),
                None => (path.to_string(), json!(arguments)),
            };
            match client.send(ApiRequest::put(to, body)).await?.secret() {
                Some(secret) => secret,
                // Many writes have no answer. `with` then skips its block.
                None => {
                    let (value, mark) = (Value::Nil, Json::Null);
                    return Ok(FetchedData {
                        value,
                        mark,
                        next: RefreshAction::Fetch,
                        after: times.every,
                        origin: Origin::Issued,
                    });
                }
            }
        }
        Query::List(path) => {
            let listed = list_secrets(client, path).await?;
            let value = response::list_to_value(listed.as_ref());
            return Ok(FetchedData {
                mark: value.to_json(),
                value,
                next: RefreshAction::Fetch,
                after: times.every,
                origin: Origin::Kv,
            });
        }
        Query::Certificate(path, arguments) => return issue_certificate(client, path, arguments, files).await,
        Query::File(path) => {
            let bytes = runtime.disk.read(Path::new(path)).await.map_err(|error| error.to_string())?;
            if bytes.len() > SOURCE_MAX {
                return Err(format!("the file is longer than {} MiB", SOURCE_MAX >> 20).into());
            }
            let (mark, value) = (json!(hex::encode(&bytes)), Value::of_bytes(bytes.to_vec()));
            return Ok(FetchedData {
                value,
                mark,
                next: RefreshAction::Fetch,
                after: FILE_LOOK,
                origin: Origin::Plain,
            });
        }
        Query::Plugin(program, arguments) => {
            let output = plugin::run(runtime, program, arguments, plugin::DEADLINE).await?;
            let (mark, value) = (json!(hex::encode(&output)), Value::of_bytes(output));
            return Ok(FetchedData {
                value,
                mark,
                next: RefreshAction::Fetch,
                after: times.every,
                origin: Origin::Plain,
            });
        }
    };
    for warning in secret.warnings() {
        tracing::warn!("{query}: {warning}");
    }
    let (next, after) = response::plan_refresh(&secret, runtime.clock.now(), times);
    let mark = json!([secret.lease_id, secret.data, secret.auth.as_ref().map(|auth| &auth.accessor)]);
    let origin = match query {
        Query::Read(_) if secret.mount_type == "kv" => Origin::Kv,
        Query::Read(_) if secret.lease_id.is_empty() && secret.auth.is_none() => Origin::Plain,
        _ => Origin::Issued,
    };
    Ok(FetchedData { value: response::secret_to_value(&secret), mark, next, after, origin })
}

/// Renews a lease whose first duration was `length`. Returns the next action, and the time until then.
pub async fn renew(
    client: &Client,
    lease: &str,
    length: Duration,
    times: RefreshSettings,
) -> Result<(RefreshAction, Duration), FetchError> {
    let renewed = client.send(ApiRequest::put("sys/leases/renew", json!({ "lease_id": lease }))).await?;
    let seconds = renewed.secret().map_or(0, |secret| secret.lease_duration);
    let renewed = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    // If a renewal grants much less time, the lease is close to its maximum TTL.
    Ok(match renewed < length / 2 {
        true => (RefreshAction::Fetch, renewed.mul_f64(times.part)),
        false => (RefreshAction::Renew(lease.to_string(), length), renewed.mul_f64(2.0 / 3.0)),
    })
}

async fn read_secret(client: &Client, path: &str) -> Result<ApiSecret, FetchError> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let mut request = ApiRequest::get(resolve_kv_path(client, path, "data").await?);
    for (key, value) in encode::pairs(query) {
        request = request.query(key, value);
    }
    read_existing(client, request).await
}

pub async fn read_existing(client: &Client, request: ApiRequest) -> Result<ApiSecret, FetchError> {
    let path = request.path.clone();
    match client.send(request).await {
        Ok(answer) => answer.secret().ok_or_else(|| format!("there is no secret at {path:?}").into()),
        Err(error) if error.status() == Some(404) => Err(format!("there is no secret at {path:?}").into()),
        Err(error) => Err(error.into()),
    }
}

async fn list_secrets(client: &Client, path: &str) -> Result<Option<ApiSecret>, FetchError> {
    let path = resolve_kv_path(client, path, "metadata").await?;
    Ok(client.logical(ApiRequest::list(path)).await?)
}

/// Returns the API path for a path in a template: KV version 2 has `data` or `metadata` after the mount.
async fn resolve_kv_path(client: &Client, path: &str, part: &str) -> Result<String, FetchError> {
    let mount = kv2_mount(client, path).await?;
    Ok(mount.map_or_else(|| path.to_string(), |mount| kv2_path(&mount, path, part)))
}

/// Returns the mount of a path, if it is KV version 2.
pub async fn kv2_mount(client: &Client, path: &str) -> Result<Option<String>, FetchError> {
    let mount = match client.logical(ApiRequest::get(format!("sys/internal/ui/mounts/{path}"))).await {
        Ok(Some(mount)) => mount,
        // If the token may not read the mount's version, the path is used as it is.
        Ok(None) => return Ok(None),
        Err(error) if matches!(error.status(), Some(400 | 403 | 404)) => return Ok(None),
        // A guessed path could return an error that looks like an empty list.
        Err(error) => return Err(error.into()),
    };
    let version = mount.get("options").and_then(|options| options.get("version")).and_then(Json::as_str);
    Ok(mount.get("path").and_then(Json::as_str).filter(|_| version == Some("2")).map(String::from))
}

/// Adds `part`, which is `data` or `metadata`, after the mount, unless the path is one of the API already.
fn kv2_path(mount: &str, path: &str, part: &str) -> String {
    let inner = path.strip_prefix(mount.trim_end_matches('/')).unwrap_or(path).trim_start_matches('/');
    let is_of_api = match part {
        "data" => ["data/", "metadata/", "subkeys/"].iter().any(|prefix| inner.starts_with(prefix)),
        _ => inner.split('/').next() == Some(part),
    };
    if is_of_api { path.to_string() } else { format!("{}/{part}/{inner}", mount.trim_end_matches('/')) }
}

async fn issue_certificate(
    client: &Client,
    path: &str,
    arguments: &BTreeMap<String, String>,
    files: &[PathBuf],
) -> Result<FetchedData, FetchError> {
    let Runtime { disk, clock, .. } = client.runtime();
    let held = |found: certificate::Certificate| FetchedData {
        mark: found.value.to_json(),
        value: found.value,
        next: RefreshAction::Fetch,
        after: found.good_for,
        origin: Origin::Issued,
    };
    for file in files {
        let text = disk.read(file).await.unwrap_or_default();
        let receipts = disk.read(&certificate::receipts_path(file)).await.unwrap_or_default();
        if let Some((found, chain)) =
            certificate::find_in_file(&text, &receipts, &certificate::request_id(path, arguments))
            && is_of_mount(client, path, &found, &chain).await == Some(true)
            && let Some(found) = found.with_chain(&chain, clock.now())
        {
            return Ok(held(found));
        }
    }
    let issued = client.send(ApiRequest::put(path, json!(arguments))).await?;
    let data = issued.secret().and_then(|secret| secret.data).unwrap_or_default();
    let found = certificate::Leaf::find(join_fields(&data, ["certificate", "private_key"]).as_bytes());
    let found = found.and_then(|found| found.with_chain(&join_fields(&data, ["issuing_ca", "ca_chain"]), clock.now()));
    found.map(held).ok_or_else(|| format!("{path:?} returned no certificate").into())
}

/// Returns whether the mount of `path` still has the CA or the certificate. It may have been created anew. These
/// reads need no permission.
async fn is_of_mount(client: &Client, path: &str, leaf: &certificate::Leaf, chain: &str) -> Option<bool> {
    let (front, _) = path.rsplit_once("/issue/").or_else(|| path.rsplit_once("/sign/"))?;
    let mount = front.rsplit_once("/issuer/").map_or(front, |(mount, _)| mount);
    let read = async |name: String| {
        let answer = client.logical(ApiRequest::get(format!("{mount}/cert/{name}"))).await.ok()??;
        pem::parse(answer.get("certificate")?.as_str()?).ok()
    };
    Some(read("ca".into()).await == Some(pem::parse(chain).ok()?) || read(leaf.serial()?).await.is_some())
}

/// Joins the texts and lists of texts in these fields.
fn join_fields(data: &serde_json::Map<String, Json>, names: [&str; 2]) -> String {
    let values = names.into_iter().filter_map(|name| data.get(name));
    let values = values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    values.filter_map(Json::as_str).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::{FakeServer, Reaction};

    /// The paths are those that Vault's agent requests.
    #[test]
    fn paths_of_kv_version_2_get_their_prefix() {
        for (path, part, wanted) in [
            ("secret/app", "data", "secret/data/app"),
            ("secret/data/app", "data", "secret/data/app"),
            ("secret/metadata/app", "data", "secret/metadata/app"),
            ("secret/subkeys/app", "data", "secret/subkeys/app"),
            ("secret/datafile", "data", "secret/data/datafile"),
            ("secret/metadata", "data", "secret/data/metadata"),
            ("secret/subkeys", "data", "secret/data/subkeys"),
            ("secret", "metadata", "secret/metadata/"),
            ("secret/metadata", "metadata", "secret/metadata"),
            ("secret/metadata/team", "metadata", "secret/metadata/team"),
            ("secret/data", "metadata", "secret/metadata/data"),
            ("secret/subkeys/team", "metadata", "secret/metadata/subkeys/team"),
        ] {
            assert_eq!(kv2_path("secret/", path, part), wanted);
        }
    }

    #[tokio::test]
    async fn pairs_are_written_to_kv_version_2() {
        let fake = FakeServer::default();
        let mount = r#"{"data":{"path":"secret/","type":"kv","options":{"version":"2"}}}"#;
        fake.queue_reactions(&[
            Reaction::Send("200 OK", "", mount),
            Reaction::Send("200 OK", "", r#"{"data":{"version":1}}"#),
        ]);
        let query = Query::Write("secret/app".into(), BTreeMap::from([("a".to_string(), "b".to_string())]));
        fetch(&fake.client(|_| {}), &query, &[], RefreshSettings { every: Duration::from_secs(300), part: 0.9 })
            .await
            .unwrap();
        let written = fake.requests.lock()[1].clone();
        assert!(written.starts_with("put /v1/secret/data/app "), "{written}");
        assert!(written.ends_with(r#"{"data":{"a":"b"}}"#), "{written}");
    }
}
