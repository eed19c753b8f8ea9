//! Secret ids of `approle`.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::networks::Networks;
use super::role::Role;
use super::{Salt, key};
use crate::roles;
use holdfast_backend::import::salted_hmac;
use holdfast_backend::logical::route::FieldKind;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::objects::{Credential, CredentialKind, CredentialSource};
use holdfast_backend::{Call, MountTxn, fields, json as record};
use holdfast_base::cidr::Cidr;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark_if;

/// Folder of the secret ids of all roles.
pub(super) const RECORDS: &str = "secret-id/";

/// Folder of an index: secret ids in the order in which they expire.
const ENDS: &str = "ends/";

/// Folder of the UUIDs of deleted roles whose secret ids still have records.
const DELETED_ROLES: &str = "removed/";

/// Length of the longest secret id that a caller may choose.
const CUSTOM_BYTES_MAX: usize = 4096;

/// The stored record of a secret id. Its storage key contains the secret id's HMAC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SecretId {
    pub accessor: String,
    /// Number of logins that are left; zero is no limit.
    pub num_uses: u64,
    pub ttl: Duration,
    /// Creation time, in nanoseconds since 1970.
    pub created: i64,
    pub expires: Option<i64>,
    pub updated: i64,
    pub metadata: BTreeMap<String, String>,
    pub cidrs: Networks,
    pub token_cidrs: Networks,
    /// The id of the entity that has created it; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub creator: String,
}

impl SecretId {
    pub(super) fn is_expired(&self, now: UnixTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now.0)
    }
}

/// The storage place of a secret id.
pub(super) struct SecretIdLocation<'a> {
    /// UUID of the role's record.
    pub role: &'a str,
    /// HMAC of the secret id.
    pub hash: String,
}

impl<'a> SecretIdLocation<'a> {
    /// Returns the place of the imported secret id with this text, or else the place of a new one.
    pub(super) async fn of(txn: &mut dyn MountTxn, salt: &Salt, role: &'a Role, id: &str) -> Result<Self> {
        if !role.imported_hmac_key.is_empty() {
            let imported = SecretIdLocation { role: &role.uuid, hash: salted_hmac(&role.imported_hmac_key, id) };
            if txn.get(&imported.record_key()).await?.is_some() {
                return Ok(imported);
            }
        }
        Ok(SecretIdLocation { role: &role.uuid, hash: salt.hash(id) })
    }

    pub(super) fn record_key(&self) -> String {
        format!("{}{}", key::secret_ids_folder(self.role), self.hash)
    }

    fn expiry_key(&self, expires: i64) -> String {
        // The seconds have leading zeros, so that the keys are in the order of time.
        format!("{ENDS}{:012}.{}.{}", expires / 1_000_000_000, self.role, self.hash)
    }

    /// Writes all records of a secret id.
    pub(super) fn insert(&self, txn: &mut dyn MountTxn, secret: &SecretId) {
        record::put(txn, &self.record_key(), secret);
        txn.put(&format!("{}{}", key::accessors_folder(self.role), secret.accessor), self.hash.as_bytes());
        if let Some(expires) = secret.expires {
            txn.put(&self.expiry_key(expires), b"");
        }
    }

    /// Deletes all records of a secret id.
    pub(super) fn remove(&self, txn: &mut dyn MountTxn, secret: &SecretId) {
        txn.delete(&self.record_key());
        txn.delete(&format!("{}{}", key::accessors_folder(self.role), secret.accessor));
        if let Some(expires) = secret.expires {
            txn.delete(&self.expiry_key(expires));
        }
    }
}

/// The field of a request that identifies a secret id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LookupBy {
    SecretId,
    Accessor,
}

async fn require_role(txn: &mut dyn MountTxn, name: &str) -> Result<Role> {
    let name = name.to_lowercase();
    roles::get(txn, &name).await?.ok_or_else(|| Error::NoRoute(format!("role {name:?} does not exist")))
}

pub(super) async fn list(call: Call<'_>, name: &str) -> Result<Response> {
    let role = require_role(call.txn, name).await?;
    fields::serve_list(call, &key::accessors_folder(&role.uuid), "").await
}

pub(super) async fn create(call: Call<'_>, name: &str) -> Result<Response> {
    let role = require_role(call.txn, name).await?;
    let id = call.entropy.uuid();
    store(call, &role, id).await
}

pub(super) async fn create_custom(call: Call<'_>, name: &str) -> Result<Response> {
    let role = require_role(call.txn, name).await?;
    let id = call.request.required_text("secret_id")?;
    if id.len() > CUSTOM_BYTES_MAX {
        return Err(Error::field("secret_id", "longer than 4096 bytes"));
    }
    store(call, &role, id).await
}

pub(super) async fn look_up(call: Call<'_>, name: &str, by: LookupBy) -> Result<Response> {
    let role = require_role(call.txn, name).await?;
    let found = find(call.txn, call.request, &role, by).await?.filter(|(_, secret)| !secret.is_expired(call.now));
    Ok(found.map_or_else(Response::empty, |(_, secret)| Response::data(secret_id_to_json(&secret))))
}

pub(super) async fn destroy(call: Call<'_>, name: &str, by: LookupBy) -> Result<Response> {
    let role = require_role(call.txn, name).await?;
    if let Some((place, secret)) = find(call.txn, call.request, &role, by).await? {
        place.remove(call.txn, &secret);
    }
    Ok(Response::empty())
}

/// The secret id that a request identifies; `None` if there is no such secret id.
///
/// # Errors
/// 404 for an unknown accessor.
async fn find<'a>(
    txn: &mut dyn MountTxn,
    request: &Request,
    role: &'a Role,
    by: LookupBy,
) -> Result<Option<(SecretIdLocation<'a>, SecretId)>> {
    let hash = match by {
        LookupBy::SecretId => {
            let id = request.required_text("secret_id")?;
            match Salt::get(txn).await? {
                Some(salt) => Some(SecretIdLocation::of(txn, &salt, role, &id).await?.hash),
                None => None,
            }
        }
        LookupBy::Accessor => {
            let accessor = request.required_text("secret_id_accessor")?;
            // An accessor with a slash would be a key in another folder.
            let hash = match accessor.contains('/') {
                true => None,
                false => txn.get(&format!("{}{accessor}", key::accessors_folder(&role.uuid))).await?,
            };
            hash.map(|hash| String::from_utf8_lossy(&hash).into_owned())
        }
    };
    let found = match hash {
        Some(hash) => {
            let place = SecretIdLocation { role: &role.uuid, hash };
            let secret: Option<SecretId> = record::get(txn, &place.record_key()).await?;
            secret.map(|secret| (place, secret))
        }
        None => None,
    };
    match (found, by) {
        (None, LookupBy::Accessor) => {
            Err(Error::NoRoute("failed to find accessor entry for the given secret_id_accessor".into()))
        }
        (found, _) => Ok(found),
    }
}

/// Stores a new secret id with the settings that the request gives.
async fn store(call: Call<'_>, role: &Role, id: String) -> Result<Response> {
    let request = call.request;
    if !role.bind_secret_id {
        return Err(Error::invalid("bind_secret_id is not set on the role"));
    }
    let cidrs = parse_cidr_subset(request, "cidr_list", &role.secret_id_bound_cidrs.to_cidrs())?;
    let token_cidrs = parse_cidr_subset(request, "token_bound_cidrs", &role.token.bound_cidrs)?;
    let asked = u64::try_from(request.integer("num_uses")?.unwrap_or(0));
    let asked = asked.map_err(|_| Error::invalid("num_uses cannot be negative"))?;
    let num_uses = match (asked, role.secret_id_num_uses) {
        (0, of_the_role) => of_the_role,
        (asked, 0) => asked,
        (asked, most) if asked > most => {
            return Err(Error::invalid("num_uses cannot be higher than the role's secret_id_num_uses"));
        }
        (asked, _) => asked,
    };
    let ttl = match (request.duration("ttl")?.unwrap_or_default(), role.secret_id_ttl) {
        (asked, most) if asked.is_zero() => most,
        (asked, most) if !most.is_zero() && asked > most => {
            return Err(Error::invalid("ttl cannot be longer than the role's secret_id_ttl"));
        }
        (asked, _) => asked,
    };
    let secret = SecretId {
        accessor: call.entropy.uuid(),
        num_uses,
        ttl,
        created: call.now.0,
        expires: (!ttl.is_zero()).then(|| call.now.plus(ttl).0),
        updated: call.now.0,
        metadata: parse_metadata(request)?,
        cidrs,
        token_cidrs,
        creator: call.caller.map(|caller| caller.responsible_entity().to_string()).unwrap_or_default(),
    };
    let salt = Salt::get_or_create(call.txn, call.entropy).await?;
    let place = SecretIdLocation::of(call.txn, &salt, role, &id).await?;
    if call.txn.get(&place.record_key()).await?.is_some() {
        return Err(Error::invalid("SecretID is already registered"));
    }
    place.insert(call.txn, &secret);
    let mut answer = Response::data(json!({
        "secret_id": id,
        "secret_id_accessor": secret.accessor,
        "secret_id_ttl": ttl.as_secs(),
        "secret_id_num_uses": num_uses,
    }));
    if ttl > call.max_lease {
        answer = answer.warn("The secret id outlives the mount's max_lease_ttl, which limits only tokens.");
    }
    Ok(Response { accessor: Some(secret.accessor), ..answer })
}

/// Reads the field `metadata`. As in Vault, a text may have several pairs (`a=b,c=d`), and may be encoded in base64.
fn parse_metadata(request: &Request) -> Result<BTreeMap<String, String>> {
    let mut request = request.with_only_fields(&["metadata"]);
    if let Some(Value::String(given)) = request.data.get("metadata") {
        let decoded = STANDARD.decode(given.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let text = decoded.as_deref().filter(|text| text.contains(['{', '='])).unwrap_or(given.as_str());
        let value = split_pairs(text)?.unwrap_or_else(|| Value::from(text));
        request.data.insert("metadata".into(), value);
    }
    Ok(request.text_map("metadata")?.unwrap_or_default())
}

/// Returns `a=b,c=d` as an object; `None` for JSON, and for one pair whose value has commas (`hosts=a,b`).
fn split_pairs(text: &str) -> Result<Option<Value>> {
    let parts = || text.split(',').filter(|part| !part.trim().is_empty());
    if text.trim_start().starts_with('{') || !parts().all(|part| part.contains('=')) {
        return Ok(None);
    }
    let limit = FieldKind::Map.limit().entries;
    if parts().count() > limit {
        return Err(Error::field("metadata", &format!("exceeds the limit of {limit} entries")));
    }
    let pairs = parts().filter_map(|part| part.split_once('='));
    Ok(Some(Value::Object(pairs.map(|(key, value)| (key.trim().to_string(), Value::from(value.trim()))).collect())))
}

/// The networks in a field of the request, which must lie within the networks of the role.
fn parse_cidr_subset(request: &Request, field: &str, of_the_role: &[Cidr]) -> Result<Networks> {
    let given = Networks::from_request(request, field)?.unwrap_or_default();
    let fits = |one: &Cidr| of_the_role.iter().any(|wide| wide.covers(one));
    match of_the_role.is_empty() || given.to_cidrs().iter().all(fits) {
        true => Ok(given),
        false => Err(Error::field(field, "not within the networks of the role")),
    }
}

fn secret_id_to_json(secret: &SecretId) -> Value {
    let expires = secret.expires.map_or_else(|| "0001-01-01T00:00:00Z".into(), |at| UnixTime(at).rfc3339());
    json!({
        "secret_id_accessor": secret.accessor,
        "secret_id_num_uses": secret.num_uses,
        "secret_id_ttl": secret.ttl.as_secs(),
        "creation_time": UnixTime(secret.created).rfc3339(),
        "expiration_time": expires,
        "last_updated_time": UnixTime(secret.updated).rfc3339(),
        "metadata": secret.metadata,
        "cidr_list": secret.cidrs.to_strings(),
        "token_bound_cidrs": secret.token_cidrs.to_strings(),
    })
}

pub(super) const SOURCE: CredentialSource = CredentialSource {
    start: RECORDS,
    kind: CredentialKind::SecretId,
    read: |txn, key, roles| Box::pin(describe(txn, key, roles)),
};

async fn describe(txn: &mut dyn MountTxn, key: &str, roles: &BTreeMap<String, String>) -> Result<Vec<Credential>> {
    let role = key.split('/').nth(1).and_then(|uuid| roles.get(uuid));
    let found = record::get::<SecretId>(txn, key).await?.zip(role).map(|(secret, role)| Credential {
        folder: format!("role/{role}/secret-id/"),
        revocation: Some((
            format!("role/{role}/secret-id-accessor/destroy"),
            json!({ "secret_id_accessor": secret.accessor }),
        )),
        name: secret.accessor,
        label: String::new(),
        expires: secret.expires.map(UnixTime),
        creator: secret.creator,
    });
    Ok(Vec::from_iter(found))
}

/// Marks the secret ids of a deleted role for deletion by the periodic work.
pub(super) fn mark_role_deleted(txn: &mut dyn MountTxn, role: &Role) {
    txn.put(&format!("{DELETED_ROLES}{}", role.uuid), b"");
}

/// Does nothing: the periodic work deletes expired secret ids.
pub(super) async fn tidy(_: Call<'_>) -> Result<Response> {
    let text = "Tidy operation successfully started. Any information from the operation will be printed to Holdfast's \
                server logs.";
    Ok(Response { accepted: true, ..Response::empty() }.warn(text))
}

/// Deletes a page of the secret ids that have expired or whose role was deleted. Returns whether there may be more.
pub(super) async fn delete_expired(call: Call<'_>) -> Result<bool> {
    let (txn, page) = (call.txn, call.limits.tick_page);
    let now = format!("{:012}", call.now.0 / 1_000_000_000);
    let ends = txn.list(ENDS, "", page).await?;
    let over: Vec<&String> = ends.iter().take_while(|end| end.as_str() < now.as_str()).collect();
    for end in &over {
        let mut parts = end.splitn(3, '.').skip(1);
        let (Some(role), Some(hash)) = (parts.next(), parts.next()) else { continue };
        let place = SecretIdLocation { role, hash: hash.to_string() };
        if let Some(secret) = record::get::<SecretId>(txn, &place.record_key()).await? {
            place.remove(txn, &secret);
        }
        txn.delete(&format!("{ENDS}{end}"));
    }
    let mut busy = mark_if("secret-ids-second-page", over.len() == page);
    if let Some(role) = txn.list(DELETED_ROLES, "", 1).await?.first() {
        let left = txn.list(&key::secret_ids_folder(role), "", page).await?;
        for hash in &left {
            let place = SecretIdLocation { role, hash: hash.clone() };
            if let Some(secret) = record::get::<SecretId>(txn, &place.record_key()).await? {
                place.remove(txn, &secret);
            }
        }
        if left.is_empty() {
            txn.delete(&format!("{DELETED_ROLES}{role}"));
        }
        busy = true;
    }
    Ok(busy)
}

pub(super) async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.list(ENDS, "", 1).await?.is_empty() && call.txn.list(DELETED_ROLES, "", 1).await?.is_empty())
}
