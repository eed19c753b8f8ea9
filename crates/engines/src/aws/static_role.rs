//! Static roles: the engine owns one access key of an existing IAM user, and replaces it after a period.
//!
//! IAM allows two keys for a user. A rotation deletes the one that the role does not have, and creates another. So the last
//! key works for one more period, and a key whose secret was lost is gone after the next attempt. An active key that somebody
//! has created between two rotations stays, and makes the rotation fail.
//!
//! Each change at IAM is an [`Attempt`]. Its id is in the role's record until it ends, and nothing else changes the record
//! meanwhile.
//!
//! A deposed leader may still work on an attempt while its successor stores a new key. So no attempt deletes a key only
//! because IAM lists it: a committed record must name the key first, in [`StaticRole::deletable_keys`].
//!
//! If IAM does not find a new key, an earlier attempt has deleted it, or the answer is outdated. The role is deleted anyway, and
//! its record stays until the doubt has ended, to delete the key again ([`StaticRole::unconfirmed_key`]).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::connection::{CallError, Connection, may_still_appear};
use super::{Intent, Question, config, decode};
use holdfast_backend::intent::{build_deletion, build_record_write};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::timing::unless_future;
use holdfast_backend::{
    Bytes, Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, json as record,
    timetable,
};
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::aws::AccessKeyInfo;
use holdfast_outbound::xml;

pub(super) const STATIC_ROLES: &str = "static-role/";

/// Folder with the name of the role of each IAM user, by the user's unique id. Two roles would delete each other's keys.
const USERS: &str = "static-user/";

const PERIOD_MIN: Duration = Duration::from_secs(60);

/// Pause after a failed rotation.
const RETRY: Duration = Duration::from_secs(60);

/// Pause between two deletions of an unconfirmed key.
const DELETE_AGAIN: Duration = Duration::from_secs(10);

/// A key that was created within this time of a rotation may be that of another attempt.
const ATTEMPT_MARGIN: Duration = Duration::from_secs(300);

/// IAM's quota of keys for a user.
const KEYS_MAX: usize = 2;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StaticRole {
    pub username: String,
    /// The unique id, which a later user of the same name does not get.
    pub user_id: String,
    pub period: Duration,
    /// Empty while the role is being created, and until the keys of a deleted role are deleted.
    pub access_key: String,
    pub secret_key: String,
    /// The key that the role had before its last rotation, if any. Clients may still use it. Records of release 0.2.0 have
    /// `None`, and that key among their `deletable_keys`.
    pub previous_keys: Option<Vec<String>>,
    /// Other keys of the user, which will never be the role's key.
    pub deletable_keys: Vec<String>,
    pub rotated: UnixTime,
    /// No rotation begins before this time, because the last one has failed.
    pub retry_at: UnixTime,
    /// Id of the attempt that is under way.
    pub attempt: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Attempt {
    role: String,
    id: String,
    change: Change,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Create { began: UnixTime },
    Rotate,
    Delete,
}

/// The answer to [`Question::DescribeUser`].
#[derive(Serialize, Deserialize)]
struct User {
    id: String,
    keys: Vec<String>,
    /// Whether it has no space for another key, unless an active one is deleted.
    is_full: bool,
}

pub(super) fn storage_key(name: &str) -> String {
    format!("{STATIC_ROLES}{name}")
}

pub(super) fn user_key(user_id: &str) -> String {
    format!("{USERS}{user_id}")
}

async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<StaticRole>> {
    record::get(txn, &storage_key(name)).await
}

async fn load_complete(txn: &mut dyn MountTxn, name: &str) -> Result<StaticRole> {
    load(txn, name).await?.filter(|role| !role.access_key.is_empty()).ok_or(Error::Absent)
}

async fn load_for_change(txn: &mut dyn MountTxn, name: &str) -> Result<Option<StaticRole>> {
    match load(txn, name).await? {
        Some(role) if role.attempt.is_some() || role.access_key.is_empty() => {
            Err(Error::Unavailable("a change of this role's key at AWS has not ended yet".into()))
        }
        role => Ok(role),
    }
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    Ok(Response::data(load_complete(call.txn, name).await?.to_json(name)))
}

pub(super) async fn read_credentials(call: Call<'_>, name: &str) -> Result<Response> {
    let role = load_complete(call.txn, name).await?;
    let expiration = role.next_rotation().rfc3339();
    Ok(Response::data(
        json!({ "access_key": role.access_key, "secret_key": role.secret_key, "expiration": expiration }),
    ))
}

pub(super) async fn write(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let username = call.request.text("username")?.filter(|username| !username.is_empty());
    let period = call.request.duration("rotation_period")?;
    if period.is_some_and(|period| period < PERIOD_MIN) {
        return Err(Error::field("rotation_period", "must be at least one minute"));
    }
    if let Some(old) = load_for_change(call.txn, name).await? {
        if username.is_some_and(|username| username != old.username) {
            return Err(Error::field("username", "cannot be changed: delete the role and create it again"));
        }
        let role = StaticRole { period: period.unwrap_or(old.period), ..old };
        record::put(call.txn, &storage_key(name), &role);
        return Ok(Response::data(role.to_json(name)).into());
    }
    let username = username.ok_or_else(|| Error::invalid("missing \"username\" parameter"))?;
    let period = period.ok_or_else(|| Error::invalid("missing \"rotation_period\" parameter"))?;
    let Some(user) = call.told else { return Ok(Question::DescribeUser(username).into()) };
    let User { id, keys, is_full } = decode(user)?;
    if let Some(other) = record::get::<String>(call.txn, &user_key(&id)).await? {
        return Err(Error::field("username", &format!("this user has the static role {other:?} already")));
    }
    // This comes last: one of the keys may be that of a role that was created meanwhile.
    if is_full {
        return Err(Error::field(
            "username",
            &format!("AWS allows two keys for a user, and programs may use both of {keys:?}: delete or deactivate one"),
        ));
    }
    record::put(call.txn, &user_key(&id), &name);
    let role = StaticRole { username, user_id: id, period, deletable_keys: keys, ..StaticRole::default() };
    let change = Change::Create { began: call.now };
    Ok(Effect::Act(begin(&mut call, name, role, change)))
}

/// Deletes the role together with the keys that clients have got from it.
pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Effect> {
    if let Some(key) = load(call.txn, name).await?.as_ref().and_then(StaticRole::unconfirmed_key) {
        return Ok(Response::empty().warn(unconfirmed_key_text(key)).into());
    }
    Ok(match load_for_change(call.txn, name).await? {
        Some(role) => Effect::Act(begin(&mut call, name, role, Change::Delete)),
        None => Response::empty().into(),
    })
}

fn unconfirmed_key_text(key: &str) -> String {
    format!(
        "AWS IAM does not find the key {key:?}, which is so new that it may still appear: the server deletes it again"
    )
}

pub(super) async fn begin_due_rotations(call: &mut Call<'_>) -> Result<Vec<ExternalIntent>> {
    let (now, page, mut due) = (call.now, call.limits.intents_page, Vec::new());
    let due_time = |[role]: &[Option<Bytes>; 1]| {
        let role = role.as_ref().map(|role| record::decode::<StaticRole>(STATIC_ROLES, role)).transpose()?;
        Ok(role.and_then(|role| role.due_time(now)))
    };
    for name in timetable::find_due(call, [STATIC_ROLES], page, due_time).await? {
        if let Some(role) = load(call.txn, &name).await?.filter(|role| role.is_due(now)) {
            let change = if role.access_key.is_empty() { Change::Delete } else { Change::Rotate };
            due.push(begin(call, &name, role, change));
        }
    }
    Ok(due)
}

/// Deletes a page of the roles of a disabled mount. Returns `None` if no role is left.
pub(super) async fn begin_deleting_all(call: &mut Call<'_>) -> Result<Option<Vec<ExternalIntent>>> {
    let (names, mut deletions) = (call.txn.list(STATIC_ROLES, "", call.limits.intents_page).await?, Vec::new());
    for name in &names {
        let Some(mut role) = load(call.txn, name).await? else { continue };
        if !role.access_key.is_empty() {
            // A role without a present key ends even if IAM refuses the deletion.
            let mut keys = vec![std::mem::take(&mut role.access_key)];
            keys.extend(role.previous_keys.take().unwrap_or_else(|| role.deletable_keys.clone()));
            role.previous_keys = Some(keys);
        } else if unless_future(role.retry_at, call.now) > call.now {
            continue;
        }
        deletions.push(begin(call, name, role, Change::Delete));
    }
    Ok((!names.is_empty()).then_some(deletions))
}

fn begin(call: &mut Call<'_>, name: &str, role: StaticRole, change: Change) -> ExternalIntent {
    let id = call.entropy.uuid();
    record::put(call.txn, &storage_key(name), &StaticRole { attempt: Some(id.clone()), ..role });
    Intent::ChangeStaticRole(Attempt { role: name.to_string(), id, change }).into()
}

pub(super) async fn describe_user(name: &str, outside: &mut ExternalContext<'_>) -> Result<Value> {
    let aws = Connection::open(outside).await?;
    let id = fetch_user_id(name, &aws).await?;
    let keys: Vec<String> = list_keys_to_rotate(name, &aws, outside).await?.into_iter().map(|key| key.id).collect();
    let is_full = keys.len() >= KEYS_MAX && aws.list_inactive_keys(name).await?.is_empty();
    Ok(json!(User { id, keys, is_full }))
}

async fn list_keys_to_rotate(
    name: &str,
    aws: &Connection,
    outside: &mut ExternalContext<'_>,
) -> Result<Vec<AccessKeyInfo>> {
    let (root_key, keys) = (config::load(outside.data).await?.access_key, aws.list_keys(Some(name)).await?);
    match keys.iter().any(|key| key.id == root_key) {
        true => Err(Error::field("username", "this user owns the key of config/root, which a rotation would delete")),
        false => Ok(keys),
    }
}

async fn fetch_user_id(name: &str, aws: &Connection) -> Result<String> {
    let answer = aws.call("GetUser", &[("UserName", name)]).await?;
    Ok(xml::only_text(&answer, &["User", "UserId"]).ok_or(CallError::malformed("GetUser"))?)
}

impl StaticRole {
    fn next_rotation(&self) -> UnixTime {
        self.rotated.plus(self.period)
    }

    fn is_due(&self, now: UnixTime) -> bool {
        self.due_time(now).is_some_and(|time| time <= now)
    }

    /// Returns the time of the next change; `None` while one is under way.
    fn due_time(&self, now: UnixTime) -> Option<UnixTime> {
        let next_key = (!self.access_key.is_empty()).then(|| unless_future(self.rotated, now).plus(self.period));
        self.attempt.is_none().then(|| unless_future(self.retry_at, now).max(next_key.unwrap_or_default()))
    }

    /// Returns the last key of a deleted role, if IAM has not confirmed its deletion.
    fn unconfirmed_key(&self) -> Option<&str> {
        let keys = self.previous_keys.as_ref().filter(|_| self.access_key.is_empty())?;
        keys.first().map(String::as_str)
    }

    /// Returns the record that remains of this role while the deletion of `key` is not confirmed.
    fn with_only_key(&self, key: &str, now: UnixTime) -> StaticRole {
        StaticRole {
            username: self.username.clone(),
            user_id: self.user_id.clone(),
            previous_keys: Some(vec![key.into()]),
            rotated: self.rotated,
            retry_at: now.plus(DELETE_AGAIN),
            ..StaticRole::default()
        }
    }

    fn to_json(&self, name: &str) -> Value {
        json!({
            "assume_role_arn": "",
            "assume_role_session_name": "",
            "external_id": "",
            "id": self.user_id,
            "name": name,
            "rotation_period": self.period.as_secs(),
            "username": self.username,
        })
    }

    /// Returns a key that no rotation can have created, because IAM has made it well within the period of the present key.
    fn find_foreign_key<'a>(&self, keys: &'a [AccessKeyInfo]) -> Option<&'a String> {
        let since = keys.iter().find(|key| key.id == self.access_key)?.created?;
        let between = since.plus(ATTEMPT_MARGIN)..since.plus(self.period.saturating_sub(ATTEMPT_MARGIN));
        let mut unknown = keys.iter().filter(|key| !self.deletable_keys.contains(&key.id));
        unknown.find(|key| key.created.is_some_and(|created| between.contains(&created))).map(|key| &key.id)
    }

    /// Returns the role with a new key. If a key is in the way that the record does not name, the role only gets its name,
    /// and stays due.
    async fn rotate(&self, outside: &mut ExternalContext<'_>) -> Result<StaticRole> {
        let (aws, user) = (Connection::open(outside).await?, Some(self.username.as_str()));
        if fetch_user_id(&self.username, &aws).await? != self.user_id {
            return Err(Error::invalid(format!("the IAM user {:?} was replaced by another one", self.username)));
        }
        let mut keys = list_keys_to_rotate(&self.username, &aws, outside).await?;
        keys.sort_by_key(|key| key.created);
        let mut deletable_keys: Vec<String> = keys.iter().map(|key| key.id.clone()).collect();
        if keys.len() >= KEYS_MAX {
            if self.access_key.is_empty() {
                // Both keys are an operator's, and programs may still use an active one.
                let inactive = aws.list_inactive_keys(&self.username).await?;
                keys.sort_by_key(|key| !inactive.contains(&key.id));
            }
            if let Some(id) = self.find_foreign_key(&keys)
                && !aws.list_inactive_keys(&self.username).await?.contains(id)
            {
                return Err(Error::invalid(format!(
                    "AWS allows two keys for a user, and somebody else has created {id:?}: delete or deactivate it"
                )));
            }
            let Some(oldest) = keys.iter().find(|key| self.deletable_keys.contains(&key.id)) else {
                deletable_keys.retain(|id| *id != self.access_key);
                return Ok(StaticRole { deletable_keys, ..self.clone() });
            };
            aws.delete_key(user, &oldest.id).await?;
        }
        let (access_key, secret_key) = aws.create_key(user).await?;
        let previous_keys = Some(if self.access_key.is_empty() { Vec::new() } else { vec![self.access_key.clone()] });
        Ok(StaticRole { access_key, secret_key, previous_keys, deletable_keys, rotated: outside.now, ..self.clone() })
    }

    /// Deletes the previous and the present key. Returns the present key if its deletion is not confirmed.
    async fn delete_own_keys(&self, outside: &mut ExternalContext<'_>) -> Result<Option<&str>> {
        let aws = Connection::open(outside).await?;
        let root_key = config::load(outside.data).await?.access_key;
        let present = self.unconfirmed_key().unwrap_or(&self.access_key);
        let earlier = self.previous_keys.as_ref().unwrap_or(&self.deletable_keys);
        for id in earlier.iter().filter(|id| **id != root_key && *id != present) {
            aws.delete_key(Some(&self.username), id).await?;
        }
        if present.is_empty() {
            return Ok(None);
        }
        // The present key goes last: if IAM refuses a deletion, the role stays with a key that works.
        match aws.call("DeleteAccessKey", &[("UserName", self.username.as_str()), ("AccessKeyId", present)]).await {
            Err(failure) if failure.is("NoSuchEntity") => {
                Ok(may_still_appear(outside.now.since(self.rotated)).then_some(present))
            }
            Err(failure) => Err(failure.into()),
            Ok(_) => Ok(None),
        }
    }
}

impl Attempt {
    pub fn creates_role(&self) -> bool {
        matches!(self.change, Change::Create { .. })
    }

    /// Carries out the change of a request.
    pub async fn run(&self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let role = self.load_role(outside.data).await?;
        let role = role.ok_or_else(|| Error::invalid("another node has rolled back this request"))?;
        if matches!(self.change, Change::Delete) {
            if let Some(key) = role.delete_own_keys(outside).await? {
                return Err(Error::Unavailable(unconfirmed_key_text(key)));
            }
            return Ok(ExternalResult { writes: self.end_without(&role), ..ExternalResult::default() });
        }
        let role = role.rotate(outside).await?;
        if role.access_key.is_empty() {
            return Err(Error::Unavailable("the keys of the IAM user have changed meanwhile".into()));
        }
        let data = role.to_json(&self.role).as_object().cloned();
        Ok(ExternalResult { data, writes: self.end_with(role), ..ExternalResult::default() })
    }

    /// Carries out a due change, or makes the record agree with IAM after a request has failed.
    pub async fn finish(&self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        let Some(role) = self.load_role(outside.data).await? else { return Ok(Vec::new()) };
        let (mount, name) = (outside.mount, self.role.as_str());
        let outcome = match self.change {
            Change::Rotate => {
                let rotated = role.rotate(outside).await.unwrap_or_else(|error| {
                    tracing::warn!(mount, role = name, %error, "cannot rotate the key of a static role, will retry");
                    StaticRole { retry_at: outside.now.plus(RETRY), ..role }
                });
                return Ok(self.end_with(rotated));
            }
            // A new key of the user may be an operator's. If it is that of this attempt, nobody has its secret.
            Change::Create { .. } => {
                tracing::warn!(
                    mount,
                    user = role.username,
                    "the failed creation of a static role may have left an access key: delete it at AWS"
                );
                Ok(())
            }
            // A deletion is completed, not undone: its first call may still reach IAM.
            Change::Delete => match role.delete_own_keys(outside).await {
                Ok(Some(key)) => return Ok(self.end_with(role.with_only_key(key, outside.now))),
                deleted => deleted.map(drop),
            },
        };
        match outcome {
            Ok(()) => Ok(self.end_without(&role)),
            Err(error @ Error::Invalid(_)) if role.access_key.is_empty() => {
                tracing::warn!(
                    mount,
                    role = name,
                    %error,
                    "cannot clean up after a static role that was deleted: check the user's keys at AWS"
                );
                Ok(self.end_without(&role))
            }
            // IAM refuses to delete the key, so the role stays.
            Err(Error::Invalid(_)) => Ok(self.end_with(role)),
            Err(error) => Err(error),
        }
    }

    /// Returns the role, unless this attempt has ended.
    async fn load_role(&self, txn: &mut dyn MountTxn) -> Result<Option<StaticRole>> {
        Ok(load(txn, &self.role).await?.filter(|role| role.attempt.as_ref() == Some(&self.id)))
    }

    /// Returns the write that ends the attempt with this role.
    fn end_with(&self, role: StaticRole) -> Vec<RecordWrite> {
        vec![build_record_write(storage_key(&self.role), &StaticRole { attempt: None, ..role })]
    }

    /// Returns the writes that end the attempt and delete the role.
    fn end_without(&self, role: &StaticRole) -> Vec<RecordWrite> {
        [storage_key(&self.role), user_key(&role.user_id)].map(build_deletion).into()
    }
}
