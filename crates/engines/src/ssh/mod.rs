//! SSH: certificates for keys of users and hosts, and one-time passwords.

mod authority;
mod certificate;
mod import;
mod otp;
mod role;
mod routes;

use serde_json::{Map, json};

use self::authority::{Authority, Issuer};
use self::role::Role;
use crate::reference::{equivalent_references, split_reference};
use crate::transit::{KeyKind, KeyVersion};
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::lease::Presented;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result};
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::policy::aliases::ObjectNames;
use holdfast_backend::{
    Backend, BoxResult, Call, Description, Effect, Leases, MountTxn, Periodic, Recover, fields, json,
};
use holdfast_base::limits;
use holdfast_base::runtime::Pool;

pub struct Ssh;

impl Backend for Ssh {
    fn about(&self) -> &'static str {
        "Certificates for SSH keys, and one-time passwords for logins."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            leases: Some(&OneTimePasswords),
            periodic: Some(self),
            recovery: Some(self),
            path_aliases: routes::PATH_ALIASES,
            named_records: &[("otp/", ObjectKind::Credentials, "creds")],
            split_record: Objects::of_authority,
            importer: Some(&Ssh),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn object_names<'a>(
        &'a self,
        path: &'a str,
        _: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Option<ObjectNames>> {
        Box::pin(async move {
            let Some((reference, suffix)) = split_reference(path, "issuer") else { return Ok(None) };
            let all = Authority::load(txn).await?;
            let names = equivalent_references(&all.issuers, &all.default, reference, |issuer| &issuer.name);
            Ok(Some(ObjectNames::new("issuer", names, suffix)))
        })
    }
}

struct OneTimePasswords;

impl Leases for OneTimePasswords {
    type Secret = otp::LeasedPassword;

    async fn link(&self, secret: otp::LeasedPassword, id: &str, txn: &mut dyn MountTxn) -> Result<()> {
        otp::link_lease(secret, id, txn).await
    }

    async fn presented(&self, path: &str, request: &Request, txn: &mut dyn MountTxn) -> Result<Presented> {
        if path.starts_with("verify") { otp::presented_lease(request, txn).await } else { Ok(None) }
    }

    async fn ended(&self, secret: otp::LeasedPassword, call: Call<'_>) -> Result<()> {
        otp::revoke(secret, call.txn);
        Ok(())
    }
}

impl Periodic for Ssh {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(otp::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(otp::tidy(call))
    }
}

impl Recover for Ssh {
    fn recover<'a>(&'a self, call: Call<'a>, _: &'a str, snapshot: &'a mut dyn MountTxn) -> BoxResult<'a> {
        Box::pin(recover_ca(call, snapshot))
    }
}

async fn set_ca(call: Call<'_>) -> Result<Response> {
    // No host would trust the new key of a script that has run twice.
    if !Authority::load(call.txn).await?.default.is_empty() {
        return Err(Error::invalid(
            "keys are already configured; delete them before reconfiguring, or use issuers/import",
        ));
    }
    let name = call.request.text("issuer_name")?.unwrap_or_default();
    add_issuer(call, &name, true).await
}

/// Makes the default issuer of a snapshot the default again. All live issuers stay.
async fn recover_ca(call: Call<'_>, snapshot: &mut dyn MountTxn) -> Result<()> {
    let Authority { mut issuers, default: id } = Authority::load(snapshot).await?;
    let issuer = issuers.remove(&id).ok_or(Error::Absent)?;
    let mut authority = Authority::load(call.txn).await?;
    let exists = authority.issuers.contains_key(&id);
    if exists && authority.default == id {
        return Ok(());
    }
    if !exists {
        check_name(&authority, &issuer.name, "")?;
        check_issuer_count(&authority)?;
        authority.issuers.insert(id.clone(), issuer);
    }
    authority.default = id;
    authority.store(call.txn);
    Ok(())
}

async fn import(call: Call<'_>, name: Option<&str>) -> Result<Response> {
    let in_body = call.request.text("issuer_name")?.unwrap_or_default();
    let is_default = call.request.flag("set_default")?.unwrap_or(false);
    add_issuer(call, name.unwrap_or(&in_body), is_default).await
}

/// Does nothing. Older Vault servers have host keys to remove, from a feature that no longer exists.
async fn tidy_keys(_: Call<'_>) -> Result<Response> {
    Ok(Response::data(json!({ "message": "There are no host keys to remove." })))
}

async fn issue_otp(call: Call<'_>, role: &str) -> Result<Effect> {
    let (response, lease) = otp::create(call, role).await?;
    Ok(Effect::Lease(response, lease))
}

/// Adds an issuer, with a new or a given key.
async fn add_issuer(mut call: Call<'_>, name: &str, is_default: bool) -> Result<Response> {
    let request = call.request;
    let mut authority = Authority::load(call.txn).await?;
    check_name(&authority, name, "")?;
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.filter(|text| !text.is_empty()));
    let (private, public) = (text("private_key")?, text("public_key")?);
    let makes = request.flag("generate_signing_key")?.unwrap_or(true);
    let (kind, version) = match (makes, private, public.as_deref()) {
        (true, None, None) => {
            let kind = parse_key_kind(request, "ssh-rsa")?;
            (kind, generate_key(&mut call, kind).await?)
        }
        (_, _, None) => return Err(Error::invalid("missing public_key")),
        (_, None, _) => return Err(Error::invalid("missing private_key")),
        (_, Some(private), Some(public)) => {
            let (kind, version) = certificate::parse_private_key(&call, &private)?;
            if !authority::is_public_key_of(public, kind, &version)? {
                return Err(Error::invalid("public_key does not belong to private_key"));
            }
            (kind, version)
        }
    };
    check_issuer_count(&authority)?;
    let id = call.entropy.uuid();
    authority.issuers.insert(id.clone(), Issuer::new(name.into(), kind, version, &public.unwrap_or_default())?);
    if is_default || authority.default.is_empty() {
        authority.default = id.clone();
    }
    authority.store(call.txn);
    issuer_response(&authority, &id)
}

/// Returns the requested key type. Accepts the names of OpenSSH and of PKI.
pub(crate) fn parse_key_kind(request: &Request, default: &str) -> Result<KeyKind> {
    let name = request.text("key_type")?.unwrap_or_else(|| default.into());
    let bits = request.integer("key_bits")?.unwrap_or(0);
    Ok(match (name.as_str(), bits) {
        ("ssh-rsa" | "rsa", 2048) => KeyKind::Rsa2048,
        ("ssh-rsa" | "rsa", 3072) => KeyKind::Rsa3072,
        ("ssh-rsa" | "rsa", 0 | 4096) => KeyKind::Rsa4096,
        ("ec" | "ecdsa-sha2-nistp256", 0 | 256) => KeyKind::P256,
        ("ec", 384) | ("ecdsa-sha2-nistp384", _) => KeyKind::P384,
        ("ec", 521) | ("ecdsa-sha2-nistp521", _) => KeyKind::P521,
        ("ed25519" | "ssh-ed25519", _) => KeyKind::Ed25519,
        ("ssh-rsa" | "rsa" | "ec" | "ecdsa-sha2-nistp256", _) => {
            return Err(Error::invalid(format!("unsupported key_bits {bits} for key type {name}")));
        }
        _ => return Err(Error::invalid(format!("unknown key type {name}"))),
    })
}

/// Creates a key. RSA keys can take seconds, so they are created on another thread.
pub(crate) async fn generate_key(call: &mut Call<'_>, kind: KeyKind) -> Result<KeyVersion> {
    let (entropy, now) = (call.entropy.clone(), call.now);
    let make = move || KeyVersion::generate(kind, 0, &entropy, now);
    if kind.is_rsa() { call.offload.run(Pool::Compute, make).await } else { make() }
}

fn issuer_response(authority: &Authority, reference: &str) -> Result<Response> {
    let (id, issuer) = authority.issuer(reference)?;
    Ok(Response::data(json!({ "issuer_id": id, "issuer_name": issuer.name, "public_key": issuer.public_key_line()? })))
}

fn check_issuer_count(authority: &Authority) -> Result<()> {
    if authority.issuers.len() >= limits::PKI_ISSUERS {
        return Err(Error::invalid(format!("a mount has at most {} issuers", limits::PKI_ISSUERS)));
    }
    Ok(())
}

async fn read_issuer(call: Call<'_>, reference: &str) -> Result<Response> {
    issuer_response(&Authority::load(call.txn).await?, reference)
}

async fn read_public_key(call: Call<'_>, reference: &str) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    if reference == "default" && authority.default.is_empty() {
        return Err(Error::Absent);
    }
    let body = authority.issuer(reference)?.1.public_key_line()?.into_bytes().into();
    Ok(Response { raw: Some(RawBody { content_type: "text/plain", body, status: 200 }), ..Response::default() })
}

async fn list_issuers(call: Call<'_>) -> Result<Response> {
    let authority = Authority::load(call.txn).await?;
    let mut info = Map::new();
    for (id, issuer) in &authority.issuers {
        let shown = json!({
            "is_default": *id == authority.default,
            "issuer_name": issuer.name,
            "public_key": issuer.public_key_line()?,
        });
        info.insert(id.clone(), shown);
    }
    if info.is_empty() {
        return Err(Error::Absent);
    }
    Ok(Response::data(json!({ "keys": info.keys().collect::<Vec<_>>(), "key_info": info })))
}

async fn rename_issuer(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.issuer(reference)?.0.to_string();
    let name = call.request.text("issuer_name")?.unwrap_or_default();
    check_name(&authority, &name, &id)?;
    authority.issuers.get_mut(&id).ok_or(Error::Absent)?.name = name;
    authority.store(call.txn);
    issuer_response(&authority, &id)
}

async fn delete_issuer(call: Call<'_>, reference: &str) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let id = authority.issuer(reference)?.0.to_string();
    authority.issuers.remove(&id);
    let was_default = authority.default == id;
    if was_default {
        authority.default.clear();
    }
    authority.store(call.txn);
    let text =
        format!("Deleted issuer {id}, which was the default. Set a new default issuer to sign certificates again.");
    Ok(if was_default { Response::empty().warn(text) } else { Response::empty() })
}

async fn delete_all_issuers(call: Call<'_>) -> Result<Response> {
    let count = Authority::load(call.txn).await?.issuers.len();
    Authority::default().store(call.txn);
    Ok(Response::empty().warn(format!("Deleted {count} issuers, including default issuer if configured.")))
}

async fn serve_default_issuer(call: Call<'_>, write: bool) -> Result<Response> {
    let mut authority = Authority::load(call.txn).await?;
    let before = authority.default.clone();
    if write {
        let reference = call.request.text("default")?.unwrap_or_default();
        authority.default = authority.issuer(&reference)?.0.to_string();
        authority.store(call.txn);
    }
    let response = Response::data(json!({ "default": authority.default }));
    Ok(match before == authority.default || before.is_empty() {
        true => response,
        false => response.warn(format!("The issuer {before} is no longer the default.")),
    })
}

fn check_name(authority: &Authority, name: &str, own: &str) -> Result<()> {
    let fits = name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let taken = authority.issuers.iter().any(|(id, issuer)| id != own && !name.is_empty() && issuer.name == name);
    match name {
        "default" => Err(Error::invalid("issuer name 'default' is reserved")),
        _ if !fits => Err(Error::invalid("issuer name contained invalid characters")),
        _ if taken => Err(Error::invalid("issuer name already in use")),
        _ => Ok(()),
    }
}

async fn read_role(call: Call<'_>, name: &str) -> Result<Response> {
    Ok(Response::data(load_role(call, name).await?.ok_or(Error::Absent)?.to_json()))
}

async fn write_role(call: Call<'_>, name: &str) -> Result<Response> {
    json::put(call.txn, &format!("{ROLES}{name}"), &Role::from_request(call.request)?);
    Ok(Response::empty())
}

async fn delete_role(call: Call<'_>, name: &str) -> Result<Response> {
    otp::remove_zero_address_role(call.txn, name).await?;
    call.txn.delete(&format!("{ROLES}{name}"));
    Ok(Response::empty())
}

async fn list_roles(mut call: Call<'_>) -> Result<Response> {
    let (names, has_more) = fields::page_of_names(&mut call, ROLES, "").await?;
    let mut page = ListPage::default();
    for name in names {
        match json::get::<Role>(call.txn, &format!("{ROLES}{name}")).await? {
            Some(role) if role.key_type == "ca" => {
                page.push(&name, json!({ "key_type": role.key_type, "issuer_ref": role.issuer_ref }))
            }
            Some(role) => page.push(&name, json!({ "key_type": role.key_type })),
            None => page.push_name(name),
        }
        if page.is_full() {
            break;
        }
    }
    page.finish(has_more)
}

async fn load_role(call: Call<'_>, name: &str) -> Result<Option<Role>> {
    json::get(call.txn, &format!("{ROLES}{name}")).await
}

const ROLES: &str = "roles/";

#[cfg(test)]
mod tests;
