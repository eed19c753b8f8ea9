//! `rotate-root`: replaces the key with which a mount calls its cloud.
//!
//! The cloud chooses the new key and reveals its secret only once. So a rotation has two steps, and the stored key is valid at
//! every moment:
//!
//! 1. The request creates the new key and stores it. If it is interrupted, the rollback reports the keys that have
//!    appeared meanwhile. It deletes none: the cloud does not say who made a key, and a key whose secret was lost is harmless.
//! 2. The periodic work deletes the old key, once each DR secondary has the new one. The new key signs this request, so the
//!    old key stays until the new one works.
//!
//! So the server deletes only keys that were its configured key, and that a committed rotation has replaced.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cloud_key::{ListedKey, find_lost_keys};
use super::timing::unless_future;
use crate::intent::{build_deletion, build_record_write};
use crate::logical::{Error, Response, Result};
use crate::{
    Accounts, BoxResult, Call, Description, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn,
    Periodic, RecordWrite, json as record,
};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;

/// The question for [`list_key_ids`].
pub const LIST_KEYS: &str = "list-access-keys";

/// Key of [`NewKey`]. It is apart from the configuration, because the result of a change must not replace what an operator
/// has written meanwhile.
const NEW_KEY: &str = "rotation/new-key";

/// Key of [`UnusedKeys`].
const UNUSED_KEYS: &str = "rotation/unused-keys";

/// Key of the ids of the keys that an interrupted rotation may have created, the newest last.
const UNKNOWN_KEYS: &str = "rotation/unknown-keys";

/// Maximum number of these ids. A further one replaces the oldest.
const UNKNOWN_KEYS_MAX: usize = 64;

/// Key of the id of the [`Attempt`] that is under way. There is only one at a time, so that the rollback of one attempt
/// cannot report the key of another.
const ATTEMPT: &str = "rotation/attempt";

/// Key of the ids that [`load_history`] returns.
const HISTORY: &str = "rotation/history";

/// Keys in the history. It must cover the rotations between the two rollbacks of an attempt.
const HISTORY_MAX: usize = 64;

/// Name of the id of the last attempt that the cloud has refused, in the mount's memory.
const REFUSED: &str = "refused-rotation";

/// Time between two attempts to delete the old key.
const RETRY: Duration = Duration::from_secs(60);

/// Attempts to delete the old key of a disabled mount, whose settings nobody can repair.
const CLOSING_ATTEMPTS: u32 = 5;

/// The settings of a mount, with the calls to IAM that their access key signs. A call returns [`Error::Invalid`] only if
/// IAM has refused it.
pub trait RootKey: Send + Sync + Sized + 'static {
    /// The path of the settings, for messages.
    const PATH: &'static str;

    /// The field in which `rotate-root` returns the id of the new key; `None` for an empty response.
    const ID_FIELD: Option<&'static str>;

    /// Whether the owner may have further keys. AWS allows only two, so a rotation needs the second place.
    const ALLOWS_OTHER_KEYS: bool = false;

    fn load(txn: &mut dyn MountTxn) -> impl Future<Output = Result<Self>> + Send;

    /// Returns the id of the access key; `None` if the settings have none.
    fn id(&self) -> Option<&str>;

    /// Returns all keys of the user who owns this one.
    fn list(&self, outside: &mut ExternalContext<'_>) -> impl Future<Output = Result<Vec<ListedKey>>> + Send;

    /// Creates another key for that user. Returns its id and its secret.
    fn create(&self, outside: &mut ExternalContext<'_>) -> impl Future<Output = Result<(String, String)>> + Send;

    /// Deletes a key of that user.
    fn delete(&self, id: &str, outside: &mut ExternalContext<'_>) -> impl Future<Output = Result<()>> + Send;
}

#[derive(Serialize, Deserialize)]
struct NewKey {
    /// The access key in the stored configuration.
    replaces: String,
    access_key: String,
    secret_key: String,
}

/// Replaced keys that still exist in the cloud. Releases up to 0.3.0 also noted unknown keys here.
#[derive(Clone, Serialize, Deserialize)]
pub struct UnusedKeys {
    ids: Vec<String>,
    /// The configured key, which signs the deletion.
    successor: String,
    next_attempt: UnixTime,
    /// Attempts since the mount was disabled.
    #[serde(default)]
    closing_attempts: u32,
}

/// An attempt to create a key.
#[derive(Serialize, Deserialize)]
pub struct Attempt {
    id: String,
    /// The configured key before the attempt.
    access_key: String,
    /// The other keys of its owner before the attempt.
    #[serde(default)]
    others: Vec<String>,
    began: UnixTime,
}

#[derive(Serialize, Deserialize)]
pub enum Intent {
    Create(Attempt),
    Delete(UnusedKeys),
}

/// Time for which a replaced key stays, for the calls that are under way with it.
const GRACE: Duration = Duration::from_secs(3);

/// Returns the description of a backend whose only intents and periodic work are those of this module.
pub fn describe<C: RootKey>() -> Description<'static> {
    Description {
        accounts: Some(&KeyRotation::<C>(PhantomData)),
        periodic: Some(&KeyRotation::<C>(PhantomData)),
        tick_every: Duration::from_secs(5),
        rotates_by_schedule: true,
        // Each rotation deletes a key that a lagging secondary may still have as its newest one.
        waits_for_secondaries: true,
        uses_host: true,
        ..Description::PLAIN
    }
}

struct KeyRotation<C>(PhantomData<C>);

impl<C: RootKey> Accounts for KeyRotation<C> {
    type Intent = Intent;

    async fn act(&self, intent: Intent, outside: ExternalContext<'_>) -> Result<ExternalResult> {
        create_key::<C>(intent, outside).await
    }

    async fn undo(&self, intent: Intent, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        delete_unused_key::<C>(intent, outside).await
    }
}

impl<C: RootKey> Periodic for KeyRotation<C> {
    fn due<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Vec<ExternalIntent>> {
        Box::pin(begin_due_deletion(call))
    }

    fn close<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Option<Vec<ExternalIntent>>> {
        Box::pin(close(call))
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(is_idle(call))
    }
}

/// Replaces the key of the stored settings by that of the last rotation.
pub async fn apply_new_key(txn: &mut dyn MountTxn, access_key: &mut String, secret_key: &mut String) -> Result<()> {
    if let Some(new) = record::get::<NewKey>(txn, NEW_KEY).await?.filter(|new| new.replaces == *access_key) {
        (*access_key, *secret_key) = (new.access_key, new.secret_key);
    }
    Ok(())
}

/// Deletes the record that [`apply_new_key`] reads. Each write of the settings must call this.
pub fn clear_new_key(txn: &mut dyn MountTxn) {
    txn.delete(NEW_KEY);
}

/// Adds a warning about the keys of interrupted rotations to a read of the settings.
pub async fn warn_of_unknown_keys(txn: &mut dyn MountTxn, response: Response) -> Result<Response> {
    let ids = load_unknown_keys(txn).await?;
    if ids.is_empty() {
        return Ok(response);
    }
    Ok(response.warn(format!(
        "an interrupted rotate-root may have created the keys {ids:?}, which this server does not use: delete them in the \
         cloud, unless they are yours. Then rotate again, or write these settings, to end this warning"
    )))
}

/// Ends the warning of [`warn_of_unknown_keys`]. A client's write or deletion of the settings must call this.
pub fn forget_unknown_keys(txn: &mut dyn MountTxn) {
    txn.delete(UNKNOWN_KEYS);
}

/// Serves the request. The caller must store the settings in the same transaction, so that they contain the key of the
/// last rotation.
pub async fn begin<C: RootKey>(call: Call<'_>, config: &C) -> Result<Effect> {
    let Some(own) = config.id() else {
        let path = C::PATH;
        return Err(Error::invalid(format!("there is no key to rotate: set access_key and secret_key in {path}")));
    };
    if call.txn.get(ATTEMPT).await?.is_some() {
        return Err(Error::Unavailable("an earlier rotation has not ended yet".into()));
    }
    let Some(keys) = call.told.and_then(Value::as_array) else { return Ok(Effect::Ask(LIST_KEYS.into())) };
    let others: Vec<String> =
        keys.iter().filter_map(Value::as_str).filter(|key| *key != own).map(String::from).collect();
    let unused = record::get::<UnusedKeys>(call.txn, UNUSED_KEYS).await?;
    if let Some(old) = unused.into_iter().flat_map(|unused| unused.ids).find(|id| others.contains(id)) {
        return Err(Error::invalid(format!(
            "the key {old:?} of the last rotation is not deleted yet: try again in a minute, and then see the server's log"
        )));
    }
    if let Some(other) = others.first().filter(|_| !C::ALLOWS_OTHER_KEYS) {
        let origin = match load_unknown_keys(call.txn).await?.contains(other) {
            true => ", which an interrupted rotation may have created",
            false => "",
        };
        let text = format!("AWS allows two keys for a user, and this user also has {other:?}{origin}: delete it first");
        return Err(Error::invalid(text));
    }
    let attempt = Attempt { id: call.entropy.uuid(), access_key: own.to_string(), others, began: call.now };
    record::put(call.txn, ATTEMPT, &attempt.id);
    Ok(Effect::Act(ExternalIntent(json!(Intent::Create(attempt)))))
}

/// Returns the ids of all keys of the user who owns the configured key.
pub async fn list_key_ids<C: RootKey>(mut outside: ExternalContext<'_>) -> Result<Value> {
    let config = C::load(outside.data).await?;
    Ok(list_keys(&config, &mut outside).await?.into_iter().map(|(id, _)| id).collect())
}

/// Carries out the intent of [`begin`].
pub async fn create_key<C: RootKey>(intent: Intent, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
    let Intent::Create(attempt) = intent else {
        return Err(Error::Internal("only the periodic work deletes a key".into()));
    };
    // A failure to load the settings must end the attempt too.
    let answer = match C::load(outside.data).await {
        Ok(config) if config.id() == Some(attempt.access_key.as_str()) => config.create(&mut outside).await,
        Ok(_) => Err(Error::invalid(format!("{} got another key meanwhile", C::PATH))),
        Err(error) => Err(error),
    };
    let (access_key, secret_key) = answer.map_err(|error| match error {
        Error::Invalid(_) => {
            outside.kept.put(REFUSED, Arc::new(attempt.id.clone()));
            error
        }
        // The key may exist although the answer is missing.
        Error::Unknown(reason) | Error::Unavailable(reason) => Error::Unknown(reason),
        error => Error::Unknown(error.to_string()),
    })?;
    let new = NewKey { replaces: attempt.access_key, access_key, secret_key };
    let history = load_history(outside.data, &new.replaces).await.map_err(|error| Error::Unknown(error.to_string()))?;
    let history: Vec<&String> = std::iter::once(&new.access_key).chain(&history).take(HISTORY_MAX).collect();
    let next_attempt = outside.now.plus(GRACE);
    let old = UnusedKeys {
        ids: vec![new.replaces.clone()],
        successor: new.access_key.clone(),
        next_attempt,
        closing_attempts: 0,
    };
    let writes = vec![
        build_record_write(NEW_KEY.into(), &new),
        build_record_write(UNUSED_KEYS.into(), &old),
        build_record_write(HISTORY.into(), &history),
        build_deletion(ATTEMPT.into()),
    ];
    let data = C::ID_FIELD.map(|field| [(field.to_string(), Value::from(new.access_key))].into_iter().collect());
    Ok(ExternalResult { data, writes, ..ExternalResult::default() })
}

/// Returns the deletion of the old key, if it is due.
pub async fn begin_due_deletion(call: Call<'_>) -> Result<Vec<ExternalIntent>> {
    let old = record::get::<UnusedKeys>(call.txn, UNUSED_KEYS).await?.filter(|old| old.next_attempt <= call.now);
    let Some(old) = old else { return Ok(Vec::new()) };
    record::put(call.txn, UNUSED_KEYS, &UnusedKeys { next_attempt: call.now.plus(RETRY), ..old.clone() });
    Ok(vec![ExternalIntent(json!(Intent::Delete(old)))])
}

/// Serves [`Periodic::close`].
pub async fn close(call: Call<'_>) -> Result<Option<Vec<ExternalIntent>>> {
    let Some(mut old) = record::get::<UnusedKeys>(call.txn, UNUSED_KEYS).await? else { return Ok(None) };
    if old.closing_attempts >= CLOSING_ATTEMPTS {
        let key = old.ids.join(",");
        tracing::error!(
            mount = call.mount,
            key,
            "cannot delete the rotated key of a disabled mount: delete it in the cloud"
        );
        return Ok(None);
    }
    if unless_future(old.next_attempt, call.now) > call.now {
        return Ok(Some(Vec::new()));
    }
    (old.next_attempt, old.closing_attempts) = (call.now.plus(RETRY), old.closing_attempts + 1);
    record::put(call.txn, UNUSED_KEYS, &old);
    Ok(Some(vec![ExternalIntent(json!(Intent::Delete(old)))]))
}

/// Returns true if no key waits for its deletion.
pub async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.get(UNUSED_KEYS).await?.is_none())
}

/// Deletes the replaced key, or reports the new key of an interrupted rotation.
pub async fn delete_unused_key<C: RootKey>(
    intent: Intent,
    mut outside: ExternalContext<'_>,
) -> Result<Vec<RecordWrite>> {
    let config = &C::load(outside.data).await?;
    match intent {
        Intent::Create(attempt) => roll_back(&attempt, config, &mut outside).await,
        Intent::Delete(unused) => {
            if record::get::<UnusedKeys>(outside.data, UNUSED_KEYS).await?.is_none_or(|now| now.ids != unused.ids) {
                return Ok(Vec::new());
            }
            let mut writes = vec![build_deletion(UNUSED_KEYS.into())];
            if config.id() != Some(unused.successor.as_str()) {
                tracing::warn!(
                    mount = outside.mount,
                    key = unused.ids.join(","),
                    "{} got another key: the rotated key is not deleted",
                    C::PATH
                );
                return Ok(writes);
            }
            match delete_replaced_keys(&unused, config, &mut outside).await {
                Ok(report) => writes.extend(report),
                Err(error) => {
                    tracing::warn!(mount = outside.mount, %error, "cannot delete the rotated access key, will retry");
                    return Ok(Vec::new());
                }
            }
            Ok(writes)
        }
    }
}

/// Ends an attempt, and reports its key. This runs again later, because the cloud may create the key afterwards.
async fn roll_back(
    attempt: &Attempt,
    config: &impl RootKey,
    outside: &mut ExternalContext<'_>,
) -> Result<Vec<RecordWrite>> {
    let latest = record::get::<String>(outside.data, ATTEMPT).await?;
    let mut writes = match latest {
        Some(id) if id == attempt.id => vec![build_deletion(ATTEMPT.into())],
        Some(_) => return Err(Error::Unavailable("a later rotation has not ended yet".into())),
        None => Vec::new(),
    };
    match find_unknown_keys(attempt, config, outside).await {
        Ok(ids) if ids.is_empty() => {}
        Ok(ids) => {
            // The key of a rotation that has begun meanwhile would look unknown too.
            outside.data.confirm_reads().await?;
            plant!("unknown-root-key-deleted", config.delete(&ids[0], outside).await?);
            let reported = load_unknown_keys(outside.data).await?;
            writes.push(report_unknown_keys(reported, ids, outside.mount));
        }
        Err(error @ Error::Invalid(_)) => tracing::warn!(
            mount = outside.mount,
            %error,
            "cannot look for the access key of a failed rotation: if the owner has a new key, delete it in the cloud"
        ),
        Err(error) => return Err(error),
    }
    Ok(writes)
}

/// Returns `id` and the keys that rotations have replaced by it, the newest first. All of them have the same owner.
async fn load_history(txn: &mut dyn MountTxn, id: &str) -> Result<Vec<String>> {
    let stored = record::get::<Vec<String>>(txn, HISTORY).await?;
    Ok(stored.filter(|ids| ids.first().is_some_and(|newest| newest == id)).unwrap_or_else(|| vec![id.to_string()]))
}

async fn load_unknown_keys(txn: &mut dyn MountTxn) -> Result<Vec<String>> {
    Ok(record::get(txn, UNKNOWN_KEYS).await?.unwrap_or_default())
}

/// Logs the `found` keys that are not `reported` yet, and returns the record with both.
fn report_unknown_keys(mut reported: Vec<String>, mut found: Vec<String>, mount: &str) -> RecordWrite {
    found.retain(|id| !reported.contains(id));
    for key in &found {
        tracing::warn!(
            mount,
            key,
            "an interrupted rotate-root may have created this key. The server neither uses nor deletes it: delete it in the \
             cloud, unless it is yours"
        );
    }
    reported.extend(found);
    reported.drain(..reported.len().saturating_sub(UNKNOWN_KEYS_MAX));
    RecordWrite { key: UNKNOWN_KEYS.into(), value: (!reported.is_empty()).then(|| record::encode(&reported)) }
}

/// Returns the keys that an attempt may have created. An operator may have created them too.
async fn find_unknown_keys(
    attempt: &Attempt,
    config: &impl RootKey,
    outside: &mut ExternalContext<'_>,
) -> Result<Vec<String>> {
    let was_refused = outside.kept.get::<String>(REFUSED).is_some_and(|id| *id == attempt.id);
    let history = load_history(outside.data, config.id().unwrap_or_default()).await?;
    if was_refused || !history.contains(&attempt.access_key) {
        return Ok(Vec::new());
    }
    let known = [history, attempt.others.clone()].concat();
    Ok(find_lost_keys(list_keys(config, outside).await?, &known, attempt.began))
}

async fn list_keys(config: &impl RootKey, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
    let keys = config.list(outside).await?;
    match keys.iter().any(|(id, _)| Some(id.as_str()) == config.id()) {
        true => Ok(keys),
        false => Err(Error::invalid("AWS IAM does not list the configured access key: it must belong to an IAM user")),
    }
}

/// Succeeds also if a key does not exist any more. Returns the new record of the unknown keys, if it has changed.
async fn delete_replaced_keys(
    unused: &UnusedKeys,
    config: &impl RootKey,
    outside: &mut ExternalContext<'_>,
) -> Result<Option<RecordWrite>> {
    let mut own = load_history(outside.data, &unused.successor).await?;
    // Release 0.2.0 kept no history.
    own.extend(record::get::<NewKey>(outside.data, NEW_KEY).await?.map(|new| new.replaces));
    let reported = load_unknown_keys(outside.data).await?;
    let listed: Vec<String> = list_keys(config, outside).await?.into_iter().map(|(id, _)| id).collect();
    let (replaced, unknown): (Vec<_>, Vec<_>) =
        unused.ids.iter().filter(|id| listed.contains(id)).cloned().partition(|id| own.contains(id));
    for id in &replaced {
        config.delete(id, outside).await?;
    }
    let remaining: Vec<String> = reported.iter().filter(|id| listed.contains(id)).cloned().collect();
    let has_changed = remaining != reported || !unknown.is_empty();
    Ok(has_changed.then(|| report_unknown_keys(remaining, unknown, outside.mount)))
}
