//! Reads the subject, names, key usages and validity of a certificate from a request.

use std::collections::BTreeSet;
use std::time::Duration;

use x509_cert::der::DateTime;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::flagset::FlagSet;
use x509_cert::ext::pkix::KeyUsages;
use x509_cert::name::Name;

use super::certificate::{
    AltNames, COMMON_NAME, COUNTRY, LOCALITY, ORGANIZATION, POSTAL_CODE, PROVINCE, SERIAL, STREET, Subject, UNIT,
    USER_ID, ValidityPeriod,
};
use super::encoded::OriginalDer;
use super::names;
use super::role::Role;
use holdfast_backend::Call;
use holdfast_backend::lifetime::limit_lifetime;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

/// Returns the subject of a CA, from the request alone.
pub(super) fn ca_subject(request: &Request) -> Result<Subject> {
    let list = |field: &str| Ok::<_, Error>(request.list(field)?.unwrap_or_default());
    let text = |field: &str| Ok::<_, Error>(request.text(field)?.filter(|text| !text.is_empty()).into_iter().collect());
    Ok(Subject(vec![
        (COUNTRY, list("country")?),
        (PROVINCE, list("province")?),
        (LOCALITY, list("locality")?),
        (STREET, list("street_address")?),
        (POSTAL_CODE, list("postal_code")?),
        (ORGANIZATION, list("organization")?),
        (UNIT, list("ou")?),
        (COMMON_NAME, text("common_name")?),
        (SERIAL, text("serial_number")?),
    ]))
}

/// Encodes the subject of a CA. If an `earlier` subject of its key has the same values, it is used unchanged: in another
/// order, a renewed or cross-signed CA would not match the certificates that it has issued.
pub(super) fn encode_ca_subject(request: &Request, earlier: Vec<OriginalDer<Name>>) -> Result<OriginalDer<Name>> {
    let name = ca_subject(request)?.to_name()?;
    let has_same_values =
        |other: &OriginalDer<Name>| other.0.len() == name.0.len() && name.0.iter().all(|part| other.0.contains(part));
    let found = earlier.into_iter().find(has_same_values);
    found.map_or_else(|| OriginalDer::new(name), Ok)
}

/// Returns the subject of a certificate, from its role.
pub(super) fn leaf_subject(role: &Role, common_name: &str, serial: Option<String>, user_ids: Vec<String>) -> Subject {
    let mut parts = vec![
        (COUNTRY, role.country.clone()),
        (PROVINCE, role.province.clone()),
        (LOCALITY, role.locality.clone()),
        (STREET, role.street_address.clone()),
        (POSTAL_CODE, role.postal_code.clone()),
        (ORGANIZATION, role.organization.clone()),
        (UNIT, role.ou.clone()),
        (COMMON_NAME, (!common_name.is_empty()).then(|| common_name.to_string()).into_iter().collect()),
        (SERIAL, serial.into_iter().collect()),
    ];
    if role.has_vault_subject_order {
        parts.extend(user_ids.into_iter().map(|id| (USER_ID, vec![id])));
    } else {
        let order = [COUNTRY, ORGANIZATION, UNIT, LOCALITY, PROVINCE, STREET, POSTAL_CODE, COMMON_NAME, SERIAL];
        parts.sort_by_key(|(oid, _)| order.iter().position(|other| other == oid));
        parts.push((USER_ID, user_ids));
    }
    if role.separate_ou
        && let Some(at) = parts.iter().position(|(oid, _)| *oid == UNIT)
    {
        parts.splice(at..=at, role.ou.iter().map(|unit| (UNIT, vec![unit.clone()])));
    }
    Subject(parts)
}

/// Returns the alternative names of a request: `alt_names`, `ip_sans`, `uri_sans` and `other_sans`. `own` is the common
/// name, if it belongs to them.
pub(super) fn parse_alt_names(request: &Request, own: Option<String>) -> Result<AltNames> {
    let list = |field: &str| Ok::<_, Error>(request.list(field)?.unwrap_or_default());
    let mut names = 0;
    for field in ["alt_names", "ip_sans", "uri_sans", "other_sans"] {
        names += list(field)?.len();
        if names > limits::ALT_NAMES {
            return Err(Error::field(field, &too_many_names_message()));
        }
    }
    let mut found = AltNames { uris: list("uri_sans")?, ..AltNames::default() };
    for name in own
        .into_iter()
        .chain(list("alt_names")?.iter().filter(|name| !name.trim().is_empty()).map(|name| names::to_ascii(name)))
    {
        if name.contains('@') { found.emails.push(name) } else { found.dns.push(name) }
    }
    remove_duplicates(&mut found.dns);
    remove_duplicates(&mut found.emails);
    for text in list("ip_sans")? {
        let address =
            text.parse().map_err(|_| Error::invalid(format!("the value {text:?} is not a valid IP address")))?;
        found.addresses.push(address);
    }
    found.others = parse_other_names(request)?;
    Ok(found)
}

/// Reads the field `other_sans`.
pub(super) fn parse_other_names(request: &Request) -> Result<Vec<(ObjectIdentifier, String)>> {
    let texts = request.list("other_sans")?.unwrap_or_default();
    if texts.len() > limits::ALT_NAMES {
        return Err(Error::field("other_sans", &too_many_names_message()));
    }
    let mut found = Vec::new();
    for text in texts {
        let wrong = || Error::invalid(format!("expected OID;UTF8:TEXT among other_sans, not {text:?}"));
        let (oid, value) = text.split_once(';').ok_or_else(wrong)?;
        let (kind, value) = value.split_once(':').ok_or_else(wrong)?;
        if !["utf8", "utf-8"].contains(&kind.to_ascii_lowercase().as_str()) {
            return Err(wrong());
        }
        found.push((oid.parse().map_err(|_| wrong())?, value.to_string()));
    }
    Ok(found)
}

pub(super) fn too_many_names_message() -> String {
    format!("a certificate may have at most {} alternative names", limits::ALT_NAMES)
}

/// Keeps the first of equal values, and their order.
pub(super) fn remove_duplicates<T: Clone + Ord>(values: &mut Vec<T>) {
    let mut seen = BTreeSet::new();
    values.retain(|value| seen.insert(value.clone()));
}

/// Reads key usages by Go's names, in any case, with or without their prefix.
pub(super) fn parse_key_usages(names: &[String]) -> FlagSet<KeyUsages> {
    let mut usages = FlagSet::default();
    for name in names {
        let name = name.to_ascii_lowercase();
        usages |= match name.strip_prefix("keyusage").unwrap_or(&name) {
            "digitalsignature" => KeyUsages::DigitalSignature.into(),
            "contentcommitment" => KeyUsages::NonRepudiation.into(),
            "keyencipherment" => KeyUsages::KeyEncipherment.into(),
            "dataencipherment" => KeyUsages::DataEncipherment.into(),
            "keyagreement" => KeyUsages::KeyAgreement.into(),
            "certsign" => KeyUsages::KeyCertSign.into(),
            "crlsign" => KeyUsages::CRLSign.into(),
            "encipheronly" => KeyUsages::EncipherOnly.into(),
            "decipheronly" => KeyUsages::DecipherOnly.into(),
            _ => FlagSet::default(),
        };
    }
    usages
}

/// Returns the extended key usages: from the role's flags, its names and its object identifiers.
pub(super) fn extended_usages(role: &Role) -> Result<Vec<ObjectIdentifier>> {
    const NAMES: [(&str, &str); 12] = [
        ("any", "2.5.29.37.0"),
        ("serverauth", "1.3.6.1.5.5.7.3.1"),
        ("clientauth", "1.3.6.1.5.5.7.3.2"),
        ("codesigning", "1.3.6.1.5.5.7.3.3"),
        ("emailprotection", "1.3.6.1.5.5.7.3.4"),
        ("ipsecendsystem", "1.3.6.1.5.5.7.3.5"),
        ("ipsectunnel", "1.3.6.1.5.5.7.3.6"),
        ("ipsecuser", "1.3.6.1.5.5.7.3.7"),
        ("timestamping", "1.3.6.1.5.5.7.3.8"),
        ("ocspsigning", "1.3.6.1.5.5.7.3.9"),
        ("microsoftservergatedcrypto", "1.3.6.1.4.1.311.10.3.3"),
        ("netscapeservergatedcrypto", "2.16.840.1.113730.4.1"),
    ];
    let flags = [
        (role.server_flag, "serverauth"),
        (role.client_flag, "clientauth"),
        (role.code_signing_flag, "codesigning"),
        (role.email_protection_flag, "emailprotection"),
    ];
    let named = flags.iter().filter(|(flag, _)| *flag).map(|(_, name)| name.to_string());
    let named = named.chain(role.ext_key_usage.iter().map(|name| name.to_ascii_lowercase()));
    let known = named.filter_map(|name| {
        let name = name.strip_prefix("extkeyusage").unwrap_or(&name);
        NAMES.iter().find(|(known, _)| *known == name).map(|(_, oid)| oid.to_string())
    });
    let mut usages = Vec::new();
    for oid in known.chain(role.ext_key_usage_oids.iter().cloned()) {
        let oid = oid.parse().map_err(|_| Error::invalid(format!("{oid:?} is not an object identifier")))?;
        usages.push(oid);
    }
    remove_duplicates(&mut usages);
    Ok(usages)
}

/// Seconds by which a certificate starts early, for clients whose clocks are behind.
const DEFAULT_BACKDATING: i64 = 30;

/// Limits for the validity of a certificate.
pub(super) struct ValidityBounds {
    pub default: Duration,
    pub longest: Duration,
    /// How long before now the validity starts; zero for the default.
    pub before: Duration,
    /// Whether `longest` also limits a request's `not_after`. An operator gives a CA any end.
    pub limits_end: bool,
}

/// Returns the requested validity, shortened to the limits, and a warning if it was shortened.
pub(super) fn requested_validity(
    call: &Call<'_>,
    bounds: &ValidityBounds,
    fixed: &str,
) -> Result<(ValidityPeriod, Option<String>)> {
    let (life, warning) = validity_in_mount(call.request, bounds, fixed, call.now)?;
    let wanted = Duration::from_secs(u64::try_from(life.to.saturating_sub(call.now.seconds())).unwrap_or(0));
    let granted = limit_lifetime(&*call.txn, wanted);
    match (granted < wanted).then(|| call.now.plus(granted).seconds()) {
        None => Ok((life, warning)),
        Some(to) if to < life.from => Err(Error::field("not_before", "is beyond the max_lease_ttl of the tenant")),
        Some(to) => Ok((
            ValidityPeriod { to, ..life },
            Some("The certificate ends after the max_lease_ttl of the tenant.".into()),
        )),
    }
}

fn validity_in_mount(
    request: &Request,
    bounds: &ValidityBounds,
    fixed: &str,
    now: UnixTime,
) -> Result<(ValidityPeriod, Option<String>)> {
    let from = match request.text("not_before")?.filter(|text| !text.is_empty()) {
        Some(text) => parse_time("not_before", &text)?,
        None if bounds.before.is_zero() => now.seconds() - DEFAULT_BACKDATING,
        None => now.seconds().saturating_sub(i64::try_from(bounds.before.as_secs()).unwrap_or(0)),
    };
    let asked = request.text("not_after")?.unwrap_or_default();
    let read = |text: &str| (!text.is_empty()).then(|| parse_time("not_after", text)).transpose();
    let (asked, fixed) = (read(&asked)?, read(fixed)?);
    let ttl = request.duration("ttl")?.filter(|ttl| !ttl.is_zero());
    // The role's own end is the operator's choice.
    let limit = fixed.or_else(|| asked.filter(|_| bounds.limits_end).map(|_| now.plus(bounds.longest).seconds()));
    if let Some(latest) = asked.into_iter().chain(limit).min() {
        // A client may ask for less than the role's fixed end.
        let to = ttl.filter(|_| asked.is_none()).map_or(latest, |ttl| latest.min(now.plus(ttl).seconds()));
        let warning = match asked {
            Some(asked) if asked > to && fixed.is_none() => {
                Some("not_after is beyond max_ttl, so max_ttl is used".into())
            }
            Some(asked) if asked > to => Some("not_after is later than the role's, so the role's is used".into()),
            Some(_) if ttl.is_some() => Some("ttl is ignored, because the request also has not_after".into()),
            _ => None,
        };
        return if to > from {
            Ok((ValidityPeriod { from, to }, warning))
        } else {
            Err(Error::invalid("not_after is before not_before"))
        };
    }
    let ttl = ttl.unwrap_or(bounds.default);
    let cut = ttl.min(bounds.longest);
    let text = |time| holdfast_base::duration::format_like_go(time);
    let warning = (ttl > cut).then(|| {
        format!("TTL \"{}\" is longer than permitted maxTTL \"{}\", so maxTTL is being used", text(ttl), text(cut))
    });
    let to = now.plus(cut).seconds();
    if to < from {
        return Err(Error::field("not_before", "the certificate would expire before this time"));
    }
    Ok((ValidityPeriod { from, to }, warning))
}

/// Reads a time, in seconds since 1970.
pub(super) fn parse_time(field: &str, text: &str) -> Result<i64> {
    // 9999-12-31T23:59:59Z, for certificates without an end, is too late for most types of times.
    let late = || i64::try_from(text.parse::<DateTime>().ok()?.unix_duration().as_secs()).ok();
    let read = UnixTime::parse_rfc3339(text).map(UnixTime::seconds).or_else(late);
    read.ok_or_else(|| Error::field(field, "expected a time such as 2030-01-02T03:04:05Z"))
}
