//! Imports a PKI mount from Vault or OpenBao. Issuers and keys keep their ids. The CRLs are built again, with higher
//! numbers.

use std::time::Duration;

use serde_json::{Value, json};
use x509_cert::Certificate;
use x509_cert::serial_number::SerialNumber;

use super::authority::{Authority, format_serial, subject_key_id};
use super::certificate::{Urls, format_key_id};
use super::encoded::OriginalDer;
use super::key_pair::PkiKeyPair;
use super::{Pki, ROLES, acme, crl, issuers, store};
use holdfast_backend::import::kinds::{
    Caveat, Class, Kind, Shape, Transfer, named, setting_by_hand, single, text, unserved,
};
use holdfast_backend::import::{Draft, ForeignLease, Import, ImportError, ImportResult, Importer, Object, run_now};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

/// The CA of a mount from before it had several issuers. The old server converts it, and then writes [`CONVERTED`].
const SINGLE_CA: &str = "config/ca_bundle";
const CONVERTED: &str = "config/legacyMigrationBundleLog";

/// Go's numbers for the signature algorithms of EC keys.
const ECDSA_ALGORITHMS: [(i64, &str); 3] = [(10, "ECDSAWithSHA256"), (11, "ECDSAWithSHA384"), (12, "ECDSAWithSHA512")];

const KNOWN_KEYS: &[&str] = &[
    SINGLE_CA,
    CONVERTED,
    "acme/",
    "ca",
    "certs/",
    "config/acme",
    "config/auto-tidy",
    "config/auto-tidy-last-run",
    "config/cluster",
    "config/crl",
    "config/issuer/",
    "config/issuers",
    "config/key/",
    "config/keys",
    "crl",
    "crls/",
    "delta-wal/",
    "revoked/",
    "role/",
    "unified-crls/",
    "unified-delta-wal/",
    "urls",
];

/// The stored bits of an issuer's uses.
const USAGE_BITS: [(u64, &str); 3] = [(2, "issuing-certificates"), (4, "crl-signing"), (8, "ocsp-signing")];

/// Go's numbers of the signature algorithms for RSA keys. Other keys have only one algorithm.
const RSA_ALGORITHMS: [(i64, &str); 6] = [
    (4, "SHA256WithRSA"),
    (5, "SHA384WithRSA"),
    (6, "SHA512WithRSA"),
    (13, "SHA256WithRSAPSS"),
    (14, "SHA384WithRSAPSS"),
    (15, "SHA512WithRSAPSS"),
];

const ROLE_NAMES: &[(&str, &str)] = &[
    ("lease", "ttl"),
    ("lease_max", "max_ttl"),
    ("ttl_duration", "ttl"),
    ("max_ttl_duration", "max_ttl"),
    ("allowed_domains_list", "allowed_domains"),
    ("key_usage_list", "key_usage"),
    ("extended_key_usage_list", "ext_key_usage"),
    ("ou_list", "ou"),
    ("organization_list", "organization"),
    ("issuer", "issuer_ref"),
];

/// Flags that are true in a new role, but false if a stored role lacks them.
const ROLE_FLAGS: [&str; 6] =
    ["allow_ip_sans", "allow_localhost", "client_flag", "server_flag", "use_csr_common_name", "use_csr_sans"];

/// Settings of the automatic tidy for records that do not exist here.
const UNUSED_TIDY_FIELDS: &[&str] = &[
    "revocation_queue_safety_buffer",
    "tidy_cert_metadata",
    "tidy_cmpv2_nonce_store",
    "tidy_cross_cluster_revoked_certs",
    "tidy_revocation_queue",
];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        shape: Shape::ById { at: "issuer", labels: &["certificate"], named_at: None },
        transfer: Transfer::ByHand(
            "the API gives no private key: import the CA from your own copy, or create a new one",
        ),
        optional: &["revocation_signature_algorithm"],
        ..named("issuers", "issuers")
    },
    Kind {
        shape: Shape::ById { at: "key", labels: &["subject_key_id"], named_at: None },
        transfer: Transfer::Skip,
        ..named("keys", "keys")
    },
    Kind {
        shape: Shape::Named { at: "cert" },
        transfer: Transfer::AllByHand(
            "issued certificates stay valid, but only the old server knows them: keep its CRL published until they end",
        ),
        // Each server may name another of the issuers that have the same subject and key.
        ignored: &["issuer_id"],
        optional: &["authority_key_id"],
        ..named("certs", "certificates")
    },
    Kind {
        defaults: &[
            ("not_after_bound", "permit"),
            ("not_before_bound", "permit"),
            ("serial_number_source", "json-csr"),
            ("signature_bits", "256"),
        ],
        caveats: &[Caveat {
            applies: |role| text(role, "not_after").is_empty() && text(role, "not_after_bound") != "forbid",
            advice: "a request's not_after is shortened to the max_ttl of the role or the mount: raise that, if clients need more",
        }],
        ..named("roles", "roles")
    },
    unserved("cel/roles", "roles", "Holdfast has no CEL roles: write it as a plain role"),
    Kind {
        class: Class::AcmeBinding,
        ..unserved("eab", "ACME bindings", "the API gives no key of a binding: create a new one")
    },
    single("config/urls"),
    single("config/cluster"),
    Kind { transfer: Transfer::Skip, ..single("config/issuers") },
    Kind { transfer: Transfer::Skip, ..single("config/keys") },
    Kind { optional: &["max_crl_entries"], ..setting_by_hand("config/crl") },
    Kind { defaults: &[("max_ttl", "7776000")], ..setting_by_hand("config/acme") },
    Kind {
        optional: &[
            "max_startup_backoff_duration",
            "min_startup_backoff_duration",
            "page_size",
            "revocation_queue_safety_buffer",
            "revoked_safety_buffer",
        ],
        ..setting_by_hand("config/auto-tidy")
    },
];

impl Importer for Pki {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        if import.get(SINGLE_CA)?.is_some() && import.get(CONVERTED)?.is_none() {
            return Err(ImportError::unusable("the CA has the format of Vault 1.10: upgrade the old server first"));
        }
        // Clients ignore a CRL with a lower number than one that they know, so an error leaves the whole mount out.
        let crl_numbers = import.get_object("crls/config")?.unwrap_or_default();
        let (lists, numbers) = (crl_numbers.text_map("issuer_id_crl_map")?, crl_numbers.object("crl_number_map")?);
        let authority = read_authority(import)?;
        let mut crls = Draft::default();
        for (id, list) in lists.iter().filter(|(id, _)| authority.issuers.contains_key(*id)) {
            run_now(crl::raise_number(&mut crls, &authority.crl_id(id)?, numbers.unsigned(list)?))?;
        }
        import.for_each_object("role/", "roles/", "roles", |import, name, stored| {
            import.write(&Pki, &format!("roles/{name}"), role_fields(stored)?)
        })?;
        import_settings(import, &authority)?;
        let certificates = Certificates::new(&authority, crls)?;
        import.for_each("certs/", |import, _, bytes| certificates.import_issued(import, bytes))?;
        certificates.import_revocations(import)?;
        acme::import_accounts(import)?;
        import.leave_out_unknown(KNOWN_KEYS)
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        match lease.internal_data.text("serial_number")?.as_str() {
            "" => Err(ImportError::unusable("the lease names no certificate")),
            serial => Ok(json!({ "serial_number": store::normalize_serial(serial) })),
        }
    }
}

fn read_authority(import: &mut Import<'_>) -> ImportResult<Authority> {
    let mut authority = Authority::default();
    import.for_each_object("config/key/", "key/", "keys", |import, id, key| {
        let block = pem::parse(key.text("private_key")?).ok().filter(|_| !key.is_set("external_key_ref"));
        let block = block.filter(|_| key.value("private_key_type") != Some(&json!("ManagedPrivateKey")));
        let block = block.ok_or_else(|| ImportError::unusable("the private key is in an HSM or a KMS"))?;
        let pair = PkiKeyPair::from_pem(&block, import.entropy, import.now)?;
        authority.add_key(id.to_string(), &key.text("name")?, pair)?;
        Ok(())
    })?;
    import.for_each_object("config/issuer/", "issuer/", "issuers", |import, id, issuer| {
        add_issuer(&mut authority, id, &issuer)?;
        if issuer.is_set("key_id") && authority.issuers.get(id).is_some_and(|issuer| issuer.key.is_empty()) {
            import.note_change(&format!("issuer/{id}"), "the issuer cannot sign, because its key was left out");
        }
        let number = issuer.integer("revocation_signature_algorithm")?;
        if let Some((_, chosen)) = ECDSA_ALGORITHMS.iter().find(|(known, _)| *known == number)
            && let Some(key) = authority.issuers.get(id).and_then(|issuer| authority.keys.get(&issuer.key))
            && issuers::signature_algorithm_name(&key.pair) != *chosen
        {
            let reason = format!("CRLs are signed with the hash of the key's curve, not with {chosen}");
            import.note_change(&format!("issuer/{id}"), reason);
        }
        Ok(())
    })?;
    for (id, issuer) in &authority.issuers {
        if !issuer.key.is_empty() && authority.crl_signer(id)?.is_none() {
            let reason = "the issuer has no CRL: add crl-signing to its usage if clients fetch one";
            import.note_change(&format!("issuer/{id}"), reason);
        }
    }
    // The first key and the first issuer have become the defaults, which the old mount may not have had.
    (authority.default_key, authority.default_issuer) = Default::default();
    import.with_object("config/keys", "config/keys", |_, config| {
        let id = config.text("default")?;
        authority.default_key = if authority.keys.contains_key(&id) { id } else { String::new() };
        Ok(())
    })?;
    import.with_object("config/issuers", "config/issuers", |_, config| {
        let id = config.text("default")?;
        authority.follows_latest = config.flag("default_follows_latest_issuer")?;
        authority.default_issuer = if authority.issuers.contains_key(&id) { id } else { String::new() };
        Ok(())
    })?;
    Ok(authority)
}

fn add_issuer(authority: &mut Authority, id: &str, stored: &Object) -> ImportResult<()> {
    let block = pem::parse(stored.text("certificate")?);
    let certificate = parse_certificate(block.as_ref().map_or(&[][..], pem::Pem::contents))?;
    let leaf_not_after = match stored.integer("not_after_behavior")? {
        1 => "truncate",
        2 => "permit",
        3 => "always_enforce_err",
        _ => "err",
    };
    let bits: u64 = stored.unsigned("usage")?;
    let usage = USAGE_BITS.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, name)| *name);
    let number = stored.integer("revocation_signature_algorithm")?;
    let algorithm = RSA_ALGORITHMS.iter().find(|(known, _)| *known == number).map_or("", |(_, name)| *name);
    let own_urls = stored.object("aia_uris")?;
    let url_templates = own_urls.flag("enable_templating")?;
    let urls = issuers::update_urls(&own_urls.to_request(), Urls::default(), url_templates)?;
    let revoked = stored.flag("revoked")?.then_some(stored.integer("revocation_time")?);
    let manual_chain = stored.list("manual_chain")?;

    let (_, is_new) = authority.add_issuer(id.to_string(), &stored.text("name")?, &certificate)?;
    let issuer = authority.issuers.get_mut(id).filter(|_| is_new);
    let issuer = issuer.ok_or_else(|| ImportError::unusable("another issuer has the same certificate"))?;
    issuer.leaf_not_after = leaf_not_after.to_string();
    issuer.usage = ["read-only"].into_iter().chain(usage).map(String::from).collect();
    issuer.list_algorithm = algorithm.to_string();
    issuer.urls = (urls != Urls::default()).then_some(urls);
    (issuer.url_templates, issuer.revoked, issuer.manual_chain) = (url_templates, revoked, manual_chain);
    Ok(())
}

fn role_fields(stored: Object) -> ImportResult<Object> {
    let blocks = stored.objects("allowed_ip_sans_cidr")?.into_iter().map(|block| {
        let bits: u32 = block.bytes("Mask")?.iter().map(|byte| byte.count_ones()).sum();
        Ok(format!("{}/{bits}", block.text("IP")?))
    });
    let blocks = blocks.collect::<ImportResult<Vec<String>>>()?;
    let fields = (stored.renamed(ROLE_NAMES).with("allowed_ip_sans_cidr", blocks))
        // This server stores no metadata beside a certificate.
        .without(&["no_store_metadata"])
        .without_empty(&["issuer_ref", "cn_validations", "not_after_bound", "not_before_bound"])
        .with_default("key_usage", json!([]))
        // All certificates had leases before this setting existed.
        .with_default("generate_lease", true);
    Ok(ROLE_FLAGS.iter().fold(fields, |fields, name| fields.with_default(name, false)))
}

/// Stores the issuers with the settings of the mount.
fn import_settings(import: &mut Import<'_>, authority: &Authority) -> ImportResult<()> {
    let mut draft = Draft::default();
    authority.store(&mut draft);
    import.with_object("config/cluster", "config/cluster", |import, stored| {
        import.write_to_draft(&mut draft, &Pki, "config/cluster", stored.without_empty(&["path", "aia_path"]))
    })?;
    import.with_object("urls", "config/urls", |import, stored| {
        import.write_to_draft(&mut draft, &Pki, "config/urls", stored)
    })?;
    import.with_object("config/crl", "config/crl", |import, stored| {
        let with_defaults =
            ["expiry", "auto_rebuild_grace_period", "delta_rebuild_interval", "ocsp_expiry", "max_crl_entries"];
        let fields = stored.without(&["version"]).without_empty(&with_defaults);
        import.write_to_draft(&mut draft, &Pki, "config/crl", fields)
    })?;
    import.with_object("config/auto-tidy", "config/auto-tidy", |import, stored| {
        let pause = match stored.duration("pause_duration")? {
            pause if (1..1000).contains(&pause.as_millis()) => format!("{}ms", pause.as_millis()),
            pause => holdfast_base::duration::format_like_go(pause),
        };
        let with_defaults = [
            "safety_buffer",
            "issuer_safety_buffer",
            "acme_account_safety_buffer",
            "page_size",
            "min_startup_backoff_duration",
            "max_startup_backoff_duration",
        ];
        let fields = stored.without(UNUSED_TIDY_FIELDS).without_empty(&with_defaults).with("pause_duration", pause);
        import.write_to_draft(&mut draft, &Pki, "config/auto-tidy", fields)
    })?;
    import.with_object("config/acme", "config/acme", |import, stored| {
        let fields = stored.renamed(&[("allowed_issuers=", "allowed_issuers"), ("eab_policy_name", "eab_policy")]);
        // The endpoint checks the roles that the settings name.
        let mut names = fields.list("allowed_roles")?;
        names.extend(fields.text("default_directory_policy")?.strip_prefix("role:").map(String::from));
        for name in names {
            if let Some(role) = import.get_object(&format!("role/{name}"))? {
                import.write_to_draft(&mut draft, &Pki, &format!("roles/{name}"), role_fields(role)?)?;
            }
        }
        import.write_to_draft(&mut draft, &Pki, "config/acme", fields.without_empty(&["max_ttl"]))
    })?;
    draft.split_off(ROLES);
    import.store(draft)
}

/// Imports issued and revoked certificates.
struct Certificates<'a> {
    authority: &'a Authority,
    /// The id and the certificate of each issuer.
    issuers: Vec<(&'a str, OriginalDer<Certificate>)>,
    /// The counters of the issuers' CRLs.
    crls: Draft,
}

impl<'a> Certificates<'a> {
    fn new(authority: &'a Authority, crls: Draft) -> ImportResult<Certificates<'a>> {
        let issuers = authority.issuers.iter().map(|(id, issuer)| Ok((id.as_str(), issuer.encoded_certificate()?)));
        Ok(Certificates { authority, issuers: issuers.collect::<ImportResult<_>>()?, crls })
    }

    fn import_issued(&self, import: &mut Import<'_>, bytes: &[u8]) -> ImportResult<()> {
        let (certificate, mut draft) = (parse_certificate(bytes)?, Draft::default());
        store::put(&mut draft, &certificate, self.find_issuer(&certificate)?.unwrap_or_default(), None);
        import.count("certificates");
        import.store(draft)
    }

    fn import_revocations(mut self, import: &mut Import<'_>) -> ImportResult<()> {
        let mut count = 0;
        import.for_each_object("revoked/", "certs/revoked/", "revocations", |import, serial, stored| {
            count += 1;
            let seconds = Duration::from_secs(stored.unsigned("revocation_time")?);
            let time = stored.time("revocation_time_utc")?.unwrap_or(UnixTime(0).plus(seconds));
            // A certificate that cannot be parsed must still be in the CRL.
            let certificate = parse_certificate(&stored.bytes("certificate_bytes")?).ok();
            self.revoke(
                import,
                &store::normalize_serial(serial),
                certificate.as_ref(),
                &stored.text("issuer_id")?,
                time,
            )
        })?;
        // The old server adds a revoked issuer to the CRL above it, also if the issuer has no record of a revocation.
        for (id, certificate) in self.issuers.clone() {
            let serial = format_serial(&certificate);
            if let Some(seconds) = self.authority.issuers[id].revoked
                && self.find_issuer(&certificate)?.is_some()
                && import.get(&format!("revoked/{}", serial.replace(':', "-")))?.is_none()
            {
                self.revoke(import, &serial, Some(&certificate), "", UnixTime(seconds.saturating_mul(1_000_000_000)))?;
            }
        }
        if count > limits::PKI_REVOKED {
            let limit = limits::PKI_REVOKED;
            import
                .note_change("crl", format!("the mount has {count} revocations, but a CRL at most {limit}: run tidy"));
        }
        import.store(self.crls)
    }

    /// `recorded` is the id of the issuer in the old record, which may be empty or outdated.
    fn revoke(
        &mut self,
        import: &mut Import<'_>,
        serial: &str,
        certificate: Option<&OriginalDer<Certificate>>,
        recorded: &str,
        time: UnixTime,
    ) -> ImportResult<()> {
        // One such entry would keep the whole CRL from being built.
        let bytes = hex::decode(serial.replace(':', "")).ok().filter(|bytes| !bytes.is_empty());
        let number: Option<SerialNumber> = bytes.and_then(|bytes| SerialNumber::new(&bytes).ok());
        number.ok_or_else(|| ImportError::unusable("the serial number is not valid"))?;
        let found = certificate.map(|certificate| self.find_issuer(certificate)).transpose()?.flatten();
        // Like the old server, the default issuer lists the certificates whose issuer is unknown.
        let recorded = Some(recorded).filter(|id| self.authority.issuers.contains_key(*id));
        let issuer = found.or(recorded).unwrap_or(&self.authority.default_issuer);
        let (mut draft, mut not_after, mut is_root) = (Draft::default(), i64::MAX, false);
        if let Some(certificate) = certificate {
            store::put(&mut draft, certificate, issuer, Some(time));
            let end = certificate.tbs_certificate.validity.not_after.to_unix_duration();
            not_after = i64::try_from(end.as_secs()).unwrap_or(i64::MAX);
            is_root = self.issuers.iter().any(|(id, own)| *id == issuer && own == certificate);
        }
        // A CRL cannot revoke its own issuer.
        if !is_root {
            run_now(crl::add_revocation(&mut self.crls, &self.authority.crl_id(issuer)?, serial, time, not_after))?;
            import.store(self.crls.split_off(crl::REVOKED))?;
        }
        import.store(draft)
    }

    /// Returns the id of the issuer that has signed a certificate. Signatures with SHA-1 cannot be checked here, so the
    /// id of the key counts too.
    fn find_issuer(&self, certificate: &OriginalDer<Certificate>) -> ImportResult<Option<&'a str>> {
        let name = &certificate.tbs_certificate.issuer;
        let mut by_key_id = None;
        for (id, own) in self.issuers.iter().filter(|(_, own)| own.tbs_certificate.subject == *name) {
            if crl::is_issued_by(certificate, &self.authority.issuers[*id])? {
                return Ok(Some(*id));
            }
            let named = super::certificate::authority_key_id(certificate.der());
            if named == format_key_id(&subject_key_id(&own.tbs_certificate)) {
                by_key_id = Some(*id);
            }
        }
        Ok(by_key_id)
    }
}

fn parse_certificate(bytes: &[u8]) -> ImportResult<OriginalDer<Certificate>> {
    OriginalDer::parse(bytes)
        .map_err(|reason| ImportError::unusable(format!("the certificate cannot be parsed: {reason}")))
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{CertificateRevocationList, FromDer};

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_backend::testing::TestMount;

    fn examples() -> Vec<Example> {
        Example::all(crate::EXAMPLES, "pki/")
    }

    /// Returns the number and the serial numbers of a CRL.
    fn parse_crl(der: &[u8]) -> (u64, Vec<String>) {
        let (_, crl) = CertificateRevocationList::from_der(der).unwrap();
        let mut serials: Vec<_> = crl.iter_revoked_certificates().map(|entry| entry.raw_serial_as_string()).collect();
        serials.sort();
        (crl.crl_number().unwrap().try_into().unwrap(), serials)
    }

    fn fetch_crl(mount: &mut TestMount<Pki>) -> (u64, Vec<String>) {
        parse_crl(&mount.read("crl", json!({})).unwrap().raw.unwrap().body)
    }

    #[test]
    fn issuers_roles_and_settings_are_imported() {
        for example in examples() {
            let (mut mount, _) = example.import(Pki, &[]);
            example.assert_same_answers(&mut mount);
            mount.update("issue/web", json!({ "common_name": "new.test" })).unwrap();
            assert!(mount.update("issue/web", json!({ "common_name": "new.example" })).is_err());
            assert!(mount.update("issuer/int/issue/web", json!({ "common_name": "new.test" })).is_err(), "revoked");
        }
    }

    #[test]
    fn the_next_crl_has_all_revocations_and_a_higher_number() {
        for mut example in examples() {
            let old = example.records.iter().filter(|(key, _)| key.starts_with("crls/") && *key != "crls/config");
            let old: Vec<_> = old.map(|(_, der)| parse_crl(der)).collect();
            let (mut mount, _) = example.import(Pki, &[]);
            let (number, serials) = fetch_crl(&mut mount);
            assert!(old.iter().all(|(old, _)| *old < number));
            assert!(serials.len() == 2 && old.iter().any(|(_, old)| *old == serials));

            example.records.retain(|key, _| !key.starts_with("revoked/"));
            assert_eq!(fetch_crl(&mut example.import(Pki, &[]).0).1.len(), 1, "the revoked issuer");
        }
    }

    #[test]
    fn a_damaged_certificate_stays_revoked() {
        for mut example in examples() {
            example.set(&example.key_below("revoked/"), "/certificate_bytes", json!("AAAA"));
            assert_eq!(fetch_crl(&mut example.import(Pki, &[]).0).1.len(), 2);
        }
    }

    #[test]
    fn the_end_of_a_lease_revokes_its_certificate() {
        for example in examples() {
            let ((mut mount, _), lease) = (example.import(Pki, &[]), &example.facts["leases"][0]);
            let secret = example.import_lease(Pki, &mut mount, lease).unwrap();
            mount.end_lease(&secret).unwrap();
            assert!(fetch_crl(&mut mount).1.iter().any(|serial| lease["serial_number"] == *serial));
        }
    }

    #[test]
    fn acme_is_off_if_its_role_is_left_out() {
        for mut example in examples() {
            example.set("role/web", "/allowed_key_algorithms", json!(["x"]));
            let (mut mount, _) = example.import(Pki, &["config/acme", "roles/web"]);
            assert_eq!(mount.read("config/acme", json!({})).unwrap().data.unwrap()["enabled"], false);
        }
    }
}
