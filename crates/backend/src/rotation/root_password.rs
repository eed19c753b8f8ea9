//! `rotate-root`: changes the password with which a mount logs in to its service.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::finish_rotation;
use crate::intent::build_record_write;
use crate::logical::{Error, Result};
use crate::{Call, ExternalContext, ExternalResult, MountTxn, RecordWrite, json};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{TaskLock, UnixTime};

/// Storage prefix of the passwords of the connections' users.
const ROOTS: &str = "root/";

/// The settings of a connection, with the calls to its service. `name` tells the connections of a mount apart.
pub trait RootAccount: DeserializeOwned + Send + Sync + 'static {
    /// Whether a read of the settings shows the time of the last rotation, so that it must be stored.
    const SHOWS_ROTATION_TIME: bool = false;

    /// Whether the server goes on with a rotation if the service was unreachable. Otherwise the next request does.
    const RETRIES_UNSENT_CHANGE: bool = true;

    fn settings_key(name: &str) -> String;

    fn url(&self) -> &str;

    fn load_password(txn: &mut dyn MountTxn, name: &str) -> impl Future<Output = Result<RootPassword>> + Send {
        load(txn, name)
    }

    /// Returns the writes that store `root` for [`RootAccount::load_password`].
    fn password_writes(&self, name: &str, root: &RootPassword) -> Vec<RecordWrite> {
        vec![build_record_write(root_password_key(name), root)]
    }

    fn generate_password(&self, call: &mut Call<'_>) -> impl Future<Output = Result<String>> + Send;

    /// Has the same duties as [`StaticAccount::set_password`](super::static_password::StaticAccount::set_password).
    fn set_password(
        &self,
        outside: &mut ExternalContext<'_>,
        name: &str,
        password: &str,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Returns an error if the service has not checked the password.
    fn accepts_login(
        &self,
        outside: &mut ExternalContext<'_>,
        password: &str,
    ) -> impl Future<Output = Result<bool>> + Send;
}

/// Password of a connection's user. Its record is separate, so that a rotation and a change of
/// settings do not conflict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RootPassword {
    pub password: String,
    /// New password during a rotation. The service has either `password` or this one.
    pub next: Option<String>,
    /// Password before the last rotation.
    pub former: Option<String>,
    /// Passwords of rotations whose request had an unknown outcome, the newest first. Such a request may reach the
    /// service after later rotations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// See [`RootAccount::SHOWS_ROTATION_TIME`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotated: Option<UnixTime>,
}

/// Maximum number of unconfirmed passwords. Each one costs a failed login, and failed logins may lock the user.
pub const UNCONFIRMED_MAX: usize = 8;

impl RootPassword {
    /// Returns the record after the service has accepted `password`.
    pub fn rotated_to<A: RootAccount>(self, password: String, now: UnixTime) -> RootPassword {
        let rotated = A::SHOWS_ROTATION_TIME.then_some(now);
        RootPassword { password, next: None, former: Some(self.password), rotated, ..self }
    }

    /// Returns the record after a client has written `password`.
    pub fn replaced_by(self, password: String, is_same_url: bool) -> RootPassword {
        // Another server must not get the passwords of this one.
        let unconfirmed = if is_same_url { self.unconfirmed } else { Vec::new() };
        // During a rotation, the service may have the next password already.
        RootPassword { password, next: None, former: self.next, unconfirmed, rotated: self.rotated }
    }

    pub fn add_unconfirmed(&mut self, password: &str) {
        if !self.unconfirmed.iter().any(|known| known == password) {
            self.unconfirmed.insert(0, password.to_string());
            self.unconfirmed.truncate(UNCONFIRMED_MAX);
        }
    }

    /// Returns the passwords that the service may have instead of the current one, each once.
    pub fn alternatives(&self) -> Vec<&String> {
        let mut others = Vec::new();
        for other in self.next.iter().chain(&self.former).chain(&self.unconfirmed) {
            if *other != self.password && !others.contains(&other) {
                others.push(other);
            }
        }
        others
    }
}

/// The only password that an intent may send. So each request with an unknown outcome is followed by a rollback that knows
/// its password.
#[derive(Debug, Serialize, Deserialize)]
pub struct RootRotation {
    password: String,
    /// The address of the service when the rotation began.
    url: String,
    /// Whether an earlier intent has the same password, and may have sent it.
    #[serde(default)]
    is_continued: bool,
}

impl RootRotation {
    /// Stores the next password. A rotation that is under way keeps its password, because the service may have it already.
    pub async fn begin(
        call: &mut Call<'_>,
        name: &str,
        account: &impl RootAccount,
        root: RootPassword,
    ) -> Result<RootRotation> {
        let url = account.url().to_string();
        if let Some(password) = root.next {
            return Ok(RootRotation { password, url, is_continued: true });
        }
        let password = account.generate_password(call).await?;
        for write in account.password_writes(name, &RootPassword { next: Some(password.clone()), ..root }) {
            call.txn.put(&write.key, &write.value.unwrap_or_default());
        }
        Ok(RootRotation { password, url, is_continued: false })
    }
}

/// Returns the storage key of a connection's password.
pub fn root_password_key(name: &str) -> String {
    format!("{ROOTS}{name}")
}

pub async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<RootPassword> {
    Ok(json::get(txn, &root_password_key(name)).await?.unwrap_or_default())
}

/// Makes the change for a request. It may run again. Intents of earlier releases may have no `rotation`.
pub async fn execute<A: RootAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
    rotation: Option<RootRotation>,
) -> Result<ExternalResult> {
    let changed = set_next_password::<A>(outside, name, rotation.as_ref()).await;
    let is_unsent = |rotation: &RootRotation| {
        matches!(changed, Err(Error::Unavailable(_))) && A::RETRIES_UNSENT_CHANGE && !rotation.is_continued
    };
    if let Some(rotation) = rotation.filter(|it| matches!(changed, Err(Error::Invalid(_))) || is_unsent(it)) {
        outside.kept.put(&refused_note(name), Arc::new(rotation.password));
    }
    let writes = changed.map(|changed| changed.map(|(account, root)| account.password_writes(name, &root)));
    match writes {
        Err(error) if !A::RETRIES_UNSENT_CHANGE => Err(error),
        writes => finish_rotation(writes.map(Option::unwrap_or_default)),
    }
}

/// Completes an interrupted rotation, and keeps its password for a request that arrives late.
pub async fn resume<A: RootAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
    rotation: Option<&RootRotation>,
) -> Result<Vec<RecordWrite>> {
    // A deleted connection has no stored password to correct.
    let Some(account) = json::get::<A>(outside.data, &A::settings_key(name)).await? else { return Ok(Vec::new()) };
    // The note holds for one attempt, because this one may have an unknown outcome too.
    let refused = outside.kept.get::<String>(&refused_note(name));
    outside.kept.forget(&refused_note(name));
    let changed = match set_next_password::<A>(outside, name, rotation).await {
        Err(error @ Error::Invalid(_)) => {
            tracing::warn!(connection = name, %error, "could not rotate the root password, keeping the one that works");
            let mut root = A::load_password(outside.data, name).await?;
            if let Some(next) = root.next.take()
                && account.accepts_login(outside, &next).await?
            {
                root = root.rotated_to::<A>(next, outside.now);
            }
            Some(root)
        }
        // Endless failed logins could lock the user. The service may have the password of this rotation, so it stays
        // among the unconfirmed ones. The next rotation must not reuse it.
        Err(error @ Error::Unavailable(_)) if rejects_all_passwords(&account, outside, name).await? => {
            tracing::warn!(
                connection = name,
                %error,
                "could not rotate the root password, and will not retry: write a password that works"
            );
            let root = A::load_password(outside.data, name).await?;
            rotation.filter(|own| own.url == account.url()).map(|_| RootPassword { next: None, ..root })
        }
        changed => changed?.map(|(_, root)| root),
    };
    let to_writes = |root: Option<RootPassword>| root.map_or(Vec::new(), |root| account.password_writes(name, &root));
    plant!("unconfirmed-password-forgotten", return Ok(to_writes(changed)));
    let stored = A::load_password(outside.data, name).await?;
    let mut root = changed.unwrap_or_else(|| stored.clone());
    if let Some(RootRotation { password, url, .. }) = rotation
        && refused.as_deref() != Some(password)
        && url == account.url()
    {
        root.add_unconfirmed(password);
    }
    Ok(to_writes((root != stored).then_some(root)))
}

async fn rejects_all_passwords<A: RootAccount>(
    account: &A,
    outside: &mut ExternalContext<'_>,
    name: &str,
) -> Result<bool> {
    let root = A::load_password(outside.data, name).await?;
    for password in [&root.password].into_iter().chain(root.alternatives()) {
        if account.accepts_login(outside, password).await.unwrap_or(true) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sends the stored next password. Returns the settings with the new record, or `None` if `rotation` has ended.
async fn set_next_password<A: RootAccount>(
    outside: &mut ExternalContext<'_>,
    name: &str,
    rotation: Option<&RootRotation>,
) -> Result<Option<(A, RootPassword)>> {
    // One change at a time, so that the service and the record end with the same password.
    let line: Arc<TaskLock> = outside.kept.get_or_default(&format!("line/{name}"));
    let _turn = line.lock().await;
    let account: Option<A> = json::get(outside.data, &A::settings_key(name)).await?;
    let account = account.ok_or_else(|| Error::invalid(format!("{} was deleted meanwhile", A::settings_key(name))))?;
    let root = A::load_password(outside.data, name).await?;
    // A later rotation has its own intent.
    let next = root.next.clone().filter(|next| rotation.is_none_or(|own| own.password == *next));
    let Some(next) = next else { return Ok(None) };
    account.set_password(outside, name, &next).await?;
    Ok(Some((account, root.rotated_to::<A>(next, outside.now))))
}

/// Returns the name, in the mount's memory, of the root password that the service has just refused, or has not received.
fn refused_note(name: &str) -> String {
    format!("refused/{name}")
}
