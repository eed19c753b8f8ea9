//! PKI: certificate authorities (CAs) that issue and revoke certificates (RFC 5280).

mod acme;
mod authority;
mod ca_certificates;
mod certificate;
mod chain;
mod config;
mod constraints;
mod crl;
mod cross_sign;
mod csr_extensions;
mod encoded;
mod expiry;
mod fetch;
mod idna;
mod import;
mod issue;
mod issuers;
mod key_pair;
mod keys;
mod names;
mod ocsp;
mod output;
mod policy;
mod references;
mod request_fields;
mod role;
mod routes;
mod setting_fields;
mod signing;
mod store;
mod subject;
mod tidy;

use serde_json::Value;
use x509_cert::request::CertReq;

use self::encoded::{OriginalDer, signed_part};
use self::role::Role;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::policy::aliases::ObjectNames;
use holdfast_backend::signature::{is_signed, is_signed_with_sha1};
use holdfast_backend::{
    Backend, BoxResult, Call, Description, ExternalContext, Leases, MountRecovery, MountTxn, Periodic, fields, json,
    tools,
};

pub struct Pki;

impl Backend for Pki {
    fn about(&self) -> &'static str {
        "Certificate authorities (CAs) that issue and revoke certificates."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            leases: Some(&Certificates),
            keeps_leases_at_move: true,
            periodic: Some(self),
            path_aliases: routes::PATH_ALIASES,
            // The server's maximum is too short for the certificate of a CA.
            suggested_max_lease_ttl: Some("87600h"),
            mount_recovery: MountRecovery::Forced(
                "a PKI mount loses the certificates and revocations since the snapshot",
            ),
            named_records: &[
                ("certs/", ObjectKind::Certificates, "cert/"),
                ("revoked/", ObjectKind::Certificates, "certs/revoked"),
                ("acme/settings", ObjectKind::Settings, "config/acme"),
                ("acme/", ObjectKind::Credentials, "acme"),
            ],
            unnamed_records: &["crls/", "crl-texts/"],
            split_record: Objects::of_authority,
            credentials: expiry::SOURCES,
            importer: Some(&Pki),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }

    fn object_names<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Option<ObjectNames>> {
        Box::pin(references::object_names(path, request, txn))
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(acme::validate(question, outside))
    }
}

struct Certificates;

impl Leases for Certificates {
    type Secret = store::LeasedCertificate;

    async fn ended(&self, secret: store::LeasedCertificate, call: Call<'_>) -> Result<()> {
        store::revoke_leased_certificate(secret, call).await
    }
}

impl Periodic for Pki {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(tidy::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(tidy::run_step(call))
    }
}

/// Imports the PEM blocks of a field.
async fn import(call: Call<'_>, field: &'static str, with_keys: bool) -> Result<Response> {
    let text = call.request.text(field)?.unwrap_or_default();
    issuers::import(call, &text, with_keys).await
}

/// Returns or changes the settings that the path names.
async fn serve_settings(call: Call<'_>, what: &str) -> Result<Response> {
    match what {
        "acme" => acme::config(call).await,
        "auto-tidy" => tidy::serve_auto_tidy_config(call).await,
        "issuers" | "keys" | "urls" | "crl" | "cluster" => config::serve(call, what).await,
        _ => Err(Error::Unsupported),
    }
}

async fn serve_ocsp(call: Call<'_>) -> Result<Response> {
    let request = call.request.text("req")?.unwrap_or_default();
    ocsp::serve_request(call, tools::decode_base64(&request)?).await
}

async fn serve_ocsp_in_path(call: Call<'_>, request: &str) -> Result<Response> {
    // The HTTP layer replaces slashes that a path cannot keep.
    ocsp::serve_request(call, tools::decode_base64(&request.replace('_', "/")).unwrap_or_default()).await
}

async fn list_roles(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, ROLES, "").await
}

async fn read_role(call: Call<'_>, name: &str) -> Result<Response> {
    let role: Option<Role> = json::get(call.txn, &role_path(name)).await?;
    Ok(Response::data(role.ok_or(Error::Absent)?.to_json()))
}

async fn write_role(call: Call<'_>, name: &str) -> Result<Response> {
    let stored: Option<Role> = json::get(call.txn, &role_path(name)).await?;
    let has_vault_subject_order = stored.is_none_or(|stored| stored.has_vault_subject_order);
    let role = Role { has_vault_subject_order, ..Role::default() }.with_request_fields(call.request)?;
    json::put(call.txn, &role_path(name), &role);
    Ok(Response::data(role.to_json()))
}

async fn patch_role(call: Call<'_>, name: &str) -> Result<Response> {
    let found: Option<Role> = json::get(call.txn, &role_path(name)).await?;
    let own = found.ok_or_else(|| Error::invalid("unable to fetch role entry to patch"))?;
    let role = own.with_request_fields(call.request)?;
    json::put(call.txn, &role_path(name), &role);
    Ok(Response::data(role.to_json()))
}

async fn delete_role(call: Call<'_>, name: &str) -> Result<Response> {
    call.txn.delete(&role_path(name));
    Ok(Response::empty())
}

/// Reads the field `csr`. Its signature proves that the client has the private key.
fn parse_csr_field(request: &Request) -> Result<OriginalDer<CertReq>> {
    let text = request.required_text("csr")?;
    let block = pem::parse(text).map_err(|_| Error::invalid("csr contains no data"))?;
    verify_csr(block.contents())
}

/// Parses a CSR in DER, and checks its signature.
fn verify_csr(bytes: &[u8]) -> Result<OriginalDer<CertReq>> {
    let unread = |why| Error::invalid(format!("certificate request could not be parsed: {why}"));
    let csr = OriginalDer::<CertReq>::parse(bytes).map_err(unread)?;
    let signed = signed_part(bytes)?;
    let (key, algorithm, signature) = (&csr.info.public_key, csr.algorithm.oid, csr.signature.raw_bytes());
    match is_signed(key, algorithm, signed, signature) || is_signed_with_sha1(key, algorithm, signed, signature) {
        true => Ok(csr),
        false => Err(Error::invalid("request signature invalid")),
    }
}

fn role_path(name: &str) -> String {
    format!("{ROLES}{name}")
}

const ROLES: &str = "roles/";

#[cfg(test)]
mod tests;
