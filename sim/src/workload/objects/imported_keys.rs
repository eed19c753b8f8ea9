//! Transit keys that come from outside. Each is created once, and each imported version verifies its owner's signatures.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;

use super::kinds::{PlanParams, RequestPlan};
use super::request::{Request, get, mount, post};
use crate::history::model::require;
use crate::services::providers::keys::{CERTIFICATES, FixedKey};

const LATEST: usize = 0;
const CERTIFIED: usize = 1;
const DERIVED: usize = 2;

/// The backup of a P-256 key. A generated key would not depend on the seed.
pub(crate) const BASE_KEY: &str = r#"{"policy": {"type": 1, "latest_version": 1, "min_decryption_version": 1, "keys": {"1": {
    "ec_d":34290585831223618833393298762326029140452961618215716116639161423674205026818,
    "ec_x":50918315993752457573153302634270155147652668605904967181488617241091624270209,
    "ec_y":106761478880750061558424291128831283024542664545251435277567379220883388426708,
    "hmac_key": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=", "time": "2020-01-01T00:00:00Z"}}}}"#;

fn creates_once(request: Request, cell: usize) -> Request {
    request.with_model(move |cells| {
        require(!cells.has_value(cell), 400)?;
        cells.set(cell, 1);
        Ok(())
    })
}

pub(super) fn plan_imported_key(params: &PlanParams) -> RequestPlan {
    let (name, version) = (&params.name, 1 + params.part as u64 % 3);
    let key = format!("{name}/keys/app");
    let set_up = vec![
        mount(name, "transit"),
        post(format!("{name}/restore/base"), json!({ "backup": STANDARD.encode(BASE_KEY) })),
        get(format!("{name}/keys/base")).capture("peer", "/data/keys/1/public_key"),
    ];
    let import =
        post(format!("{key}/import"), json!({ "type": "ed25519", "public_key": FixedKey::Subject.public_pem() }));
    let add_version = post(format!("{key}/import_version"), json!({ "public_key": FixedKey::Trusted.public_pem() }));
    let certificate = STANDARD.encode(&CERTIFICATES[0].cert[0]);
    let chain = format!("-----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n");
    let certify = post(format!("{key}/set-certificate"), json!({ "version": 1, "certificate_chain": chain }));
    let derive =
        post(format!("{name}/derive-key/shared"), json!({ "base_key_name": "base", "peer_public_key": "<peer>" }));
    let actions = vec![
        creates_once(import, LATEST),
        add_version.with_model(|cells| {
            cells.require_cell(LATEST, 400)?;
            cells.set(LATEST, cells.last_value(LATEST) + 1);
            Ok(())
        }),
        certify.sets_cell_if([LATEST], CERTIFIED, 1),
        creates_once(derive, DERIVED),
    ];
    let signature = STANDARD.encode(URL_SAFE_NO_PAD.decode(FixedKey::Trusted.sign("text")).unwrap_or_default());
    let signed = json!({ "input": STANDARD.encode("text"), "signature": format!("vault:v{version}:{signature}") });
    let probes = vec![
        post(format!("{name}/verify/app"), signed).check_number_at("/data/valid").with_model(move |cells| {
            require(version <= cells.last_value(LATEST), 400)?;
            cells.expect_value(version > 1)
        }),
        get(key).check_contains("/data/keys/1", "BEGIN CERTIFICATE").with_model(|cells| {
            cells.require_cell(LATEST, 404)?;
            cells.expect_value(cells.last_value(CERTIFIED))
        }),
        post(format!("{name}/datakey/wrapped/shared"), json!({})).with_model(|cells| cells.require_cell(DERIVED, 400)),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}
