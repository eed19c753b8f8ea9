//! `config/rotate-root`: changes the password of `binddn`.
//!
//! The next password is stored with the intent, before the directory gets it. Until the directory is known to have it,
//! logins try both passwords. So no failure in between locks the mount out.

use std::sync::Arc;

use serde_json::Value;
use subtle::ConstantTimeEq;

use super::config::{self, Config};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{
    Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountTxn, RecordWrite, json as record, passwords,
};
use holdfast_base::runtime::TaskLock;
use holdfast_ldap::connection::LdapConnection;

/// Key of the last password that the directory has accepted. It is apart from the configuration, because the result of a
/// change must not replace what an operator has written meanwhile.
pub(super) const ACCEPTED: &str = "accepted-bindpass";

/// Name of the last password that the directory has refused, in the mount's memory.
const REFUSED: &str = "refused-bindpass";

/// Name of the lock that allows one change at a time, in the mount's memory.
const LOCK: &str = "rotation";

/// Makes the next password the present one, if the directory has accepted it.
pub(super) async fn apply_outcome(txn: &mut dyn MountTxn, config: &mut Config) -> Result<()> {
    if !config.next_bindpass.is_empty()
        && let Some(accepted) = record::get::<String>(txn, ACCEPTED).await?
        && is_next(config, &accepted)
    {
        config.bindpass = std::mem::take(&mut config.next_bindpass);
    }
    Ok(())
}

pub(super) async fn begin(call: Call<'_>) -> Result<Effect> {
    let config =
        config::load(call.txn).await?.filter(|config| !config.binddn.is_empty() && !config.bindpass.is_empty());
    let mut config = config.ok_or_else(|| Error::invalid("there is no password to rotate: set binddn and bindpass"))?;
    if !["", "openldap", "ad"].contains(&config.schema.as_str()) {
        return Err(Error::field("schema", "a rotation needs openldap or ad in the configuration"));
    }
    // An earlier attempt without an answer may still reach the directory, so its password is used again.
    let was_refused = call.kept.get::<String>(REFUSED).is_some_and(|refused| is_next(&config, &refused));
    if config.next_bindpass.is_empty() || was_refused {
        config.next_bindpass =
            passwords::generate_offloaded(call.txn, &config.password_policy, call.entropy, call.offload).await?;
    }
    config::store(call.txn, &config);
    Ok(Effect::Act(ExternalIntent(Value::Null)))
}

pub(super) async fn change_password(mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
    let lock = outside.kept.get_or_default::<TaskLock>(LOCK);
    let _turn = lock.lock().await;
    // Another request may have finished the same rotation.
    let Some((config, mut directory)) = connect(&mut outside).await? else { return Ok(ExternalResult::default()) };
    let is_unchanged = directory.bind(&config.binddn, &config.bindpass).await?;
    let changed = match is_unchanged {
        true => directory.set_password(&config.password_change()).await,
        false => Err(Error::invalid("the LDAP directory refused binddn and bindpass of the configuration")),
    };
    match changed {
        // The refusal may mean that an earlier attempt has set this password.
        Err(error @ Error::Invalid(_)) if !directory.bind(&config.binddn, &config.next_bindpass).await? => {
            // A locked account refuses both passwords, and may have the next one.
            if is_unchanged {
                outside.kept.put(REFUSED, Arc::new(config.next_bindpass));
            }
            Err(error)
        }
        Ok(()) | Err(Error::Invalid(_)) => {
            Ok(ExternalResult { writes: vec![accepted_record(&config)], ..ExternalResult::default() })
        }
        Err(error) => Err(error),
    }
}

/// Asks the directory whether an interrupted rotation has taken effect. Either password is fine, so it changes nothing.
pub(super) async fn find_outcome(mut outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
    let Some((config, mut directory)) = connect(&mut outside).await? else { return Ok(Vec::new()) };
    let is_accepted = directory.bind(&config.binddn, &config.next_bindpass).await?;
    Ok(is_accepted.then(|| accepted_record(&config)).into_iter().collect())
}

/// Connects to a server that can write; `None` if no rotation is under way.
async fn connect(outside: &mut ExternalContext<'_>) -> Result<Option<(Config, LdapConnection)>> {
    let config = config::load(outside.data).await?.filter(|config| !config.next_bindpass.is_empty());
    let Some(mut config) = config else { return Ok(None) };
    if !config.rotation_url.trim().is_empty() {
        config.connection.url.clone_from(&config.rotation_url);
    }
    let directory = LdapConnection::connect(outside.runtime, &config.connection).await?;
    Ok(Some((config, directory)))
}

fn is_next(config: &Config, password: &str) -> bool {
    config.next_bindpass.as_bytes().ct_eq(password.as_bytes()).into()
}

fn accepted_record(config: &Config) -> RecordWrite {
    RecordWrite { key: ACCEPTED.into(), value: Some(record::encode(&config.next_bindpass)) }
}
