//! `config/rotate-root`: replaces the access key of `config/client`.
//!
//! AWS chooses the new key and reveals its secret only once. So a rotation has two steps, and the stored key is valid at
//! every moment:
//!
//! 1. The request creates the new key and stores it. If it is interrupted, the key whose secret was lost is deleted.
//! 2. The periodic work deletes the old key, once each DR secondary has the new one. The new key signs this request, so the
//!    old key stays until the new one works.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::{self, Config};
use super::iam::{request_error, send_iam_request};
use super::{accounts, xml};
use crate::auth::CLUSTER_VERSION;
use crate::aws::{self, Service};
use crate::backend::{
    Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, json as record,
};
use crate::limits;
use crate::logical::{Error, Result};
use crate::outbound::percent_encode;
use crate::runtime::UnixTime;

/// The question for [`list_key_ids`].
pub(super) const LIST_KEYS: &str = "list-access-keys";

/// Key of [`NewKey`]. It is apart from the configuration, because the result of a change must not replace what an operator
/// has written meanwhile.
pub(super) const NEW_KEY: &str = "rotation/new-key";

/// Key of [`OldKey`].
const OLD_KEY: &str = "rotation/old-key";

/// Key of the id of the [`Attempt`] that is under way. There is only one at a time, so that the cleanup of one attempt
/// cannot delete the key of another.
const ATTEMPT: &str = "rotation/attempt";

/// Name of the id of the last attempt that AWS has refused, in the mount's memory.
const REFUSED: &str = "refused-rotation";

/// Time between two attempts to delete the old key.
const RETRY: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct NewKey {
    /// The access key in the stored configuration.
    replaces: String,
    access_key: String,
    secret_key: String,
}

/// A replaced key that still exists at AWS.
#[derive(Clone, Serialize, Deserialize)]
struct OldKey {
    access_key: String,
    successor: String,
    next_attempt: UnixTime,
}

/// An attempt to create a key.
#[derive(Serialize, Deserialize)]
struct Attempt {
    id: String,
    /// The only key of the IAM user before the attempt.
    access_key: String,
    began: UnixTime,
}

#[derive(Serialize, Deserialize)]
enum Intent {
    Create(Attempt),
    Delete(OldKey),
}

impl Intent {
    fn encode(&self) -> ExternalIntent {
        ExternalIntent(json!(self))
    }

    fn decode(intent: &Value) -> Result<Intent> {
        Intent::deserialize(intent).map_err(|error| Error::Internal(format!("cannot read an intent: {error}")))
    }
}

/// Puts the key of the last rotation into the stored configuration.
pub(super) async fn apply_new_key(txn: &mut dyn MountTxn, config: &mut Config) -> Result<()> {
    if let Some(new) = record::get::<NewKey>(txn, NEW_KEY).await?.filter(|new| new.replaces == config.access_key) {
        (config.access_key, config.secret_key) = (new.access_key, new.secret_key);
    }
    Ok(())
}

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config = config::load(call.txn).await?;
    if !config.has_access_key() {
        return Err(Error::invalid("there is no key to rotate: set access_key and secret_key in config/client"));
    }
    if call.txn.get(ATTEMPT).await?.is_some() {
        return Err(Error::Unavailable("an earlier rotation has not ended yet".into()));
    }
    let Some(keys) = call.told.and_then(Value::as_array) else { return Ok(Effect::Ask(LIST_KEYS.into())) };
    if let Some(other) = keys.iter().find(|key| **key != config.access_key) {
        let old = record::get::<OldKey>(call.txn, OLD_KEY).await?;
        return Err(Error::invalid(match old.is_some_and(|old| *other == old.access_key) {
            true => format!("the key {other} of the last rotation is not deleted yet: the server's log has the reason"),
            false => format!("AWS allows two keys for a user, and this user also has {other}: delete it first"),
        }));
    }
    let attempt = Attempt { id: call.entropy.uuid(), access_key: config.access_key.clone(), began: call.now };
    call.txn.need_version(CLUSTER_VERSION);
    config::store(call.txn, &config);
    record::put(call.txn, ATTEMPT, &attempt.id);
    Ok(Effect::Act(Intent::Create(attempt).encode()))
}

/// Returns the ids of all keys of the user who owns the configured key.
pub(super) async fn list_key_ids(mut outside: ExternalContext<'_>) -> Result<Value> {
    let config = config::load(outside.data).await?;
    Ok(list_keys(&config, &mut outside).await?.into_iter().map(|(id, _)| id).collect())
}

pub(super) async fn create_key(intent: &Value, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
    let Intent::Create(attempt) = Intent::decode(intent)? else {
        return Err(Error::Internal("only the periodic work deletes a key".into()));
    };
    let answer = match config::load(outside.data).await {
        Ok(config) if config.access_key == attempt.access_key => {
            call_iam("CreateAccessKey", &config, &mut outside).await
        }
        Ok(_) => Err(Error::invalid("config/client got another key meanwhile")),
        Err(error) => Err(error),
    };
    let answer = answer.map_err(|error| match error {
        Error::Invalid(_) => {
            outside.kept.put(REFUSED, Arc::new(attempt.id.clone()));
            error
        }
        // The key may exist although the answer is missing.
        error => Error::Unknown(error.to_string()),
    })?;
    let text = |name: &str| {
        let found = xml::only_text(&answer, &["AccessKey", name]);
        found.ok_or_else(|| Error::Unknown(format!("the answer of AWS IAM has no {name}")))
    };
    let new =
        NewKey { replaces: attempt.access_key, access_key: text("AccessKeyId")?, secret_key: text("SecretAccessKey")? };
    let old = OldKey { access_key: new.replaces.clone(), successor: new.access_key.clone(), next_attempt: UnixTime(0) };
    let writes = vec![
        RecordWrite { key: NEW_KEY.into(), value: Some(record::encode(&new)) },
        RecordWrite { key: OLD_KEY.into(), value: Some(record::encode(&old)) },
        RecordWrite { key: ATTEMPT.into(), value: None },
    ];
    let data = [("access_key".to_string(), Value::from(new.access_key))].into_iter().collect();
    Ok(ExternalResult { data: Some(data), writes, ..ExternalResult::default() })
}

pub(super) async fn begin_due_deletion(call: Call<'_>) -> Result<Vec<ExternalIntent>> {
    let old = record::get::<OldKey>(call.txn, OLD_KEY).await?.filter(|old| old.next_attempt <= call.now);
    let Some(old) = old else { return Ok(Vec::new()) };
    record::put(call.txn, OLD_KEY, &OldKey { next_attempt: call.now.plus(RETRY), ..old.clone() });
    Ok(vec![Intent::Delete(old).encode()])
}

/// Deletes the old key of a rotation, or the new key of an interrupted one.
pub(super) async fn delete_unused_key(intent: &Value, mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
    let config = config::load(outside.data).await?;
    let finished = match Intent::decode(intent)? {
        Intent::Create(attempt) => {
            if record::get::<String>(outside.data, ATTEMPT).await?.is_none_or(|id| id != attempt.id) {
                return Ok(Vec::new());
            }
            match delete_lost_key(&attempt, &config, &mut outside).await {
                Err(error @ Error::Invalid(_)) => tracing::warn!(
                    mount = outside.mount,
                    %error,
                    "cannot delete the access key of a failed rotation: if the user has a second key, delete it at AWS"
                ),
                deleted => deleted?,
            }
            ATTEMPT
        }
        Intent::Delete(old) => {
            if record::get::<OldKey>(outside.data, OLD_KEY).await?.is_none_or(|now| now.successor != old.successor) {
                return Ok(Vec::new());
            }
            if config.access_key != old.successor {
                let key = old.access_key;
                tracing::warn!(
                    mount = outside.mount,
                    key,
                    "config/client got another key: the rotated key is not deleted"
                );
            } else if let Err(error) = delete_key(&old.access_key, &config, &mut outside).await {
                tracing::warn!(mount = outside.mount, %error, "cannot delete the rotated access key, will retry");
                return Ok(Vec::new());
            }
            OLD_KEY
        }
    };
    Ok(vec![RecordWrite { key: finished.into(), value: None }])
}

/// Deletes the key that an attempt may have created. Other keys may belong to an operator.
async fn delete_lost_key(attempt: &Attempt, config: &Config, outside: &mut ExternalContext<'_>) -> Result<()> {
    let was_refused = outside.kept.get::<String>(REFUSED).is_some_and(|id| *id == attempt.id);
    if was_refused || config.access_key != attempt.access_key {
        return Ok(());
    }
    let latest = attempt.began.plus(limits::OUTSIDE + limits::OUTSIDE_LATE);
    for (id, created) in list_keys(config, outside).await? {
        if id != attempt.access_key && created.is_some_and(|created| created <= latest) {
            delete_key(&id, config, outside).await?;
        }
    }
    Ok(())
}

/// Returns the id and the creation time of each key.
async fn list_keys(config: &Config, outside: &mut ExternalContext<'_>) -> Result<Vec<(String, Option<UnixTime>)>> {
    let answer = call_iam("ListAccessKeys", config, outside).await?;
    let texts = |name: &str| xml::texts(&answer, &["AccessKeyMetadata", "member", name]).unwrap_or_default();
    let (ids, times) = (texts("AccessKeyId"), texts("CreateDate"));
    if !ids.contains(&config.access_key) || ids.len() != times.len() {
        return Err(Error::invalid("AWS IAM does not list the configured access key: it must belong to an IAM user"));
    }
    Ok(ids.into_iter().zip(times.iter().map(|time| UnixTime::parse_rfc3339(time))).collect())
}

/// Succeeds also if the key does not exist any more.
async fn delete_key(id: &str, config: &Config, outside: &mut ExternalContext<'_>) -> Result<()> {
    if list_keys(config, outside).await?.iter().any(|(known, _)| known == id) {
        call_iam(&format!("DeleteAccessKey&AccessKeyId={}", percent_encode(id)), config, outside).await?;
    }
    Ok(())
}

/// Sends a request without a user name: IAM then takes the owner of the key that signs.
async fn call_iam(action: &str, config: &Config, outside: &mut ExternalContext<'_>) -> Result<String> {
    // IAM has one region for each partition. The regions of the other partitions begin like that one.
    let area = |region: &str| region.rsplitn(3, '-').nth(2).map(String::from);
    let partitions = ["aws-cn", "aws-us-gov", "aws-eusc", "aws-iso", "aws-iso-b", "aws-iso-e", "aws-iso-f"];
    let own = Some(config.sts_region.as_str()).filter(|region| !region.is_empty()).or(config.region()).and_then(area);
    let home = partitions.map(aws::iam_signing_region).into_iter().find(|home| area(home) == own);
    let home = home.unwrap_or(aws::DEFAULT_REGION);
    let client = accounts::build_iam_client("", home, config, outside).await?;
    let body = format!("Action={action}&Version=2010-05-08");
    send_iam_request(&client, home, config, body).await.map_err(|error| request_error(Service::Iam, error))
}
