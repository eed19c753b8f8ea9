//! Imports the settings, the roles and the revocation lists of `cert` from Vault or OpenBao.

use std::collections::BTreeMap;

use x509_cert::crl::{CertificateList, RevokedCert, TbsCertList};
use x509_cert::der::asn1::{BitString, UtcTime};
use x509_cert::der::{self, Encode};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_parser::num_bigint::BigUint;

use super::crl_store::LISTS_MAX;
use super::login::ROLE;
use super::{Cert, crl_source, crl_store};
use holdfast_backend::import::kinds::{Caveat, Class, Kind, Transfer, login_objects, named, single};
use holdfast_backend::import::{Draft, ForeignLogin, Import, ImportError, ImportResult, Importer, Object};
use holdfast_backend::logical::Request;
use holdfast_backend::signature::ED25519;

const ROLE_NAMES: &[(&str, &str)] = &[
    ("AllowedCommonNames", "allowed_common_names"),
    ("AllowedDNSSANs", "allowed_dns_sans"),
    ("AllowedEmailSANs", "allowed_email_sans"),
    ("AllowedMetadataExtensions", "allowed_metadata_extensions"),
    ("AllowedNames", "allowed_names"),
    ("AllowedOrganizationalUnits", "allowed_organizational_units"),
    ("AllowedOrganizations", "allowed_organizations"),
    ("AllowedURISANs", "allowed_uri_sans"),
    ("Certificate", "certificate"),
    ("DisplayName", "display_name"),
    ("OcspCaCertificates", "ocsp_ca_certificates"),
    ("OcspEnabled", "ocsp_enabled"),
    ("OcspFailOpen", "ocsp_fail_open"),
    ("OcspMaxRetries", "ocsp_max_retries"),
    ("OcspQueryAllServers", "ocsp_query_all_servers"),
    ("OcspServersOverride", "ocsp_servers_override"),
    ("OcspThisUpdateMaxAge", "ocsp_this_update_max_age"),
    ("RequiredExtensions", "required_extensions"),
];

/// The metadata of a login that identifies its certificate. The old server has not kept the public key.
const CERTIFICATE_ID: [&str; 4] = ["serial_number", "authority_key_id", "subject_key_id", "common_name"];

/// Longest serial number, in decimal digits. RFC 5280 allows 20 bytes, which are 49 digits.
const SERIAL_DIGITS_MAX: usize = 100;

const ENDED_LISTS: &str =
    "seven days after the end of a CA's last CRL, its certificates cannot log in: keep the lists current";

pub(super) const KINDS: &[Kind] = &[
    Kind { restricts: true, ignored: &["ocsp_cache_size", "role_cache_size"], ..single("config") },
    Kind {
        class: Class::Crl,
        transfer: Transfer::ByHand("the API gives only the serial numbers of a CRL: write it again"),
        restricts: true,
        caveats: &[Caveat { applies: |_| true, advice: ENDED_LISTS }],
        ..named("crls", "CRLs")
    },
    Kind { defaults: &[("ocsp_max_retries", "4")], ..login_objects("certs", "roles") },
];

impl Importer for Cert {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        // Without one of the lists a revoked certificate could log in, so an error leaves the whole mount out.
        let keys = import.source.keys("crls/", "", LISTS_MAX + 1)?;
        if keys.len() > LISTS_MAX {
            return Err(ImportError::unusable(format!("the mount has more than {LISTS_MAX} revocation lists")));
        }
        if !keys.is_empty() {
            import.note_change("crls", ENDED_LISTS);
        }
        let mut lists = Draft::default();
        for key in &keys {
            add_list(import, &mut lists, key).map_err(|error| match error {
                ImportError::Unusable(reason) => ImportError::unusable(format!("{key}: {reason}")),
                failed => failed,
            })?;
        }
        import.store(lists)?;
        keys.iter().for_each(|_| import.count("revocation lists"));
        import.with_object("config", "config", |import, config| import.write(&Cert, "config", config))?;
        import.for_each_object("cert/", "certs/", "roles", |import, name, role| {
            let fields = role.without(&["Name"]).renamed(ROLE_NAMES).with_token_fields()?;
            import.write(&Cert, &format!("certs/{name}"), fields)
        })?;
        import.leave_out_unknown(&["config", "cert/", "crls/"])
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        let mut remembered = BTreeMap::from([(ROLE.to_string(), login.require("cert_name")?.to_lowercase())]);
        for name in CERTIFICATE_ID {
            remembered.extend(login.metadata.get(name).map(|value| (name.to_string(), value.clone())));
        }
        Ok(remembered)
    }
}

/// Returns whether an imported token was issued for the certificate whose login would have this metadata.
pub(super) fn is_same_certificate(remembered: &BTreeMap<String, String>, metadata: &BTreeMap<String, String>) -> bool {
    CERTIFICATE_ID.iter().all(|name| remembered.get(*name).is_some_and(|value| metadata.get(*name) == Some(value)))
}

fn add_list(import: &Import<'_>, lists: &mut Draft, key: &str) -> ImportResult<()> {
    let name = key.strip_prefix("crls/").filter(|name| !name.contains('/'));
    let name = name.ok_or_else(|| ImportError::unusable("the name contains a slash"))?;
    let stored = import.get_object(key)?.unwrap_or_default();
    stored.check_known(&["serials", "cdp"])?;
    let der = encode_list(&stored.object("serials")?)?;
    let source = stored.object("cdp")?;
    let (url, ends) = (source.text("url")?, source.time("valid_until")?);
    import.call(lists, &Request::internal(key), async |mut call| {
        if !url.is_empty() {
            crl_source::put(&mut call, name, &url, ends.map(|ends| ends.seconds()));
        }
        crl_store::put(&mut call, name, der.into()).await
    })
}

/// The old server keeps only the serial numbers of a list, and refuses them from any CA. They become a list without an
/// issuer and without a signature, which has the same effect.
fn encode_list(serials: &Object) -> ImportResult<Vec<u8>> {
    let unencodable = |error: der::Error| ImportError::unusable(format!("the list cannot be encoded: {error}"));
    let time = UtcTime::from_unix_duration(std::time::Duration::ZERO).map_err(unencodable)?.into();
    let entry = |digits: &String| {
        let number = Some(digits).filter(|digits| digits.len() <= SERIAL_DIGITS_MAX);
        let number = number.and_then(|digits| BigUint::parse_bytes(digits.as_bytes(), 10));
        let serial_number = number.and_then(|number| SerialNumber::new(&number.to_bytes_be()).ok());
        let serial_number = serial_number.ok_or_else(|| ImportError::unusable("a serial number is not valid"))?;
        Ok(RevokedCert { serial_number, revocation_date: time, crl_entry_extensions: None })
    };
    let revoked = serials.0.keys().map(entry).collect::<ImportResult<Vec<_>>>()?;
    let algorithm = AlgorithmIdentifierOwned { oid: ED25519, parameters: None };
    let tbs_cert_list = TbsCertList {
        version: x509_cert::Version::V2,
        signature: algorithm.clone(),
        issuer: Name::default(),
        this_update: time,
        next_update: None,
        revoked_certificates: (!revoked.is_empty()).then_some(revoked),
        crl_extensions: None,
    };
    let signature = BitString::from_bytes(&[]).map_err(unencodable)?;
    CertificateList { tbs_cert_list, signature_algorithm: algorithm, signature }.to_der().map_err(unencodable)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_backend::testing::TestMount;

    fn examples() -> Vec<Example> {
        Example::all(crate::EXAMPLES, "auth/cert/")
    }

    fn connect(mount: &mut TestMount<Cert>, certificate: &Value) {
        mount.client.certificates = vec![pem::parse(certificate.as_str().unwrap()).unwrap().into_contents()].into();
    }

    #[test]
    fn revoked_certificates_stay_refused() {
        for example in examples() {
            let (mut mount, _) = example.import(Cert, &[]);
            example.assert_same_answers(&mut mount);
            connect(&mut mount, &example.facts["good"]);
            mount.login("login", json!({ "name": "ca" })).unwrap();
            connect(&mut mount, &example.facts["bad"]);
            for list in ["crls/given", "crls/fetched"] {
                assert!(mount.login("login", json!({ "name": "ca" })).is_err());
                mount.run(holdfast_backend::logical::Operation::Delete, list, json!({})).unwrap();
            }
            mount.login("login", json!({ "name": "ca" })).unwrap();
        }
    }

    #[test]
    fn a_list_with_a_url_is_fetched_again() {
        for example in examples() {
            let (mut mount, _) = example.import(Cert, &[]);
            mount.now = mount.now.plus(std::time::Duration::from_secs(24 * 3600));
            assert_eq!(mount.due_intents().unwrap()[0].0["list"], "fetched");
        }
    }

    #[test]
    fn an_unreadable_list_leaves_the_mount_out() {
        for mut example in examples() {
            example.set("crls/given", "/serials/x", json!({}));
            let imported = TestMount::new(Cert).import(example.product, &example.mount, &example.records);
            assert_eq!(imported.unwrap_err(), ImportError::unusable("crls/given: a serial number is not valid"));
        }
    }

    #[test]
    fn an_old_token_is_renewed_only_with_its_certificate() {
        for mut example in examples() {
            example.set("config", "/disable_binding", json!(false));
            example.records.retain(|key, _| !key.starts_with("crls/"));
            let (mut mount, _) = example.import(Cert, &[]);
            connect(&mut mount, &example.facts["good"]);
            let metadata = mount.login("login", json!({ "name": "ca" })).unwrap().metadata;
            let remembered = example.import_login(&Cert, &json!({}), &json!(metadata));
            mount.renew(&remembered).unwrap();
            connect(&mut mount, &example.facts["bad"]);
            assert!(mount.renew(&remembered).is_err());
        }
    }
}
