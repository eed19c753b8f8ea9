//! Creates and deletes the IAM users of leases.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config::{self, Config};
use super::connection::{CallResult, Connection, confirm_deletion};
use super::creds::{NOT_RANDOM, NameKind, NameSource, generate_name, normalize};
use super::role::Role;
use super::{Intent, LeaseSecret, require_undo};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_backend::{Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::sync::Mutex;

/// Folder with the names of users that an imported mount was creating. No lease has them.
pub(super) const ORPHANS: &str = "orphan/";

/// Name of the users that IAM has refused to create, in the mount's memory. Their rollback follows at once.
const REFUSED: &str = "refused-users";

/// Name of the users whose name was taken, and whose keys IAM did not list, in the mount's memory.
const TAKEN: &str = "taken-users";

/// A kind of thing that IAM must remove before it deletes a user: the list, the path of its entries, the removal, and its
/// parameter.
type Attachment = (&'static str, &'static [&'static str], &'static str, &'static str);

const RIGHTS: [Attachment; 3] = [
    ("ListGroupsForUser", &["Groups", "member", "GroupName"], "RemoveUserFromGroup", "GroupName"),
    ("ListAttachedUserPolicies", &["AttachedPolicies", "member", "PolicyArn"], "DetachUserPolicy", "PolicyArn"),
    ("ListUserPolicies", &["PolicyNames", "member"], "DeleteUserPolicy", "PolicyName"),
];

/// The engine adds none of these, but the holder of a key may have.
const OTHER_CREDENTIALS: [Attachment; 4] = [
    ("ListMFADevices", &["MFADevices", "member", "SerialNumber"], "DeactivateMFADevice", "SerialNumber"),
    (
        "ListSigningCertificates",
        &["Certificates", "member", "CertificateId"],
        "DeleteSigningCertificate",
        "CertificateId",
    ),
    ("ListSSHPublicKeys", &["SSHPublicKeys", "member", "SSHPublicKeyId"], "DeleteSSHPublicKey", "SSHPublicKeyId"),
    (
        "ListServiceSpecificCredentials",
        &["ServiceSpecificCredentials", "member", "ServiceSpecificCredentialId"],
        "DeleteServiceSpecificCredential",
        "ServiceSpecificCredentialId",
    ),
];

#[derive(Serialize, Deserialize)]
pub(super) struct NewUser {
    name: String,
    /// Name of the user's inline policy.
    policy_name: String,
    role: Role,
    ttl: Duration,
    max_ttl: Duration,
    /// Time of the request; zero in the intents of earlier releases.
    #[serde(default)]
    began: UnixTime,
}

pub(super) async fn begin(call: Call<'_>, config: &Config, role_name: &str, role: Role) -> Result<Effect> {
    // Rollbacks and revocations delete a user by its name, also minutes later. So no other user may ever have that name.
    if !NameSource::of_caller(role_name, &call).has_random_names(config)? {
        return Err(Error::field("username_template", NOT_RANDOM));
    }
    let name = generate_name(config, NameKind::User, role_name, &call)?;
    let lease = config::load_lease(call.txn).await?.unwrap_or_default();
    let usual = if lease.ttl.is_zero() { call.default_lease } else { lease.ttl };
    let ttl = min_nonzero(call.request.duration("ttl")?.unwrap_or_default(), usual);
    let policy_name = normalize(role_name);
    let user = NewUser { name, policy_name, role, ttl, max_ttl: lease.max_ttl, began: call.now };
    Ok(Effect::Act(Intent::CreateUser(Box::new(user)).into()))
}

impl NewUser {
    pub async fn create(&self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let created = self.create_without_rights(outside).await;
        self.swap_refused(matches!(created, Err(Error::Invalid(_))), outside);
        created?;
        let aws = Connection::open(outside).await.map_err(require_undo)?;
        let added = self.add_rights_and_key(&aws).await;
        let (access_key, secret_key) = added.map_err(|failure| require_undo(failure.into()))?;
        let data = json!({ "access_key": access_key, "secret_key": secret_key, "session_token": null });
        let secret = json!(LeaseSecret::User(self.name.clone()));
        let lease = NewLease { secret, ttl: self.ttl, max_ttl: self.max_ttl, renewable: true };
        Ok(ExternalResult { data: data.as_object().cloned(), lease: Some(lease), ..ExternalResult::default() })
    }

    /// Deletes the user, if IAM may have created it. With wrong settings, a deletion would fail forever.
    pub async fn roll_back(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        if self.swap_refused(false, outside) {
            return Ok(());
        }
        let taken = outside.kept.get_or_default::<Mutex<BTreeSet<String>>>(TAKEN);
        if taken.lock().contains(&self.name) {
            match Connection::open(outside).await?.list_keys(Some(&self.name)).await {
                // The note stays for the second rollback.
                Ok(keys) if !keys.is_empty() => return Ok(()),
                listed => confirm_deletion(listed.map(drop), &self.name, outside.now.since(self.began))?,
            }
            taken.lock().remove(&self.name);
        }
        delete(&self.name, self.began, outside).await
    }

    /// Notes whether the creation was refused, and returns the earlier note.
    fn swap_refused(&self, is_refused: bool, outside: &ExternalContext<'_>) -> bool {
        let names = outside.kept.get_or_default::<Mutex<BTreeSet<String>>>(REFUSED);
        let mut names = names.lock();
        if is_refused { !names.insert(self.name.clone()) } else { names.remove(&self.name) }
    }

    async fn create_without_rights(&self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let aws = Connection::open(outside).await?;
        let role = &self.role;
        let path = if role.user_path.is_empty() { "/" } else { &role.user_path };
        let mut parameters = vec![("UserName", self.name.as_str()), ("Path", path)];
        if !role.permissions_boundary_arn.is_empty() {
            parameters.push(("PermissionsBoundary", &role.permissions_boundary_arn));
        }
        match aws.call("CreateUser", &parameters).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.is("EntityAlreadyExists") => {
                let text = format!("AWS IAM reports that the new user {:?} exists", self.name);
                // This request has made no key. After `Unavailable`, the core drops the intent without a rollback.
                match aws.list_keys(Some(&self.name)).await {
                    Ok(keys) if keys.is_empty() => {}
                    Ok(_) => return Err(Error::Unavailable(text)),
                    Err(_) => {
                        outside.kept.get_or_default::<Mutex<BTreeSet<String>>>(TAKEN).lock().insert(self.name.clone());
                    }
                }
                mark("aws-user-created-twice");
                Err(Error::Unknown(text))
            }
            // The call may have reached IAM twice, and only its second copy was throttled.
            Err(failure) if failure.is_throttled() => Err(require_undo(failure.into())),
            Err(failure) => Err(failure.into()),
        }
    }

    /// The key comes last, so that no key exists for a user who lacks a policy that denies something.
    async fn add_rights_and_key(&self, aws: &Connection) -> CallResult<(String, String)> {
        let (role, user) = (&self.role, ("UserName", self.name.as_str()));
        for arn in role.policy_arns.as_deref().unwrap_or_default() {
            aws.call("AttachUserPolicy", &[user, ("PolicyArn", arn)]).await?;
        }
        if !role.policy_document.is_empty() {
            let parameters = [user, ("PolicyName", &self.policy_name), ("PolicyDocument", &role.policy_document)];
            aws.call("PutUserPolicy", &parameters).await?;
        }
        for group in role.iam_groups.as_deref().unwrap_or_default() {
            aws.call("AddUserToGroup", &[user, ("GroupName", group)]).await?;
        }
        let mut tags: Vec<(String, &str)> = Vec::new();
        for (number, (key, value)) in (1..).zip(role.iam_tags.iter().flatten()) {
            tags.push((format!("Tags.member.{number}.Key"), key));
            tags.push((format!("Tags.member.{number}.Value"), value));
        }
        if !tags.is_empty() {
            let mut parameters = vec![user];
            parameters.extend(tags.iter().map(|(name, value)| (name.as_str(), *value)));
            aws.call("TagUser", &parameters).await?;
        }
        aws.create_key(Some(&self.name)).await
    }
}

/// Deletes a user with all that it has now. After a failure, the next attempt continues with what is left.
pub(super) async fn delete(name: &str, created: UnixTime, outside: &mut ExternalContext<'_>) -> Result<()> {
    let aws = Connection::open(outside).await?;
    confirm_deletion(delete_with_attachments(name, &aws).await, name, outside.now.since(created))
}

/// `NoSuchEntity` from this function always means the user.
async fn delete_with_attachments(name: &str, aws: &Connection) -> CallResult<()> {
    let user = ("UserName", name);
    // The keys go first: the access ends even if a later step fails.
    for key in aws.list_keys(Some(name)).await? {
        aws.delete_key(Some(name), &key.id).await?;
    }
    for attachment in RIGHTS {
        remove_all(attachment, name, aws).await?;
    }
    match aws.call("DeleteUser", &[user]).await {
        Err(failure) if failure.is("DeleteConflict") => {}
        deleted => return deleted.map(drop),
    }
    // The engine needs the rights for these calls only for the kinds that its users have.
    let tolerate = |removed: CallResult<()>| match removed {
        Err(failure) if failure.is("NoSuchEntity") || failure.is("AccessDenied") => Ok(()),
        removed => removed,
    };
    tolerate(aws.call("DeleteLoginProfile", &[user]).await.map(drop))?;
    for attachment in OTHER_CREDENTIALS {
        tolerate(remove_all(attachment, name, aws).await)?;
    }
    aws.call("DeleteUser", &[user]).await.map(drop)
}

async fn remove_all((list, path, removal, parameter): Attachment, name: &str, aws: &Connection) -> CallResult<()> {
    let user = ("UserName", name);
    for entry in aws.list(list, user, path).await? {
        match aws.call(removal, &[user, (parameter, &entry)]).await {
            // An earlier copy of this call has removed the entry.
            Err(failure) if failure.is("NoSuchEntity") => {}
            removed => drop(removed?),
        }
    }
    Ok(())
}

/// Replaces a page of [`ORPHANS`] by intents.
pub(super) async fn begin_deleting_orphans(call: &mut Call<'_>) -> Result<Vec<ExternalIntent>> {
    let mut intents = Vec::new();
    for name in call.txn.list(ORPHANS, "", call.limits.intents_page).await? {
        call.txn.delete(&format!("{ORPHANS}{name}"));
        intents.push(Intent::DeleteUser(name).into());
    }
    Ok(intents)
}
