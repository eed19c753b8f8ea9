//! The login of `cert`.

use std::collections::BTreeMap;

use super::client_cert::ClientCert;
use super::role::Role;
use super::{config, crl_store, import, ocsp, trust};
use crate::roles;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login, RenewalLimits};
use holdfast_base::limits;

/// Names of the values that a token remembers of its login: the role, and the owner of the certificate.
pub(super) const ROLE: &str = "cert_name";
const OWNER: &str = "owner";

fn invalid_certificate() -> Error {
    Error::invalid("invalid certificate or no client certificate supplied")
}

pub(super) async fn log_in(mut call: Call<'_>) -> Result<Effect> {
    let shown = ClientCert::new(&call.request.client.certificates)?;
    let wanted = call.request.text("name")?.filter(|name| !name.is_empty()).map(|name| name.to_lowercase());
    let (name, role) = find_matching_role(&mut call, &shown, wanted).await?.ok_or_else(invalid_certificate)?;
    let chain = &call.request.client.certificates;
    match call.told {
        _ if !role.ocsp.enabled => {}
        None => return Ok(Effect::Ask(ocsp::build_query(&role, &shown, chain)?)),
        Some(reply) => ocsp::check_responses(&role, chain, reply, call.now)?,
    }
    let common_name = shown.common_name();
    if common_name.is_empty() {
        // Otherwise, all certificates without a common name would belong to the same entity.
        return Err(Error::invalid("the client certificate has no common name, which is the name of its owner"));
    }
    let metadata = shown.metadata(&name, &role);
    let config = config::load(call.txn).await?;
    let of_alias = if config.enable_identity_alias_metadata { metadata.clone() } else { BTreeMap::new() };
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: common_name, metadata: of_alias }),
        display_name: role.display_name,
        metadata,
        remembered: [(ROLE.to_string(), name), (OWNER.to_string(), shown.owner_id())].into(),
        token: role.token,
        ..Login::default()
    })))
}

/// The first role, in the order of names, that trusts the certificate and whose conditions the certificate fulfils.
async fn find_matching_role(
    call: &mut Call<'_>,
    shown: &ClientCert<'_>,
    wanted: Option<String>,
) -> Result<Option<(String, Role)>> {
    let lists = crl_store::load_all(call).await?;
    let only_one = wanted.is_some();
    let mut names: Vec<String> = match wanted {
        Some(name) => vec![name],
        None => roles::list_page::<Role>(call.txn, "").await?,
    };
    loop {
        let last = names.last().cloned().filter(|_| !only_one && names.len() == limits::LIST_PAGE);
        for name in names {
            let Some(role) = roles::get::<Role>(call.txn, &name).await? else { continue };
            let chain = &call.request.client.certificates;
            if shown.matches_role(&role)
                && trust::is_trusted(&role.certificate, &lists, call.kept, shown, chain, call.now)?
            {
                lists.check_current(chain, call.now)?;
                return Ok(Some((name, role)));
            }
        }
        let Some(last) = last else { return Ok(None) };
        names = roles::list_page::<Role>(call.txn, &last).await?;
    }
}

/// Renews a token if the client has the certificate of its login, or a later certificate of the same key, and the role
/// still accepts that certificate.
pub(super) async fn renew(mut call: Call<'_>, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
    let role: Role = roles::load_for_renewal(call.txn, remembered, ROLE).await?;
    // The OCSP service can only be asked about a certificate that the client sends.
    if role.ocsp.enabled || !config::load(call.txn).await?.disable_binding {
        let shown = ClientCert::new(&call.request.client.certificates)?;
        if find_matching_role(&mut call, &shown, remembered.get(ROLE).cloned()).await?.is_none() {
            return Err(invalid_certificate());
        }
        let is_owner = match remembered.get(OWNER) {
            Some(owner) => *owner == shown.owner_id(),
            None => import::is_same_certificate(remembered, &shown.metadata("", &role)),
        };
        if !is_owner {
            return Err(Error::invalid(
                "client identity during renewal not matching client identity used during login",
            ));
        }
        let chain = &call.request.client.certificates;
        match call.told {
            _ if !role.ocsp.enabled => {}
            None => return Ok(RenewalLimits::with_question(ocsp::build_query(&role, &shown, chain)?)),
            Some(reply) => ocsp::check_responses(&role, chain, reply, call.now)?,
        }
    }
    Ok(roles::renewal_with_same_policies(role.token))
}
