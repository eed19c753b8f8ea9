//! Things that clients keep using until they end: the CRL of a CA, and the key of a static role.

use serde_json::json;

use super::issuers::create_ca;
use super::jobs::{configure_aws, write_aws_static_role};
use super::kinds::{LONG, PlanParams, RequestPlan};
use super::request::{delete, get, list, mount, post};

/// A CA whose CRLs expire after two seconds. Clients refuse an expired CRL, so the server must replace it although nobody
/// revokes a certificate. The second variant also has a delta CRL.
pub(super) fn plan_expiring_crl(params: &PlanParams) -> RequestPlan {
    let (name, has_delta) = (&params.name, params.variant == 1);
    // The clock of a node may be behind by a part of a second.
    let earliest = params.now - 1;
    let read = |crl: &str| {
        get(format!("{name}/issuer/default/{crl}"))
            .check_with(move |answer| next_update(answer.text("/data/crl")).is_some_and(|end| end >= earliest).into())
            .with_model(|cells| cells.expect_value(true))
    };
    let settings = json!({
        "expiry": "2s", "auto_rebuild": has_delta, "enable_delta": has_delta, "auto_rebuild_grace_period": "1s",
        "delta_rebuild_interval": "1s",
    });
    let mut set_up = create_ca(name, json!({}));
    set_up.extend([post(format!("{name}/config/crl"), settings), read("crl")]);
    let mut probes = vec![read("crl")];
    probes.extend(has_delta.then(|| read("crl/delta")));
    RequestPlan { set_up, actions: vec![get(format!("{name}/crl/rotate"))], probes, ..RequestPlan::default() }
}

/// Returns the expiry of a CRL, in seconds since 1970.
fn next_update(pem: &str) -> Option<i64> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let (_, crl) = x509_parser::parse_x509_crl(&pem.contents).ok()?;
    crl.next_update().map(|time| time.timestamp())
}

/// A static role of `aws` that clients delete. Once the role is gone, IAM refuses its key, whatever the deletion answered.
pub(super) fn plan_deleted_static_role(params: &PlanParams) -> RequestPlan {
    /// Has a value until a deletion is acknowledged. The server also completes one that has failed.
    const ROLE: usize = 0;
    let (name, user) = (&params.name, format!("{}-app", params.name));
    let role = format!("{name}/static-roles/app");
    let set_up = vec![
        mount(name, "aws"),
        configure_aws(&format!("{name}/config/root"), name),
        write_aws_static_role(&role, &user, LONG.as_secs()),
        get(format!("{name}/static-creds/app")).capture("key", "/data/access_key").sets_cell(ROLE, 1),
    ];
    let listed = list(&format!("{name}/static-roles"), "app").check_with(move |answer| {
        let keys = answer.accounts.map(|accounts| accounts.providers().access_keys.valid_since(&user, u64::MAX));
        match answer.text("/data/keys/0") {
            "" if keys.is_some_and(|keys| keys.contains(&answer.captured["key"])) => u64::MAX,
            first => u64::from(first == "app"),
        }
    });
    let probe = listed.with_model(|cells| {
        let is_listed = cells.has_value(ROLE) && cells.branch_both_ways();
        cells.expect_value(is_listed)
    });
    RequestPlan {
        set_up,
        actions: vec![delete(role).sets_cell(ROLE, 0)],
        probes: vec![probe],
        ..RequestPlan::default()
    }
}
