//! Compares the claims of a verified token with the conditions of a role.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Map, Value};

use super::config::Config;
use super::role::Role;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::glob::GlobSet;

/// Accepted difference between the clocks of the issuer and of this server, if the role sets none.
const SKEW: Duration = Duration::from_secs(60);

/// For a token with an issue time only: how long before and after that time the token is valid.
const LEEWAY: Duration = Duration::from_secs(150);

/// # Errors
/// 400 with the name of the claim that does not match, but without its value.
pub(super) fn check(claims: &Map<String, Value>, role: &Role, config: &Config, now: UnixTime) -> Result<()> {
    check_time(claims, role, now)?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    check_issuer(text("iss"), config)?;
    if !role.bound_subject.is_empty() && text("sub") != role.bound_subject {
        return Err(invalid_claims("the subject is not the bound one"));
    }
    let audiences = claim_strings(claims.get("aud"));
    match (role.bound_audiences.is_empty(), audiences.is_empty()) {
        // The token was issued for an audience, and the role does not say that this server is one.
        (true, false) => return Err(invalid_claims("audience claim found in JWT but no audiences bound to the role")),
        (false, _) if BTreeSet::from_iter(&audiences).is_disjoint(&BTreeSet::from_iter(&role.bound_audiences)) => {
            return Err(invalid_claims("the audience is none of the bound ones"));
        }
        _ => {}
    }
    for (name, allowed) in &role.bound_claims {
        let found = find_claim(claims, name).ok_or_else(|| invalid_claims(&format!("claim {name:?} is missing")))?;
        let found = match found {
            Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        if !matches_bound_claim(allowed, found, role.globs) {
            return Err(invalid_claims(&format!("claim {name:?} does not match any associated bound claim values")));
        }
    }
    Ok(())
}

/// Providers sign for all their tenants with the same keys, so a signature alone does not tell the issuer.
fn check_issuer(issuer: &str, config: &Config) -> Result<()> {
    let (discovered, _) = super::keys::split_discovery_url(&config.oidc_discovery_url);
    let (expected, fits) = match config.bound_issuer.as_str() {
        "" => {
            let issuer = issuer.trim_end_matches('/');
            let is_same_tenant = entra_tenant(issuer).is_some_and(|tenant| Some(tenant) == entra_tenant(discovered));
            (discovered, discovered.is_empty() || issuer == discovered || is_same_tenant)
        }
        bound => (bound, issuer == bound),
    };
    let shown = || issuer.chars().take(ISSUER_SHOWN).collect::<String>();
    if fits {
        Ok(())
    } else {
        Err(invalid_claims(&format!("the issuer is {:?}, not {expected:?} (bound_issuer)", shown())))
    }
}

/// Longest part of a token's issuer that an error repeats.
const ISSUER_SHOWN: usize = 256;

/// Returns the tenant of an issuer of Entra, which names it differently in the two versions of its tokens.
fn entra_tenant(issuer: &str) -> Option<&str> {
    let (host, path) = issuer.strip_prefix("https://")?.split_once('/')?;
    match host {
        "sts.windows.net" | "sts.chinacloudapi.cn" => Some(path),
        "login.microsoftonline.com" | "login.microsoftonline.us" | "login.partner.microsoftonline.cn" => {
            path.strip_suffix("/v2.0")
        }
        _ => None,
    }
}

fn check_time(claims: &Map<String, Value>, role: &Role, now: UnixTime) -> Result<()> {
    let moment = |name: &str| match claims.get(name).filter(|value| !value.is_null()).map(Value::as_f64) {
        Some(None) => Err(invalid_claims(&format!("claim {name:?} is not a number"))),
        seconds => Ok(seconds.flatten().map(|seconds| seconds as i64)),
    };
    let seconds = |own: Option<Duration>, usual: Duration| own.unwrap_or(usual).as_secs() as i64;
    let skew = seconds(role.clock_skew_leeway, SKEW);
    let (issued, begins, ends) = (moment("iat")?, moment("nbf")?, moment("exp")?);
    if issued.or(begins).or(ends).is_none() {
        return Err(invalid_claims("no issued at (iat), not before (nbf), or expiration time (exp) claims in token"));
    }
    let later = seconds(role.expiration_leeway, LEEWAY);
    let ends = ends.or(begins.max(issued).map(|at| at.saturating_add(later)));
    let earlier = seconds(role.not_before_leeway, LEEWAY);
    let begins = begins.or(issued.map(|at| at.saturating_sub(earlier)));
    let now = now.seconds();
    if ends.is_some_and(|ends| ends.saturating_add(skew) <= now) {
        return Err(invalid_claims("token is expired (exp)"));
    }
    if begins.is_some_and(|begins| begins.saturating_sub(skew) > now) {
        return Err(invalid_claims("token is not yet valid (nbf)"));
    }
    if issued.is_some_and(|issued| issued.saturating_sub(earlier).saturating_sub(skew) > now) {
        return Err(invalid_claims("token was issued in the future (iat)"));
    }
    Ok(())
}

/// The claim with this name. A name that begins with a slash is a JSON pointer.
pub(super) fn find_claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    match name.strip_prefix('/') {
        None => claims.get(name),
        Some(rest) => {
            let (first, below) = rest.split_once('/').map_or((rest, None), |(first, below)| (first, Some(below)));
            let found = claims.get(&first.replace("~1", "/").replace("~0", "~"))?;
            below.map_or(Some(found), |below| found.pointer(&format!("/{below}")))
        }
    }
}

/// The texts of a claim that is either a list or a single text.
pub(super) fn claim_strings(claim: Option<&Value>) -> Vec<String> {
    match claim {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Array(values)) => values.iter().filter_map(|value| value.as_str().map(String::from)).collect(),
        _ => Vec::new(),
    }
}

/// The metadata that the role takes from the claims.
pub(super) fn claims_to_metadata(claims: &Map<String, Value>, role: &Role) -> Result<BTreeMap<String, String>> {
    let mut metadata = BTreeMap::new();
    for (claim, name) in &role.claim_mappings {
        match find_claim(claims, claim) {
            None | Some(Value::Null) => {}
            Some(Value::String(text)) => drop(metadata.insert(name.clone(), text.clone())),
            Some(value @ (Value::Bool(_) | Value::Number(_))) => drop(metadata.insert(name.clone(), value.to_string())),
            Some(_) => {
                return Err(invalid_claims(&format!("claim {claim:?} is neither a text, a number nor a boolean")));
            }
        }
    }
    Ok(metadata)
}

/// Returns whether one of the found values is allowed. Both lists may be long.
fn matches_bound_claim(allowed: &[Value], found: &[Value], globs: bool) -> bool {
    let patterns = GlobSet::new(allowed.iter().filter(|_| globs).filter_map(Value::as_str), found.len());
    let allowed = BTreeSet::from_iter(allowed.iter().map(ClaimValue::of));
    found.iter().any(|value| {
        allowed.contains(&ClaimValue::of(value))
            || match value {
                Value::String(text) => patterns.matches(text),
                // The command line sends `true` as a text.
                Value::Bool(flag) => allowed.contains(&ClaimValue::Text(if *flag { "true" } else { "false" })),
                _ => false,
            }
    })
}

/// A value in the form for comparisons.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ClaimValue<'a> {
    Text(&'a str),
    /// The bits of a float: some issuers write 12 as `12.0`.
    SmallNumber(u64),
    /// Large numbers must be equal as texts, because a float would round them.
    Json(String),
}

impl ClaimValue<'_> {
    fn of(value: &Value) -> ClaimValue<'_> {
        match (value, value.as_f64().filter(|number| number.abs() < 1e15)) {
            (Value::String(text), _) => ClaimValue::Text(text),
            // The addition turns -0 into 0.
            (_, Some(number)) => ClaimValue::SmallNumber((number + 0.0).to_bits()),
            (_, None) => ClaimValue::Json(value.to_string()),
        }
    }
}

pub(super) fn invalid_claims(reason: &str) -> Error {
    Error::invalid(format!("error validating token: {reason}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A comparison of each pair would take minutes.
    #[test]
    fn many_bound_values_meet_many_claim_values() {
        let texts =
            |shape: &str| Vec::from_iter((0..40_000).map(|number| json!(shape.replace('#', &number.to_string()))));
        let (allowed, mut found) = (texts("repo:company/*-#"), texts("repo:company/app-#x"));
        assert!(!matches_bound_claim(&allowed, &found, true));
        found.push(json!("repo:company/app-39999"));
        assert!(matches_bound_claim(&allowed, &found, true) && !matches_bound_claim(&allowed, &found, false));
    }

    #[test]
    fn values_match_by_their_meaning() {
        for (allowed, found, matches) in [
            (json!(12), json!(12.0), true),
            (json!(0), json!(-0.0), true),
            (json!("12"), json!(12), false),
            (json!(9_007_199_254_740_993_u64), json!(9_007_199_254_740_992_u64), false),
            (json!("true"), json!(true), true),
            (json!(true), json!("true"), false),
            (json!("null"), json!(null), false),
        ] {
            let shown = format!("{allowed} {found}");
            assert_eq!(matches_bound_claim(&[allowed], &[found], true), matches, "{shown}");
        }
    }
}
