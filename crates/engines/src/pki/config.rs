//! `config/`: settings of the mount.

use serde_json::{Map, Value, json};

use super::authority::Authority;
use super::issuers::update_urls;
use super::role::merge_request_fields;
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Operation, Response, Result};
use holdfast_base::limits;

/// Changes the default issuer to the given one, or else to the issuer named `next`.
pub(super) async fn replace_default_issuer(call: Call<'_>) -> Result<Response> {
    let reference = call.request.text("default")?.unwrap_or_default();
    let mut authority = Authority::load(call.txn).await?;
    authority.default_issuer = authority.issuer(&reference)?.0.to_string();
    authority.store(call.txn);
    Ok(Response::data(issuer_settings_json(&authority)))
}

fn issuer_settings_json(authority: &Authority) -> Value {
    json!({ "default": authority.default_issuer, "default_follows_latest_issuer": authority.follows_latest })
}

/// Returns or changes the settings that `what` names.
pub(super) async fn serve(call: Call<'_>, what: &str) -> Result<Response> {
    let request = call.request;
    let writes = request.operation != Operation::Read;
    let mut authority = Authority::load(call.txn).await?;
    let mut warnings = Vec::new();
    if writes {
        match what {
            "issuers" => {
                if let Some(reference) = request.text("default")? {
                    authority.default_issuer = authority.issuer(&reference)?.0.to_string();
                }
                authority.follows_latest =
                    request.flag("default_follows_latest_issuer")?.unwrap_or(authority.follows_latest);
            }
            "keys" => {
                let reference = request.text("default")?.unwrap_or_default();
                authority.default_key = authority.key(&reference)?.0.to_string();
            }
            "urls" => {
                authority.url_templates = request.flag("enable_templating")?.unwrap_or(authority.url_templates);
                authority.urls = update_urls(request, authority.urls.clone(), authority.url_templates)?;
            }
            "cluster" => {
                let url = |field: &str| match request.text(field)? {
                    Some(text) if holdfast_outbound::Address::parse(&text).is_err() || !text.starts_with("http") => {
                        Err(Error::field(field, "expected a URL such as https://vault.example.com/v1/pki"))
                    }
                    given => Ok(given),
                };
                authority.cluster_path = url("path")?.unwrap_or(authority.cluster_path);
                authority.cluster_aia_path = url("aia_path")?.unwrap_or(authority.cluster_aia_path);
            }
            _ => {
                let mut fields = crl_settings_json(&authority);
                merge_request_fields(&mut fields, request)?;
                for field in ["expiry", "auto_rebuild_grace_period", "delta_rebuild_interval", "ocsp_expiry"] {
                    if fields[field] == "" {
                        // A missing field gets its default.
                        fields.remove(field);
                    } else if fields[field].as_str().and_then(holdfast_base::duration::parse).is_none() {
                        return Err(Error::invalid(format!("given {field} could not be decoded")));
                    }
                }
                let earlier_limit = authority.crl.max_crl_entries;
                authority.crl = serde_json::from_value(Value::Object(fields))
                    .map_err(|error| Error::invalid(format!("invalid settings: {error}")))?;
                let most = limits::PKI_REVOKED as i64;
                match request.integer("max_crl_entries")? {
                    Some(0) => authority.crl.max_crl_entries = earlier_limit,
                    Some(given) if given < -1 => {
                        return Err(Error::field("max_crl_entries", "expected a number from 1, or -1"));
                    }
                    Some(given) if given > most => {
                        warnings.push(format!(
                            "max_crl_entries is above the server's limit: a CRL has at most {most} entries"
                        ));
                    }
                    _ => {}
                }
                if authority.crl.enable_delta && !authority.crl.auto_rebuild {
                    let text = "Delta CRLs cannot be enabled when auto rebuilding is disabled as the complete CRL is \
                                always regenerated!";
                    return Err(Error::invalid(text));
                }
            }
        }
        authority.store(call.txn);
    }
    let shown = match what {
        "issuers" => issuer_settings_json(&authority),
        "keys" => json!({ "default": authority.default_key }),
        "urls" => json!({
            "issuing_certificates": authority.urls.issuing,
            "crl_distribution_points": authority.urls.crl,
            "delta_crl_distribution_points": authority.urls.delta_crl,
            "ocsp_servers": authority.urls.ocsp,
            "enable_templating": authority.url_templates,
        }),
        "cluster" => json!({ "path": authority.cluster_path, "aia_path": authority.cluster_aia_path }),
        _ => Value::Object(crl_settings_json(&authority)),
    };
    Ok(Response { warnings, ..Response::data(shown) })
}

fn crl_settings_json(authority: &Authority) -> Map<String, Value> {
    let shown = serde_json::to_value(&authority.crl).unwrap_or_default();
    shown.as_object().cloned().unwrap_or_default()
}
