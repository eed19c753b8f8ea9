//! `rotate-root`: replaces the key with which a mount calls its cloud.
//!
//! The cloud chooses the new key and reveals its secret only once. So a rotation has two steps, and the stored key is valid at
//! every moment:
//!
//! 1. The request creates the new key and stores it. If it is interrupted, the rollback notes the key whose secret was
//!    lost, and step 2 deletes that key instead of the old one.
//! 2. The periodic work deletes the old key, once each DR secondary has the new one. The new key signs this request, so the
//!    old key stays until the new one works.
//!
//! Only keys that a committed record names are deleted. A deposed leader cannot commit, so it cannot mistake the key of its
//! successor for a lost one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::logical::{Error, Result};
use crate::{Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, json as record};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mutant;

/// The question for [`list_key_ids`].
pub const LIST_KEYS: &str = "list-access-keys";

/// Key of [`NewKey`]. It is apart from the configuration, because the result of a change must not replace what an operator
/// has written meanwhile.
const NEW_KEY: &str = "rotation/new-key";

/// Key of [`UnusedKeys`].
const UNUSED_KEYS: &str = "rotation/unused-keys";

/// Key of the id of the [`Attempt`] that is under way. There is only one at a time, so that the cleanup of one attempt
/// cannot delete the key of another.
const ATTEMPT: &str = "rotation/attempt";

/// Key of the ids that [`load_history`] returns.
const HISTORY: &str = "rotation/history";

/// Keys in the history. It must cover the rotations between the two rollbacks of an attempt.
const HISTORY_MAX: usize = 64;

/// Name of the id of the last attempt that the cloud has refused, in the mount's memory.
const REFUSED: &str = "refused-rotation";

/// Time between two attempts to delete the old key.
const RETRY: Duration = Duration::from_secs(60);

/// The settings of a mount, with the calls to IAM that their access key signs. A call returns [`Error::Invalid`] only if
/// IAM has refused it.
pub trait RootKey: Send + Sync {
    /// Returns the path of the settings, for messages.
    fn path(&self) -> &'static str;

    /// Returns the id of the access key; `None` if the settings have none.
    fn id(&self) -> Option<&str>;

    /// Returns whether the owner may have further keys. AWS allows only two, so a rotation needs the second place.
    fn allows_other_keys(&self) -> bool {
        false
    }

    /// Returns all keys of the user who owns this one.
    fn list<'a>(&'a self, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<Vec<ListedKey>>>;

    /// Creates another key for that user. Returns its id and its secret.
    fn create<'a>(&'a self, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<(String, String)>>;

    /// Deletes a key of that user.
    fn delete<'a>(&'a self, id: &'a str, outside: &'a mut ExternalContext<'_>) -> BoxFuture<'a, Result<()>>;
}

/// The id and the creation time of a key.
pub type ListedKey = (String, Option<UnixTime>);

#[derive(Serialize, Deserialize)]
struct NewKey {
    /// The access key in the stored configuration.
    replaces: String,
    access_key: String,
    secret_key: String,
}

/// Replaced or lost keys that still exist in the cloud.
#[derive(Clone, Serialize, Deserialize)]
struct UnusedKeys {
    ids: Vec<String>,
    /// The configured key, which signs the deletion.
    successor: String,
    next_attempt: UnixTime,
}

/// An attempt to create a key.
#[derive(Serialize, Deserialize)]
struct Attempt {
    id: String,
    /// The configured key before the attempt.
    access_key: String,
    /// The other keys of its owner before the attempt.
    #[serde(default)]
    others: Vec<String>,
    began: UnixTime,
}

#[derive(Serialize, Deserialize)]
enum Intent {
    Create(Attempt),
    Delete(UnusedKeys),
}

impl Intent {
    fn encode(&self) -> ExternalIntent {
        ExternalIntent(json!(self))
    }

    fn decode(intent: &Value) -> Result<Intent> {
        Intent::deserialize(intent).map_err(|error| Error::Internal(format!("cannot read an intent: {error}")))
    }
}

/// Returns whether an intent belongs to this module.
pub fn is_intent(intent: &Value) -> bool {
    Intent::deserialize(intent).is_ok()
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

/// Serves the request. The caller must store the settings in the same transaction, so that they contain the key of the
/// last rotation.
pub async fn begin(call: Call<'_>, config: &dyn RootKey) -> Result<Effect> {
    let Some(own) = config.id() else {
        let path = config.path();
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
    if let Some(other) = others.first().filter(|_| !config.allows_other_keys()) {
        let text = format!("AWS allows two keys for a user, and this user also has {other:?}: delete it first");
        return Err(Error::invalid(text));
    }
    let attempt = Attempt { id: call.entropy.uuid(), access_key: own.to_string(), others, began: call.now };
    record::put(call.txn, ATTEMPT, &attempt.id);
    Ok(Effect::Act(Intent::Create(attempt).encode()))
}

/// Returns the ids of all keys of the user who owns the configured key.
pub async fn list_key_ids(config: &dyn RootKey, mut outside: ExternalContext<'_>) -> Result<Value> {
    Ok(list_keys(config, &mut outside).await?.into_iter().map(|(id, _)| id).collect())
}

/// Carries out the intent of [`begin`]. `config` is the result of loading the settings: a failure must end the attempt too.
pub async fn create_key(
    intent: &Value,
    config: Result<Box<dyn RootKey>>,
    mut outside: ExternalContext<'_>,
) -> Result<ExternalResult> {
    let Intent::Create(attempt) = Intent::decode(intent)? else {
        return Err(Error::Internal("only the periodic work deletes a key".into()));
    };
    let answer = match config {
        Ok(config) if config.id() == Some(attempt.access_key.as_str()) => config.create(&mut outside).await,
        Ok(config) => Err(Error::invalid(format!("{} got another key meanwhile", config.path()))),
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
    let old =
        UnusedKeys { ids: vec![new.replaces.clone()], successor: new.access_key.clone(), next_attempt: UnixTime(0) };
    let writes = vec![
        RecordWrite { key: NEW_KEY.into(), value: Some(record::encode(&new)) },
        RecordWrite { key: UNUSED_KEYS.into(), value: Some(record::encode(&old)) },
        RecordWrite { key: HISTORY.into(), value: Some(record::encode(&history)) },
        RecordWrite { key: ATTEMPT.into(), value: None },
    ];
    let data = [("access_key".to_string(), Value::from(new.access_key))].into_iter().collect();
    Ok(ExternalResult { data: Some(data), writes, ..ExternalResult::default() })
}

/// Returns the deletion of the old key, if it is due.
pub async fn begin_due_deletion(call: Call<'_>) -> Result<Vec<ExternalIntent>> {
    let old = record::get::<UnusedKeys>(call.txn, UNUSED_KEYS).await?.filter(|old| old.next_attempt <= call.now);
    let Some(old) = old else { return Ok(Vec::new()) };
    record::put(call.txn, UNUSED_KEYS, &UnusedKeys { next_attempt: call.now.plus(RETRY), ..old.clone() });
    Ok(vec![Intent::Delete(old).encode()])
}

/// Returns true if no key waits for its deletion.
pub async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.get(UNUSED_KEYS).await?.is_none())
}

/// Deletes the unused keys, or notes the new key of an interrupted rotation as unused.
pub async fn delete_unused_key(
    intent: &Value,
    config: &dyn RootKey,
    mut outside: ExternalContext<'_>,
) -> Result<Vec<RecordWrite>> {
    match Intent::decode(intent)? {
        Intent::Create(attempt) => roll_back(&attempt, config, &mut outside).await,
        Intent::Delete(unused) => {
            if record::get::<UnusedKeys>(outside.data, UNUSED_KEYS).await?.is_none_or(|now| now.ids != unused.ids) {
                return Ok(Vec::new());
            }
            if config.id() != Some(unused.successor.as_str()) {
                tracing::warn!(
                    mount = outside.mount,
                    key = unused.ids.join(","),
                    "{} got another key: the rotated key is not deleted",
                    config.path()
                );
            } else if let Err(error) = delete_keys(&unused.ids, config, &mut outside).await {
                tracing::warn!(mount = outside.mount, %error, "cannot delete the rotated access key, will retry");
                return Ok(Vec::new());
            }
            Ok(vec![RecordWrite { key: UNUSED_KEYS.into(), value: None }])
        }
    }
}

/// Ends an attempt, and notes its key as unused. This runs again later, because the cloud may create the key afterwards.
async fn roll_back(
    attempt: &Attempt,
    config: &dyn RootKey,
    outside: &mut ExternalContext<'_>,
) -> Result<Vec<RecordWrite>> {
    let mut writes = match record::get::<String>(outside.data, ATTEMPT).await? {
        Some(id) if id == attempt.id => vec![RecordWrite { key: ATTEMPT.into(), value: None }],
        _ if mutant("late-root-key-stays") => return Ok(Vec::new()),
        Some(_) => return Err(Error::Unavailable("a later rotation has not ended yet".into())),
        None => Vec::new(),
    };
    let noted = record::get::<UnusedKeys>(outside.data, UNUSED_KEYS).await?;
    match find_lost_keys(attempt, config, outside).await {
        Ok(ids) if ids.is_empty() => {}
        Ok(mut ids) => {
            // The key of a rotation that has begun meanwhile would look lost too.
            outside.data.confirm_reads().await?;
            let successor = config.id().unwrap_or_default().to_string();
            ids.extend(noted.filter(|noted| noted.successor == successor).into_iter().flat_map(|noted| noted.ids));
            ids.sort();
            ids.dedup();
            let lost = UnusedKeys { ids, successor, next_attempt: UnixTime(0) };
            writes.push(RecordWrite { key: UNUSED_KEYS.into(), value: Some(record::encode(&lost)) });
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

/// Returns the keys that an attempt may have created. Other keys may belong to an operator.
async fn find_lost_keys(
    attempt: &Attempt,
    config: &dyn RootKey,
    outside: &mut ExternalContext<'_>,
) -> Result<Vec<String>> {
    let was_refused = outside.kept.get::<String>(REFUSED).is_some_and(|id| *id == attempt.id);
    let history = load_history(outside.data, config.id().unwrap_or_default()).await?;
    if was_refused || !history.contains(&attempt.access_key) {
        return Ok(Vec::new());
    }
    let latest = attempt.began.plus(limits::OUTSIDE_EFFECT);
    let is_lost = |(id, created): &ListedKey| {
        !history.contains(id) && !attempt.others.contains(id) && created.is_some_and(|created| created <= latest)
    };
    Ok(list_keys(config, outside).await?.into_iter().filter(is_lost).map(|(id, _)| id).collect())
}

async fn list_keys(config: &dyn RootKey, outside: &mut ExternalContext<'_>) -> Result<Vec<ListedKey>> {
    let keys = config.list(outside).await?;
    match keys.iter().any(|(id, _)| Some(id.as_str()) == config.id()) {
        true => Ok(keys),
        false => Err(Error::invalid("AWS IAM does not list the configured access key: it must belong to an IAM user")),
    }
}

/// Succeeds also if a key does not exist any more.
async fn delete_keys(ids: &[String], config: &dyn RootKey, outside: &mut ExternalContext<'_>) -> Result<()> {
    for (id, _) in list_keys(config, outside).await? {
        if ids.contains(&id) {
            config.delete(&id, outside).await?;
        }
    }
    Ok(())
}
