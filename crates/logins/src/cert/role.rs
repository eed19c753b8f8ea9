//! Roles of `cert`: the trusted certificates, and the conditions for client certificates.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{ocsp, trust};
use crate::{private_keys, roles};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token_params::OLDER;
use holdfast_backend::{Call, Effect, TokenParams};

/// The stored record of a role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    /// In PEM: CAs whose certificates may log in, or single certificates that may log in.
    pub certificate: String,
    pub display_name: String,
    pub allowed_names: Vec<String>,
    pub allowed_common_names: Vec<String>,
    pub allowed_dns_sans: Vec<String>,
    pub allowed_email_sans: Vec<String>,
    pub allowed_uri_sans: Vec<String>,
    pub allowed_organizational_units: Vec<String>,
    pub allowed_organizations: Vec<String>,
    /// `OID:pattern`, or `hex:OID:pattern`.
    pub required_extensions: Vec<String>,
    /// OIDs of the extensions that become metadata of the token.
    pub allowed_metadata_extensions: Vec<String>,
    pub ocsp: ocsp::Settings,
    pub token: TokenParams,
}

impl Role {
    fn list_fields_mut(&mut self) -> [(&'static str, &mut Vec<String>); 9] {
        [
            ("allowed_names", &mut self.allowed_names),
            ("allowed_common_names", &mut self.allowed_common_names),
            ("allowed_dns_sans", &mut self.allowed_dns_sans),
            ("allowed_email_sans", &mut self.allowed_email_sans),
            ("allowed_uri_sans", &mut self.allowed_uri_sans),
            ("allowed_organizational_units", &mut self.allowed_organizational_units),
            ("allowed_organizations", &mut self.allowed_organizations),
            ("required_extensions", &mut self.required_extensions),
            ("allowed_metadata_extensions", &mut self.allowed_metadata_extensions),
        ]
    }
}

impl roles::Role for Role {
    const FOLDER: &'static str = "cert/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        data.insert("certificate".into(), self.certificate.clone().into());
        data.insert("display_name".into(), self.display_name.clone().into());
        for (field, list) in self.list_fields_mut() {
            data.insert(field.into(), if list.is_empty() { Value::Null } else { json!(list) });
        }
        self.ocsp.add_to_json(data);
        data.values_mut().for_each(private_keys::remove_recursively);
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        let mut role = found.unwrap_or_else(|| Role { ocsp: ocsp::Settings::of_new_role(), ..Role::default() });
        apply_fields(&mut role, name, call.request)?;
        let mut response = Response::empty();
        if private_keys::remove(&mut role.certificate) {
            response = response.warn("the field certificate has a private key, which was not stored");
        }
        roles::put(call.txn, name, &role);
        Ok(response.into())
    }
}

fn apply_fields(role: &mut Role, name: &str, request: &Request) -> Result<()> {
    if let Some(certificate) = request.text("certificate")? {
        role.certificate = certificate;
    }
    if let Some(display_name) = request.text("display_name")? {
        role.display_name = display_name;
    }
    if role.display_name.is_empty() {
        role.display_name = name.to_string();
    }
    for (field, list) in role.list_fields_mut() {
        if let Some(given) = request.list(field)? {
            *list = given;
        }
    }
    for required in &role.required_extensions {
        let required = required.strip_prefix("hex:").unwrap_or(required);
        if !required.split_once(':').is_some_and(|(oid, _)| is_oid(oid)) {
            return Err(Error::field("required_extensions", "expected `OID:value` or `hex:OID:value`"));
        }
    }
    if !role.allowed_metadata_extensions.iter().all(|oid| is_oid(oid)) {
        return Err(Error::field("allowed_metadata_extensions", "expected OIDs such as 1.2.3.4"));
    }
    role.ocsp.apply_fields(request)?;
    if let Some(ttl) = request.duration("lease")? {
        role.token.ttl = ttl;
        role.token.older.retain(|name| name != "ttl");
        role.token.older.push("ttl".into());
    }
    role.token.apply_fields_with_legacy_names(request, &OLDER)?;
    if role.certificate.trim().is_empty() {
        return Err(Error::invalid("failed to parse certificate: the field \"certificate\" is missing"));
    }
    trust::check_pem(&role.certificate)?;
    Ok(())
}

fn is_oid(text: &str) -> bool {
    text.contains('.') && text.split('.').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
}
