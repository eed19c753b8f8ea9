//! The passwords of static roles. Such a role is an existing account whose password only this server knows.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::finish_rotation;
use super::timing::{RotationTiming, unless_future};
use crate::intent::{build_deletion, build_record_write};
use crate::logical::{Error, Result};
use crate::{Bytes, Call, ExternalContext, ExternalResult, RecordWrite, json, timetable};
use holdfast_base::runtime::{TaskLock, UnixTime};

pub const STATIC_ROLES: &str = "static-roles/";
pub const STATIC_PASSWORDS: &str = "static-passwords/";

/// Pause after the first failed rotation. Each further failure doubles it, up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(4);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// The record of a static role, with the calls to its service.
pub trait StaticAccount: DeserializeOwned + Send + Sync + 'static {
    /// Whether the service may accept a replaced password for a while, as Active Directory does. It then stays stored.
    const KEEPS_FORMER_PASSWORD: bool = false;

    fn timing(&self) -> &RotationTiming;

    /// Returns the keys of further records that end with the role.
    fn index_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Fails if the role `name` may not get a new password.
    fn generate_password(&self, call: &mut Call<'_>, name: &str) -> impl Future<Output = Result<String>> + Send;

    /// Must call `MountTxn::confirm_reads` just before it sends the change. [`Error::Invalid`] is a refusal, and
    /// [`Error::Unavailable`] means that nothing was sent.
    fn set_password(
        &self,
        outside: &mut ExternalContext<'_>,
        password: &str,
    ) -> impl Future<Output = Result<()>> + Send;

    fn accepts_login(
        &self,
        outside: &mut ExternalContext<'_>,
        password: &str,
    ) -> impl Future<Output = Result<bool>> + Send;
}

/// Password of a static role, stored apart from the role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StaticPassword {
    /// Current password; empty before the first rotation.
    pub password: String,
    pub rotated: UnixTime,
    /// New password during a rotation. The service has either `password` or this one.
    pub next: Option<String>,
    /// Time of the next automatic attempt after a failed rotation.
    pub rests_until: UnixTime,
    /// Whether a refused rotation may have replaced `password` in the service. Only a new rotation can repair that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// Pause after the last failed rotation.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub pause: Duration,
    /// See [`StaticAccount::KEEPS_FORMER_PASSWORD`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub former: String,
    /// Whether the role was created without a rotation, and has had none since. `rotated` is then its creation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_deferred: bool,
    /// The time of a later rotation that a restore has discarded. The service has the password of that rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discarded_rotation: Option<UnixTime>,
}

impl StaticPassword {
    /// Returns whether the role waits for its first password, and so may still be rolled back.
    pub fn is_being_created(&self) -> bool {
        self.password.is_empty() && self.next.is_some() && !self.is_deferred
    }

    /// # Errors
    /// If the service is known to have a later password. Clients that try this one could lock the account.
    pub fn check_not_rewound(&self, call: &Call<'_>, role: &str) -> Result<()> {
        let Some(time) = self.discarded_rotation else { return Ok(()) };
        Err(Error::invalid(format!(
            "a restore has brought back a password that was replaced at {}: set a new one with {}rotate-role/{role}",
            time.rfc3339(),
            call.mount
        )))
    }

    pub fn time_until_rotation(&self, timing: &RotationTiming, now: UnixTime) -> Duration {
        timing.time_until_rotation(self.period_start(timing), now)
    }

    /// Returns the time of the next automatic rotation; `None` while one is under way.
    fn due_time(&self, timing: &RotationTiming, now: UnixTime) -> Option<UnixTime> {
        let time = timing.due_time(self.period_start(timing), now).max(unless_future(self.rests_until, now));
        self.next.is_none().then_some(time)
    }

    fn rotated_to<R: StaticAccount>(self, password: String, now: UnixTime) -> StaticPassword {
        let former = if R::KEEPS_FORMER_PASSWORD { self.password } else { String::new() };
        StaticPassword { password, former, rotated: now, ..StaticPassword::default() }
    }

    fn after_failure(self, now: UnixTime) -> StaticPassword {
        let pause = self.pause.saturating_mul(2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        StaticPassword { pause, rests_until: now.plus(pause), ..self }
    }

    /// Returns the time from which the next rotation is counted.
    fn period_start(&self, timing: &RotationTiming) -> UnixTime {
        // A role with a window allows no automatic rotation outside it.
        if self.is_unverified && timing.window.is_zero() { UnixTime(0) } else { self.rotated }
    }
}

/// The intent to change the password of a static role. The new password is stored already.
#[derive(Debug, Serialize, Deserialize)]
pub struct StaticRotation {
    role: String,
    /// Whether the same request has created the role.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The password that this rotation sets. Earlier releases did not store it here.
    #[serde(default)]
    password: Option<String>,
}

impl StaticRotation {
    /// Stores the next password of a static role, unless a rotation is under way.
    pub async fn begin(
        call: &mut Call<'_>,
        name: &str,
        role: &impl StaticAccount,
        is_new: bool,
    ) -> Result<StaticRotation> {
        let mut held: StaticPassword = json::get(call.txn, &static_password_key(name)).await?.unwrap_or_default();
        if held.next.is_none() {
            held.next = Some(role.generate_password(call, name).await?);
            json::put(call.txn, &static_password_key(name), &held);
        }
        Ok(StaticRotation { role: name.to_string(), is_new, password: held.next })
    }

    pub async fn begin_by_name<R: StaticAccount>(call: &mut Call<'_>, name: &str) -> Result<StaticRotation> {
        let found: Option<R> = json::get(call.txn, &static_role_key(name)).await?;
        let role = found.ok_or_else(|| Error::invalid(format!("no static role found for role name {name:?}")))?;
        StaticRotation::begin(call, name, &role, false).await
    }

    /// Makes the change for a request. It may run again.
    pub async fn execute<R: StaticAccount>(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let StaticRotation { role, is_new, password } = self;
        outside.kept.forget(&unsent_note(&role));
        let changed = set_static_password::<R>(outside, &role, password.as_deref(), false).await;
        if changed.as_ref().is_ok_and(Vec::is_empty) && outside.data.get(&static_role_key(&role)).await?.is_none() {
            return Err(Error::Unavailable("the static role was deleted meanwhile".into()));
        }
        if is_new && matches!(changed, Err(Error::Unavailable(_))) {
            let held: Option<StaticPassword> = json::get(outside.data, &static_password_key(&role)).await?;
            if let Some(first) = held.filter(|held| held.password.is_empty()).and_then(|held| held.next) {
                outside.kept.put(&unsent_note(&role), Arc::new(first));
            }
        }
        finish_rotation(changed)
    }

    /// Makes the service and the stored password agree, for a rotation that is due or was interrupted.
    pub async fn resume<R: StaticAccount>(self, outside: &mut ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        match resume_static_rotation::<R>(outside, &self.role, self.password.as_deref()).await {
            Err(error @ Error::Invalid(_)) => {
                tracing::warn!(
                    role = self.role,
                    %error,
                    "could not change the password of a static role: deleting the role if it is new, else keeping \
                     the password that works"
                );
                end_refused_rotation::<R>(outside, &self.role).await
            }
            done => done,
        }
    }
}

pub fn static_role_key(name: &str) -> String {
    format!("{STATIC_ROLES}{name}")
}

pub fn static_password_key(name: &str) -> String {
    format!("{STATIC_PASSWORDS}{name}")
}

/// Starts the rotation of a page of the static roles whose passwords are due.
pub async fn begin_due_rotations<R: StaticAccount>(mut call: Call<'_>) -> Result<Vec<StaticRotation>> {
    let (now, page, mut due) = (call.now, call.limits.intents_page, Vec::new());
    let due_time = |records: &[Option<Bytes>; 2]| {
        let [Some(role), Some(held)] = records else { return Ok(None) };
        let (role, held): (R, StaticPassword) =
            (json::decode(STATIC_ROLES, role)?, json::decode(STATIC_PASSWORDS, held)?);
        Ok(held.due_time(role.timing(), now))
    };
    for name in timetable::find_due(&mut call, [STATIC_ROLES, STATIC_PASSWORDS], page, due_time).await? {
        let role: Option<R> = json::get(call.txn, &static_role_key(&name)).await?;
        let held: Option<StaticPassword> = json::get(call.txn, &static_password_key(&name)).await?;
        let (Some(role), Some(held)) = (role, held) else { continue };
        if held.due_time(role.timing(), now).is_none_or(|time| time > now) {
            continue;
        }
        match StaticRotation::begin(&mut call, &name, &role, false).await {
            Ok(intent) => due.push(intent),
            // The role's connection or password policy is missing. The other roles do not depend on it.
            Err(error @ Error::Invalid(_)) => {
                tracing::warn!(mount = call.mount, role = name, %error, "could not change the password of a static role, will retry");
                json::put(call.txn, &static_password_key(&name), &held.after_failure(now));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(due)
}

pub async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.list(STATIC_ROLES, "", 1).await?.is_empty())
}

/// Returns the name, in the mount's memory, of a new role's first password if it has not reached the service.
fn unsent_note(role: &str) -> String {
    format!("unsent/{role}")
}

/// Resumes an interrupted rotation. If a new role never reached the service, this fails instead: the client that created
/// the role got an error, and does not expect a new password.
async fn resume_static_rotation<R: StaticAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
    own: Option<&str>,
) -> Result<Vec<RecordWrite>> {
    let unsent = outside.kept.get::<String>(&unsent_note(name));
    if let Some(unsent) = unsent.filter(|unsent| own.is_none_or(|own| own == unsent.as_str())) {
        outside.kept.forget(&unsent_note(name));
        let held: Option<StaticPassword> = json::get(outside.data, &static_password_key(name)).await?;
        if held.is_some_and(|held| held.next.as_deref() == Some(unsent.as_str())) {
            return Err(Error::invalid("the service was unreachable when the role was created"));
        }
    }
    set_static_password::<R>(outside, name, own, true).await
}

/// Ends a rotation that was refused. The service may have the new password anyway: a password history refuses the
/// repetition of an attempt that has succeeded, and MySQL keeps the effects of earlier statements.
async fn end_refused_rotation<R: StaticAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
) -> Result<Vec<RecordWrite>> {
    let (role_key, key, now) = (static_role_key(name), static_password_key(name), outside.now);
    let mut held: StaticPassword = json::get(outside.data, &key).await?.unwrap_or_default();
    let role: Option<R> = json::get(outside.data, &role_key).await?;
    // The first change failed, so the role was never usable: delete it.
    if held.password.is_empty() && !held.is_deferred {
        let keys = [role_key, key].into_iter().chain(role.iter().flat_map(R::index_keys));
        return Ok(keys.map(build_deletion).collect());
    }
    let (Some(role), Some(next)) = (role, held.next.take()) else { return Ok(Vec::new()) };
    let unchanged =
        StaticPassword { is_unverified: false, discarded_rotation: None, ..held.clone().after_failure(now) };
    // Failed logins may lock the user, whose clients still have a password of their own. So only the first refusal gets one.
    if held.is_deferred {
        let is_changed = held.pause.is_zero()
            && match role.accepts_login(outside, &next).await {
                Err(Error::Invalid(_)) => false,
                accepted => accepted?,
            };
        return Ok(vec![build_record_write(
            key,
            &if is_changed { held.rotated_to::<R>(next, now) } else { unchanged },
        )]);
    }
    // For the same reason the old password comes first, unless it would also work after a change.
    let mut outcomes = [unchanged, held.clone().rotated_to::<R>(next, now)];
    if R::KEEPS_FORMER_PASSWORD {
        outcomes.reverse();
    }
    for outcome in outcomes {
        if role.accepts_login(outside, &outcome.password).await? {
            return Ok(vec![build_record_write(key, &outcome)]);
        }
    }
    tracing::warn!(role = name, "could not log in as the user of a static role, will rotate to a new password");
    // Clients may be locked out, so the first retry does not wait.
    let held = match held.is_unverified {
        true => held.after_failure(now),
        false => StaticPassword { rests_until: UnixTime(0), is_unverified: true, ..held },
    };
    Ok(vec![build_record_write(key, &held)])
}

/// Changes the password of a static role to the stored next password. Without one, sets the current password again,
/// because an older request may have reached the service late. If the role's window has passed (`is_late`), drops
/// the next password until the next scheduled time. `own` is the password of the rotation that calls.
async fn set_static_password<R: StaticAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
    own: Option<&str>,
    is_late: bool,
) -> Result<Vec<RecordWrite>> {
    let line: Arc<TaskLock> = outside.kept.get_or_default(&format!("line/static/{name}"));
    let _turn = line.lock().await;
    let role: Option<R> = json::get(outside.data, &static_role_key(name)).await?;
    let held: Option<StaticPassword> = json::get(outside.data, &static_password_key(name)).await?;
    let (Some(role), Some(mut held)) = (role, held) else { return Ok(Vec::new()) };
    let is_needless = own.is_some_and(|own| match &held.next {
        // A late request of this rotation would set the current password.
        None => held.password == own,
        // A later rotation is under way, and has its own intent.
        Some(next) => is_late && next != own,
    });
    if is_needless {
        return Ok(Vec::new());
    }
    let is_missed = is_late && !role.timing().window.is_zero() && !held.password.is_empty();
    let is_missed = is_missed && !role.timing().is_rotation_due(held.rotated, outside.now);
    // The service may have the new password already, so the old one is set again.
    let gave_up = held.next.take_if(|_| is_missed).is_some();
    let password = held.next.as_ref().unwrap_or(&held.password);
    if password.is_empty() {
        return Ok(Vec::new());
    }
    role.set_password(outside, password).await?;
    Ok(match held.next.take() {
        None if gave_up => vec![build_record_write(static_password_key(name), &held)],
        None => Vec::new(),
        Some(password) => {
            let changed = held.rotated_to::<R>(password, outside.now);
            vec![build_record_write(static_password_key(name), &changed)]
        }
    })
}
