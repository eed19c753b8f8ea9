//! The checks of `pki health-check`.

use std::time::Duration;

use serde_json::{Map, Value};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::pki_mount::Mount;
use super::settings::{Settings, parse_duration};
use super::{Finding, Status};
use crate::cli::commands::pki::issuer::{Issuer, has_signed, is_root, pem_to_der};
use crate::client::ApiSecret;
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::split_list;

type Findings = Result<Vec<Finding>, Finding>;

pub async fn run(name: &str, mount: &Mount, settings: &Settings) -> Vec<Finding> {
    let found = match name {
        "ca_validity_period" => Ok(check_ca_validity(mount, settings)),
        "crl_validity_period" => check_crl_validity(mount, settings).await,
        "hardware_backed_root" => check_hardware_root(mount).await,
        "root_issued_leaves" => check_root_issued_leaves(mount, settings).await,
        "role_allows_localhost" => check_role_localhost(mount).await,
        "role_allows_glob_wildcards" => check_role_wildcards(mount, settings).await,
        "role_no_store_false" => check_role_no_store(mount, settings).await,
        "audit_visibility" => check_audit_visibility(mount, settings).await,
        "allow_if_modified_since" => check_if_modified_since(mount).await,
        "enable_auto_tidy" => check_auto_tidy(mount, settings).await,
        "tidy_last_run" => check_last_tidy(mount, settings).await,
        "too_many_certs" => check_certificate_count(mount, settings).await,
        "enable_acme_issuance" => check_acme_enabled(mount).await,
        _ => check_acme_headers(mount).await,
    };
    found.unwrap_or_else(|finding| vec![finding])
}

/// Returns the worst status whose limit the value has passed.
fn worst_status<T>(has_passed: impl Fn(&T) -> bool, limits: &[(Status, T)]) -> Status {
    limits.iter().find(|(_, limit)| has_passed(limit)).map_or(Status::Ok, |(status, _)| *status)
}

fn check_ca_validity(mount: &Mount, settings: &Settings) -> Vec<Finding> {
    let of_issuer = |issuer: &Issuer| {
        let read = match issuer.parse_certificate() {
            Ok(read) => read,
            Err(failure) => return Finding::new(Status::Critical, &issuer.path, failure.message),
        };
        let kind = if is_root(&read) { "root" } else { "intermediate" };
        let limit =
            |status, name: &str| (status, settings.duration("ca_validity_period", &format!("{kind}_expiry_{name}")));
        let limits = [
            limit(Status::Critical, "critical"),
            limit(Status::Warning, "warning"),
            limit(Status::Informational, "informational"),
        ];
        let end = read.validity().not_after;
        let left = end.timestamp() - mount.now.seconds();
        let left = Duration::from_secs(u64::try_from(left).unwrap_or(0));
        let status = worst_status(|limit| left <= *limit, &limits);
        let date = end.to_datetime().date();
        let message = match status {
            Status::Ok => format!("valid until {date}"),
            _ if left.is_zero() => format!("expired on {date}: delete this issuer, or replace it"),
            _ => format!("valid until {date}: replace this issuer before its certificates stop working"),
        };
        Finding::new(status, &issuer.path, message)
    };
    mount.issuers.iter().map(of_issuer).collect()
}

async fn check_crl_validity(mount: &Mount, settings: &Settings) -> Findings {
    let mut findings = Vec::new();
    for issuer in &mount.issuers {
        for (part, name, parameter) in
            [("crl", "CRL", "crl_expiry_pct_critical"), ("crl/delta", "delta CRL", "delta_crl_expiry_pct_critical")]
        {
            let path = format!("{}/{part}", issuer.path);
            // An issuer whose key is elsewhere has no lists here.
            let Ok(answer) = mount.get_absolute(&path).await else { continue };
            let list = answer.get("crl").and_then(Value::as_str).and_then(|text| pem::parse(text).ok());
            let Some(list) = list else { continue };
            let Ok((_, read)) = CertificateRevocationList::from_der(list.contents()) else { continue };
            let (begin, end) = (read.last_update(), read.next_update().unwrap_or(read.last_update()));
            let (age, life) = (mount.now.seconds() - begin.timestamp(), end.timestamp() - begin.timestamp());
            let passed = u64::try_from(age.max(0) * 100 / life.max(1)).unwrap_or(u64::MAX);
            let date = end.to_datetime().date();
            findings.push(match passed >= settings.number("crl_validity_period", parameter) {
                false => Finding::new(Status::Ok, path, format!("the {name} is valid until {date}")),
                true => {
                    let message =
                        format!("the {name} is valid until {date}, {passed} % of its time have passed: rotate it");
                    Finding::new(Status::Critical, path, message)
                }
            });
        }
    }
    Ok(findings)
}

async fn check_hardware_root(mount: &Mount) -> Findings {
    let mut findings = Vec::new();
    for issuer in &mount.issuers {
        if !issuer.parse_certificate().is_ok_and(|read| is_root(&read)) {
            continue;
        }
        let key = mount.get_absolute(&issuer.path).await?;
        let key = key.get("key_id").and_then(Value::as_str).unwrap_or_default();
        let key = if key.is_empty() { ApiSecret::default() } else { mount.get(&format!("key/{key}")).await? };
        findings.push(match key.get("managed_key_id").is_some() || key.get("managed_key_name").is_some() {
            true => Finding::new(Status::Ok, &issuer.path, "the key of this root is in a KMS or HSM"),
            false => Finding::new(Status::Informational, &issuer.path, "the key of this root is not in a KMS or HSM"),
        });
    }
    if findings.is_empty() {
        findings.push(Finding::new(Status::NotApplicable, format!("{}/issuers", mount.path), "there is no root here"));
    }
    Ok(findings)
}

async fn check_root_issued_leaves(mount: &Mount, settings: &Settings) -> Findings {
    let path = format!("{}/certs", mount.path);
    let own =
        mount.issuers.iter().filter_map(|issuer| Some((&issuer.path, issuer.parse_certificate().ok()?, Vec::new())));
    let mut roots: Vec<(&String, X509Certificate<'_>, Vec<String>)> =
        own.filter(|(_, read, _)| is_root(read)).collect();
    let count = usize::try_from(settings.number("root_issued_leaves", "certs_to_fetch")).unwrap_or(usize::MAX);
    if !roots.is_empty() {
        for serial in mount.list("certs").await?.into_iter().take(count) {
            let answer = mount.get(&format!("cert/{serial}")).await?;
            let Some(der) = answer.get("certificate").and_then(Value::as_str).and_then(pem_to_der) else { continue };
            let Ok((_, leaf)) = X509Certificate::from_der(&der) else { continue };
            let root = roots.iter_mut().find(|(_, root, _)| !leaf.is_ca() && has_signed(root, &leaf));
            if let Some((_, _, serials)) = root {
                serials.push(serial);
            }
        }
    }
    let findings: Vec<Finding> = roots
        .iter()
        .filter(|(_, _, serials)| !serials.is_empty())
        .map(|(root, _, serials)| {
            let (first, more) = (&serials[0], serials.len() - 1);
            let others = if more == 0 { String::new() } else { format!(" and {more} others") };
            let message = format!(
                "this root has issued {first}{others} directly: use an intermediate CA, which can be replaced more easily"
            );
            Finding::new(Status::Warning, root, message)
        })
        .collect();
    Ok(match findings.is_empty() {
        true => vec![Finding::new(Status::Ok, path, "no root has issued certificates other than those of CAs")],
        false => findings,
    })
}

/// Returns a finding for each role that `problem` describes.
async fn check_roles(
    mount: &Mount,
    allowed: &[&str],
    problem: impl Fn(&Map<String, Value>) -> Option<(Status, String)>,
) -> Findings {
    let mut findings = Vec::new();
    for (name, role) in mount.read_roles().await? {
        if let Some((status, message)) = problem(&role).filter(|_| !allowed.contains(&name.as_str())) {
            findings.push(Finding::new(status, format!("{}/roles/{name}", mount.path), message));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::new(Status::Ok, format!("{}/roles", mount.path), "no role has this problem"));
    }
    Ok(findings)
}

async fn check_role_localhost(mount: &Mount) -> Findings {
    check_roles(mount, &[], |role| {
        let domains = string_list(role.get("allowed_domains"));
        let message = "allows localhost besides its domains: set allow_localhost=false unless this is intended";
        (role.get("allow_localhost") == Some(&true.into()) && !domains.is_empty())
            .then(|| (Status::Warning, message.to_string()))
    })
    .await
}

async fn check_role_wildcards(mount: &Mount, settings: &Settings) -> Findings {
    let is_on = |role: &Map<String, Value>, field: &str| role.get(field) == Some(&true.into());
    check_roles(mount, &settings.names("role_allows_glob_wildcards", "allowed_roles"), |role| {
        let message = "allows both glob domains and wildcard certificates, which together allow more names than expected: \
                       set allow_glob_domains=false or allow_wildcard_certificates=false";
        (is_on(role, "allow_glob_domains") && is_on(role, "allow_wildcard_certificates"))
            .then(|| (Status::Warning, message.to_string()))
    })
    .await
}

async fn check_role_no_store(mount: &Mount, settings: &Settings) -> Findings {
    let crl = mount.get("config/crl").await?;
    let status = match crl.get("auto_rebuild") == Some(&true.into()) {
        true => Status::Informational,
        false => Status::Warning,
    };
    check_roles(mount, &settings.names("role_no_store_false", "allowed_roles"), |role| {
        let message = "stores every certificate: with many short-lived ones set no_store=true, or run tidy regularly";
        (role.get("no_store") == Some(&false.into())).then(|| (status, message.to_string()))
    })
    .await
}

/// Parameters that are no secrets.
const OPEN_REQUEST: &[&str] = &[
    "csr",
    "certificate",
    "issuer_ref",
    "common_name",
    "alt_names",
    "other_sans",
    "ip_sans",
    "uri_sans",
    "ttl",
    "not_after",
    "serial_number",
    "key_type",
    "private_key_format",
    "managed_key_name",
    "managed_key_id",
    "ou",
    "organization",
    "country",
    "locality",
    "province",
    "street_address",
    "postal_code",
    "permitted_dns_domains",
    "policy_identifiers",
    "ext_key_usage_oids",
];
const OPEN_RESPONSE: &[&str] = &["certificate", "issuing_ca", "serial_number", "error", "ca_chain"];

/// Parameters that contain private keys.
const SECRET: &[&str] = &["private_key", "pem_bundle"];

async fn check_audit_visibility(mount: &Mount, settings: &Settings) -> Findings {
    let tuning = mount.read_tuning().await?;
    let ignored = settings.names("audit_visibility", "ignored_parameters");
    let mut findings = Vec::new();
    for (part, open) in [("request", OPEN_REQUEST), ("response", OPEN_RESPONSE)] {
        let setting = format!("audit_non_hmac_{part}_keys");
        let shown = string_list(tuning.get(&setting));
        let hidden: Vec<&str> = open
            .iter()
            .copied()
            .filter(|name| !shown.iter().any(|shown| shown == name) && !ignored.contains(name))
            .collect();
        if !hidden.is_empty() {
            let message =
                format!("the audit log hides {}, which are no secrets: add them to {setting}", hidden.join(", "));
            findings.push(Finding::new(Status::Informational, mount.tuning_path(), message));
        }
        for secret in SECRET.iter().filter(|name| shown.iter().any(|shown| shown == *name) && !ignored.contains(name)) {
            let message =
                format!("the audit log shows {secret}, which contains private keys: remove it from {setting}");
            findings.push(Finding::new(Status::Warning, mount.tuning_path(), message));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::new(
            Status::Ok,
            mount.tuning_path(),
            "the audit log shows all fields that are no secrets",
        ));
    }
    Ok(findings)
}

/// Returns the strings of a list, or of a text with commas.
fn string_list(value: Option<&Value>) -> Vec<String> {
    match value {
        Some(Value::String(text)) => split_list(text).map(String::from).collect(),
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).map(String::from).collect(),
        _ => Vec::new(),
    }
}

fn missing_names<'a>(given: &[String], needed: &[&'a str]) -> Vec<&'a str> {
    needed.iter().copied().filter(|name| !given.iter().any(|given| given.eq_ignore_ascii_case(name))).collect()
}

async fn check_if_modified_since(mount: &Mount) -> Findings {
    let path = mount.tuning_path();
    if mount.is_own {
        return Ok(vec![Finding::new(Status::NotApplicable, path, "this server always sends the whole CA or CRL")]);
    }
    let tuning = mount.read_tuning().await?;
    let request =
        missing_names(&string_list(tuning.get("passthrough_request_headers")), &["If-Modified-Since"]).is_empty();
    let response = missing_names(&string_list(tuning.get("allowed_response_headers")), &["Last-Modified"]).is_empty();
    let message = "with the request header If-Modified-Since and the response header Last-Modified allowed, clients fetch only \
                   changed CAs and CRLs";
    Ok(vec![match (request, response) {
        (true, true) => Finding::new(Status::Ok, path, "clients can fetch only changed CAs and CRLs"),
        (false, false) => Finding::new(Status::Informational, path, message),
        _ => Finding::new(Status::Warning, path, format!("only one of two headers is allowed: {message}")),
    }])
}

async fn check_auto_tidy(mount: &Mount, settings: &Settings) -> Findings {
    let config = mount.get("config/auto-tidy").await?;
    let path = format!("{}/config/auto-tidy", mount.path);
    if config.get("enabled") != Some(&true.into()) {
        let message = "expired certificates stay in the storage: set enabled=true and tidy_cert_store=true";
        return Ok(vec![Finding::new(Status::Informational, path, message)]);
    }
    let mut findings = Vec::new();
    for field in ["interval_duration", "pause_duration"] {
        let value = config.get(field).and_then(parse_duration).unwrap_or_default();
        let limit = |name: &str| settings.duration("enable_auto_tidy", &format!("{field}_{name}"));
        let limits = [(Status::Critical, limit("critical")), (Status::Warning, limit("warning"))];
        let status = worst_status(|limit| value >= *limit, &limits);
        if status != Status::Ok {
            findings.push(Finding::new(status, &path, format!("{field} is long ({value:?}): certificates pile up")));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::new(Status::Ok, path, "the server deletes expired certificates regularly"));
    }
    Ok(findings)
}

async fn check_last_tidy(mount: &Mount, settings: &Settings) -> Findings {
    let status = mount.get("tidy-status").await?;
    let path = format!("{}/tidy-status", mount.path);
    let finished = status.get("time_finished").and_then(Value::as_str).and_then(UnixTime::parse_rfc3339);
    let Some(finished) = finished.filter(|time| time.seconds() > 0) else {
        let message = "tidy has never finished here: run it, or enable auto-tidy";
        return Ok(vec![Finding::new(Status::Critical, path, message)]);
    };
    let age = mount.now.since(finished);
    let limit = |name| settings.duration("tidy_last_run", name);
    let limits = [(Status::Critical, limit("last_run_critical")), (Status::Warning, limit("last_run_warning"))];
    let message = format!("tidy last finished at {}", finished.rfc3339());
    Ok(vec![Finding::new(worst_status(|limit| age >= *limit, &limits), path, message)])
}

async fn check_certificate_count(mount: &Mount, settings: &Settings) -> Findings {
    let status = mount.get("tidy-status").await.unwrap_or_default();
    let count = match status.get("current_cert_store_count").and_then(Value::as_u64) {
        Some(count) => count,
        None => mount.list("certs").await?.len() as u64,
    };
    let limit = |name| settings.number("too_many_certs", name);
    let limits = [(Status::Critical, limit("count_critical")), (Status::Warning, limit("count_warning"))];
    let found = worst_status(|limit| count >= *limit, &limits);
    let remedy =
        if found == Status::Ok { "" } else { ": run tidy, issue for shorter times, or set no_store=true in roles" };
    Ok(vec![Finding::new(found, format!("{}/certs", mount.path), format!("{count} certificates are stored{remedy}"))])
}

async fn check_acme_enabled(mount: &Mount) -> Findings {
    let config = mount.get("config/acme").await?;
    let path = format!("{}/config/acme", mount.path);
    if config.get("enabled") != Some(&true.into()) {
        let only_roots = mount.issuers.iter().all(|issuer| issuer.parse_certificate().is_ok_and(|read| is_root(&read)));
        return Ok(vec![match only_roots {
            true => Finding::new(Status::NotApplicable, path, "this mount has only roots, which need no ACME"),
            false => {
                Finding::new(Status::Informational, path, "with ACME, clients renew their certificates themselves")
            }
        }]);
    }
    let cluster = mount.get("config/cluster").await?;
    let url = cluster.get("path").and_then(Value::as_str).unwrap_or_default();
    Ok(vec![match url.starts_with("https://") {
        true => Finding::new(Status::Ok, path, "ACME is enabled"),
        false => {
            let message = "ACME is enabled, but does not work until path is the https URL of this mount";
            Finding::new(Status::Warning, format!("{}/config/cluster", mount.path), message)
        }
    }])
}

async fn check_acme_headers(mount: &Mount) -> Findings {
    let path = mount.tuning_path();
    if mount.is_own {
        return Ok(vec![Finding::new(Status::NotApplicable, path, "this server always sends the headers of ACME")]);
    }
    if mount.get("config/acme").await?.get("enabled") != Some(&true.into()) {
        return Ok(vec![Finding::new(Status::NotApplicable, path, "ACME is not enabled")]);
    }
    let allowed = string_list(mount.read_tuning().await?.get("allowed_response_headers"));
    let missing = missing_names(&allowed, &["Replay-Nonce", "Link", "Location"]);
    Ok(vec![match missing.is_empty() {
        true => Finding::new(Status::Ok, path, "the response headers of ACME are allowed"),
        false => {
            let message = format!("ACME does not work until allowed_response_headers has {}", missing.join(", "));
            Finding::new(Status::Warning, path, message)
        }
    }])
}
