//! The identities of AWS STS, and the access keys of existing IAM users. The id of a key is `USER.NUMBER`, and each user
//! begins with the key 0.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::runtime::UnixTime;

use super::FORGED;
use crate::fault::ServiceFaultMode;
use crate::services::accounts::Accounts;
use crate::services::iam::owner_of_key;

/// While the services are shaky, IAM does not accept the signatures of a key that is newer than this.
const LAG: Duration = Duration::from_secs(8);

const KEYS_MAX: usize = 2;

/// All keys that ever existed, by user.
#[derive(Default)]
pub struct AccessKeys(BTreeMap<String, Vec<AccessKey>>);

struct AccessKey {
    id: String,
    created: UnixTime,
    /// Simulated time of the deletion.
    deleted_ns: Option<u64>,
    /// Whether a call was signed with this key, which proves that the server has got its secret.
    has_signed: bool,
}

impl AccessKeys {
    fn of_user(&mut self, user: &str) -> &mut Vec<AccessKey> {
        let first =
            || vec![AccessKey { id: format!("{user}.0"), created: UnixTime(0), deleted_ns: None, has_signed: false }];
        self.0.entry(user.to_string()).or_insert_with(first)
    }

    /// Returns the id and the creation time of each key that the user has now.
    pub(super) fn list(&mut self, user: &str) -> Vec<(String, UnixTime)> {
        let valid = self.of_user(user).iter().filter(|key| key.deleted_ns.is_none());
        valid.map(|key| (key.id.clone(), key.created)).collect()
    }

    pub(super) fn create(&mut self, user: &str, now: UnixTime) -> String {
        let keys = self.of_user(user);
        let id = format!("{user}.{}", keys.len());
        keys.push(AccessKey { id: id.clone(), created: now, deleted_ns: None, has_signed: false });
        id
    }

    /// Returns `None` if the user has no such key.
    pub(super) fn delete(&mut self, user: &str, id: &str, now_ns: u64) -> Option<()> {
        self.of_user(user).iter_mut().find(|key| key.id == id && key.deleted_ns.is_none())?.deleted_ns = Some(now_ns);
        Some(())
    }

    /// Returns the ids of the user's keys that were valid at this simulated time or later.
    pub fn valid_since(&mut self, user: &str, ns: u64) -> Vec<String> {
        let valid = self.of_user(user).iter().filter(|key| key.deleted_ns.is_none_or(|deleted| deleted >= ns));
        valid.map(|key| key.id.clone()).collect()
    }

    /// Returns the ids of the user's keys that have signed no call, including deleted keys.
    pub fn never_used(&mut self, user: &str) -> Vec<String> {
        self.of_user(user).iter().filter(|key| !key.has_signed).map(|key| key.id.clone()).collect()
    }
}

pub(super) fn accepts_key(accounts: &Accounts, id: &str, now: UnixTime) -> bool {
    let owner = owner_of_key(id).unwrap_or(FORGED);
    let lag = if accounts.fault_mode() == ServiceFaultMode::Shaky { LAG } else { Duration::ZERO };
    let mut state = accounts.providers();
    state.access_keys.of_user(owner).iter_mut().for_each(|key| key.has_signed |= key.id == id);
    let keys = state.access_keys.list(owner);
    state.has_user(owner) && keys.into_iter().any(|(key, created)| key == id && now.since(created) >= lag)
}

pub fn user_arn(user: &str) -> String {
    format!("arn:aws:iam::123456789012:user/{user}")
}

pub(super) fn error_response(status: u16, code: &str) -> (u16, String) {
    (status, format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"))
}

pub(super) fn answer(
    accounts: &Accounts,
    authorization: &str,
    form: &BTreeMap<&str, &str>,
    now: UnixTime,
) -> (u16, String) {
    let signer = authorization.split(['=', '/']).nth(1).unwrap_or_default();
    let caller = owner_of_key(signer).unwrap_or(FORGED);
    if !accepts_key(accounts, signer, now) {
        return error_response(403, "InvalidClientTokenId");
    }
    let (action, user) =
        (form.get("Action").copied().unwrap_or_default(), form.get("UserName").copied().unwrap_or(caller));
    let mut state = accounts.providers();
    let keys = &mut state.access_keys;
    let describe = |(id, created): (String, UnixTime)| {
        format!("<member><AccessKeyId>{id}</AccessKeyId><CreateDate>{}</CreateDate></member>", created.rfc3339())
    };
    let members: Vec<String> = keys.list(user).into_iter().map(describe).collect();
    let xml = match action {
        "GetCallerIdentity" => {
            format!("<Arn>{}</Arn><UserId>{user}</UserId><Account>123456789012</Account>", user_arn(user))
        }
        "GetSessionToken" => format!(
            "<Credentials><AccessKeyId>session</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
             <SessionToken>token</SessionToken><Expiration>{}</Expiration></Credentials>",
            now.plus(Duration::from_secs(3600)).rfc3339()
        ),
        "GetUser" => format!("<User><UserId>{user}</UserId></User>"),
        "ListAccessKeys" => format!("<AccessKeyMetadata>{}</AccessKeyMetadata>", members.concat()),
        "CreateAccessKey" if members.len() >= KEYS_MAX => return error_response(409, "LimitExceeded"),
        "CreateAccessKey" => {
            let id = keys.create(user, now);
            format!("<AccessKey><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>secret</SecretAccessKey></AccessKey>")
        }
        "DeleteAccessKey" => {
            let id = form.get("AccessKeyId").copied().unwrap_or_default();
            if keys.delete(user, id, accounts.now_ns()).is_none() {
                return error_response(404, "NoSuchEntity");
            }
            String::new()
        }
        _ => return error_response(400, "InvalidAction"),
    };
    (200, format!("<{action}Response><{action}Result>{xml}</{action}Result></{action}Response>"))
}
