//! Accounts and orders of ACME. Only the account that controls a host gets a certificate for it, and one for each order.

use serde_json::{Value, json};

use super::acme_client::{AcmeSigner, ORIGIN};
use super::issuers::create_ca;
use super::kinds::{PlanParams, RequestPlan};
use super::request::{Protocol, Request, delete, get, post};
use crate::history::model::{Cells, ExpectedReply, require};
use crate::services::providers::keys::{FixedKey, acme_csr, acme_txt_record};
use crate::services::providers::{DNS_PORT, HOST};

pub(super) const DIRECTORIES: [&str; 4] =
    ["acme", "roles/app/acme", "issuer/default/acme", "issuer/default/roles/app/acme"];

/// The order of a stranger, and orders that begin pending, ready, and with a certificate.
const STAGES: usize = 4;
pub(super) const ORDER_VARIANTS: usize = STAGES * DIRECTORIES.len();

/// No value while the account is valid, else [`SUSPENDED`] or [`DEACTIVATED`].
const ACCOUNT: usize = 0;
/// No value while the authorization is pending, else [`PROVEN`] or [`FAILED`].
const AUTHORIZATION: usize = 1;
const ISSUED: usize = 2;
const REVOKED: usize = 3;

const SUSPENDED: u64 = 1;
const DEACTIVATED: u64 = 2;
const PROVEN: u64 = 1;
const FAILED: u64 = 2;

/// The requests of one key in one directory.
struct AcmeAccount {
    directory: String,
    key: FixedKey,
    /// The address or the DNS name in its order.
    host: String,
}

impl AcmeAccount {
    fn new(params: &PlanParams, key: FixedKey) -> AcmeAccount {
        AcmeAccount {
            directory: format!(
                "{}/{}",
                params.name,
                DIRECTORIES[(params.variant + params.variant / STAGES) % DIRECTORIES.len()]
            ),
            key,
            host: if (params.variant / STAGES).is_multiple_of(2) {
                HOST.into()
            } else {
                format!("{}.test", params.name)
            },
        }
    }

    fn sign(&self, path: &str, body: Value) -> Request {
        post(format!("{}/{path}", self.directory), body)
            .with_protocol(Protocol::Acme(AcmeSigner { key: self.key, replays: false }))
    }

    /// Returns a request that only a valid account may send.
    fn request(
        &self,
        path: &str,
        payload: Value,
        model: impl Fn(&mut Cells<'_>) -> ExpectedReply + Send + Sync + 'static,
    ) -> Request {
        self.sign(path, json!({ "account": "<account>", "payload": payload })).with_model(move |cells| {
            require(!cells.has_value(ACCOUNT), 401)?;
            model(cells)
        })
    }

    /// Reads the token of `dns-01`. The owner of the name publishes the record for its own account.
    fn publish_record(&self) -> Request {
        let name = format!("_acme-challenge.{}", self.host);
        self.request("authorization/<authorization>", Value::Null, |_| Ok(())).check_with(move |answer| {
            if let Some(accounts) = answer.accounts {
                accounts
                    .providers()
                    .txt_records
                    .insert(name.clone(), acme_txt_record(answer.text("/challenges/1/token")));
            }
            0
        })
    }

    fn challenge(&self) -> Request {
        let controls_host = self.key == FixedKey::Trusted;
        let kind = if self.host == HOST { "http-01" } else { "dns-01" };
        let request = self.request(&format!("challenge/<authorization>/{kind}"), json!({}), move |cells| {
            require(!cells.has_value(AUTHORIZATION), 400)?;
            // The challenge also fails if the node cannot reach the host.
            let is_proven = controls_host && cells.branch_both_ways();
            cells.set(AUTHORIZATION, if is_proven { PROVEN } else { FAILED });
            cells.expect_value(is_proven)
        });
        request.check_contains("/status", "\"valid\"")
    }

    fn finalize(&self, address: &str) -> Request {
        let is_ordered = address == self.host;
        self.request("order/<order>/finalize", json!({ "csr": acme_csr(address) }), move |cells| {
            if !cells.has_value(ISSUED) {
                require(cells.last_value(AUTHORIZATION) == PROVEN, 403)?;
                require(is_ordered, 400)?;
                cells.set(ISSUED, 1);
            }
            Ok(())
        })
    }

    fn deactivate(&self, path: &str, cell: usize, value: u64) -> Request {
        self.request(path, json!({ "status": "deactivated" }), move |cells| {
            cells.set(cell, value);
            Ok(())
        })
    }
}

fn enable_acme(name: &str, eab_policy: &str) -> Vec<Request> {
    let mut requests = create_ca(name, json!({ "allow_any_name": true, "require_cn": false }));
    let mut settings = json!({ "enabled": true, "max_ttl": 36_000, "eab_policy": eab_policy, "challenge_permitted_ip_ranges": [HOST] });
    settings["default_directory_policy"] = "sign-verbatim".into();
    settings["dns_resolver"] = format!("{HOST}:{DNS_PORT}").into();
    requests.push(post(format!("{name}/config/cluster"), json!({ "path": format!("{ORIGIN}/v1/{name}") })));
    requests.push(post(format!("{name}/config/acme"), settings));
    requests
}

fn count_keys(path: &str) -> Request {
    get(format!("{path}?list=true"))
        .check_with(|answer| answer.body["data"]["keys"].as_array().map_or(0, Vec::len) as u64)
}

pub(super) fn plan_order(params: &PlanParams) -> RequestPlan {
    let (name, stage) = (&params.name, params.variant % STAGES);
    let account = AcmeAccount::new(params, if stage == 0 { FixedKey::Untrusted } else { FixedKey::Trusted });
    let kind = if account.host == HOST { "ip" } else { "dns" };
    let order =
        account.request("new-order", json!({ "identifiers": [{ "type": kind, "value": account.host }] }), |_| Ok(()));
    let download = account.request("order/<order>/cert", Value::Null, |cells| cells.require_cell(ISSUED, 403));
    let (download, finalize) = (download.capture("certificate", "/der"), account.finalize(&account.host));
    let mut set_up = enable_acme(name, "not-required");
    set_up.push(account.sign("new-account", json!({ "payload": {} })).capture("account", "/id"));
    set_up.push(order.capture("order", "/id").capture("authorization", "/authorization"));
    set_up.extend((kind == "dns").then(|| account.publish_record()));
    set_up.extend((stage >= 2).then(|| account.challenge()));
    if stage == 3 {
        set_up.extend([finalize.clone(), download.clone()]);
    }
    let revoke = account.request("revoke-cert", json!({ "certificate": "<certificate>" }), |cells| {
        require(!cells.has_value(REVOKED), 400)?;
        cells.set(REVOKED, 1);
        Ok(())
    });
    let set_status = |status: &str, value: u64| {
        post(format!("{name}/acme/mgmt/account/keyid/<account>"), json!({ "status": status })).with_model(
            move |cells| {
                require(cells.last_value(ACCOUNT) != DEACTIVATED, 400)?;
                cells.set(ACCOUNT, value);
                Ok(())
            },
        )
    };
    let withdrawal = match params.part % 3 {
        0 => account.deactivate("account/<account>", ACCOUNT, DEACTIVATED),
        1 => account.deactivate("authorization/<authorization>", AUTHORIZATION, FAILED),
        _ => set_status("revoked", SUSPENDED),
    };
    let actions = vec![
        finalize.clone(),
        finalize,
        account.finalize("192.0.2.1"),
        account.challenge(),
        revoke,
        withdrawal,
        set_status("valid", 0),
        // Tidy must keep an account that has an order.
        post(format!("{name}/tidy"), json!({ "tidy_acme": true, "acme_account_safety_buffer": 1 })),
    ];
    let read = account.request("order/<order>", Value::Null, |cells| {
        cells.expect_value(cells.last_value(AUTHORIZATION) == PROVEN && cells.last_value(ISSUED) == 0)
    });
    let abuse = match params.part % 2 {
        0 => AcmeSigner { key: account.key, replays: true },
        _ => AcmeSigner { key: FixedKey::Subject, replays: false },
    };
    let probes = vec![
        read.check_contains("/status", "ready"),
        download,
        account
            .sign("orders", json!({ "account": "<account>" }))
            .with_protocol(Protocol::Acme(abuse))
            .with_model(|_| Err(400)),
        // The list also has the certificate of the CA.
        count_keys(&format!("{name}/certs")).with_model(|cells| cells.expect_value(1 + cells.last_value(ISSUED))),
        count_keys(&format!("{name}/certs/revoked")).with_model(|cells| cells.expect_value(cells.last_value(REVOKED))),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

/// Two keys compete for one external account binding, which an operator may delete first.
pub(super) fn plan_binding(params: &PlanParams) -> RequestPlan {
    const UNUSED: usize = 0;
    /// The key that has an account.
    const OWNER: usize = 1;
    let (name, account) = (&params.name, AcmeAccount::new(params, FixedKey::Subject));
    let mut set_up = enable_acme(name, "always-required");
    let create = post(format!("{}/new-eab", account.directory), json!({}));
    set_up.push(create.capture("id", "/data/id").capture("key", "/data/key").sets_cell(UNUSED, 1));
    let registration = |secret: &str| json!({ "payload": {}, "binding": { "id": "<id>", "key": secret } });
    let register = |key: FixedKey| {
        AcmeAccount::new(params, key).sign("new-account", registration("<key>")).with_model(move |cells| {
            require(cells.has_value(UNUSED) || cells.last_value(OWNER) == 1 + key as u64, 401)?;
            cells.set(UNUSED, 0);
            cells.set(OWNER, 1 + key as u64);
            Ok(())
        })
    };
    let actions = vec![
        register(FixedKey::Trusted),
        register(FixedKey::Untrusted),
        delete(format!("{name}/eab/<id>")).sets_cell(UNUSED, 0),
    ];
    let unbound = if params.part.is_multiple_of(2) { registration("AAAA") } else { json!({ "payload": {} }) };
    let probes = vec![
        count_keys(&format!("{name}/acme/mgmt/account/keyid"))
            .with_model(|cells| cells.expect_value(cells.last_value(OWNER) != 0)),
        account.sign("new-account", unbound).with_model(|_| Err(401)),
    ];
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}
