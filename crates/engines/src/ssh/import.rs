//! Imports the issuers, the roles and the one-time passwords of an SSH mount from Vault or OpenBao.

use serde_json::Value;

use super::authority::{Authority, Issuer};
use super::{Ssh, certificate, check_name, otp};
use holdfast_backend::import::kinds::{Class, Kind, Shape, Transfer, named, single};
use holdfast_backend::import::{
    Draft, ForeignLease, Import, ImportError, ImportResult, Importer, Object, salted_sha256,
};
use holdfast_backend::logical::Request;
use holdfast_base::limits;

/// The only key of a mount of Vault. OpenBao converts it to an issuer, and then writes [`CONVERTED`].
const SINGLE_KEY: &str = "config/ca_private_key";
const CONVERTED: &str = "config/migrationLog";

const KNOWN_KEYS: &[&str] = &[
    SINGLE_KEY,
    CONVERTED,
    "config/ca_public_key",
    "config/issuer/",
    "config/issuers",
    "config/zeroaddress",
    "otp/",
    "roles/",
    "salt",
];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        class: Class::SshCa,
        transfer: Transfer::ByHand(
            "the API gives no private key: import the CA from your own copy, or let the hosts trust a new one",
        ),
        ignored: &["issuer_id", "issuer_name"],
        ..single("config/ca")
    },
    Kind {
        shape: Shape::ById { at: "issuer", labels: &["public_key"], named_at: None },
        class: Class::SshIssuer,
        transfer: Transfer::Skip,
        ..named("issuers", "issuers")
    },
    Kind { class: Class::SshRole, defaults: &[("issuer_ref", "default")], ..named("roles", "roles") },
    single("config/zeroaddress"),
];

impl Importer for Ssh {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        let has_rsa = import_issuers(import)?.issuers.values().any(|issuer| issuer.kind.is_rsa());
        let mut listed = Vec::new();
        import.with_object("config/zeroaddress", "config/zeroaddress", |_, config| {
            config.list("roles").map(|roles| listed = roles)
        })?;
        // A later role must not get the rights of one that was left out.
        let mut for_all_hosts = Vec::new();
        import.for_each_object("roles/", "roles/", "roles", |import, name, role| {
            let algorithm = role.text("algorithm_signer")?;
            // SHA-1 was the default for roles before their second version.
            let used_sha1 = algorithm == "ssh-rsa" || algorithm.is_empty() && role.integer("role_version")? < 2;
            if has_rsa && used_sha1 && role.text("key_type")? == "ca" {
                import.note_change(&format!("roles/{name}"), certificate::SHA1_WARNING);
            }
            // Without a list, the old server signs for no user, but our roles sign for their default user.
            let gains_user = role.flag("allow_user_certificates")?
                && role.is_set("default_user")
                && role.text("allowed_users")?.split(',').all(|user| user.trim().is_empty());
            let mut fields = role.without(&["role_version"]).without_empty(&["issuer_ref"]);
            if gains_user {
                fields = fields.without(&["default_user", "allow_empty_principals"]);
                import.note_change(
                    &format!("roles/{name}"),
                    "default_user is removed, so that this role without allowed_users still signs for no user",
                );
            }
            let fields = fields.renamed(&[("allowed_user_key_types_lengths", "allowed_user_key_lengths")]);
            import.write(&Ssh, &format!("roles/{name}"), fields)?;
            for_all_hosts.extend(listed.iter().find(|known| *known == name).cloned());
            Ok(())
        })?;
        if !for_all_hosts.is_empty() {
            import.put_json(otp::FOR_ALL, &for_all_hosts)?;
        }
        import.leave_out_unknown(KNOWN_KEYS)
    }

    /// Also imports the password, because only its lease has the text. The stored record has a salted hash.
    fn import_lease(&self, import: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let password = lease.internal_data.text("otp")?;
        if password.is_empty() {
            return Err(ImportError::unusable("the lease is not that of a one-time password"));
        }
        let salt = import.get_text("salt")?.unwrap_or_default();
        // A password that was used has no record.
        if let Some(stored) = import.get_object(&format!("otp/{}", salted_sha256(&salt, &password)))? {
            let (username, ip, role) = (stored.text("username")?, stored.text("ip")?, stored.text("role_name")?);
            import.put_json(
                &otp::storage_key(&password),
                &otp::Password { username, ip, role, until: lease.expires, lease: Some(lease.id.into()) },
            )?;
        }
        Ok(otp::lease_secret(&password))
    }
}

fn import_issuers(import: &mut Import<'_>) -> ImportResult<Authority> {
    let mut authority = Authority::default();
    import.for_each_object("config/issuer/", "issuer/", "issuers", |import, id, issuer| {
        issuer.check_known(&["id", "name", "public_key", "private_key", "version"])?;
        add_issuer(
            import,
            &mut authority,
            id,
            issuer.text("name")?,
            &issuer.text("private_key")?,
            &issuer.text("public_key")?,
        )
    })?;
    import.with_object("config/issuers", "config/issuers", |_, config| {
        authority.default =
            Some(config.text("default")?).filter(|id| authority.issuers.contains_key(id)).unwrap_or_default();
        Ok(())
    })?;
    if authority.issuers.is_empty() && import.get(CONVERTED)?.is_none() {
        import.with_object(SINGLE_KEY, "config/ca", |import, key: Object| {
            let public = import.get_object("config/ca_public_key")?.unwrap_or_default().text("key")?;
            let id = import.entropy.uuid();
            add_issuer(import, &mut authority, &id, String::new(), &key.text("key")?, &public)?;
            authority.default = id;
            import.count("issuers");
            Ok(())
        })?;
    }
    let mut draft = Draft::default();
    authority.store(&mut draft);
    import.store(draft)?;
    Ok(authority)
}

fn add_issuer(
    import: &Import<'_>,
    authority: &mut Authority,
    id: &str,
    name: String,
    key: &str,
    public: &str,
) -> ImportResult<()> {
    if authority.issuers.len() >= limits::PKI_ISSUERS {
        return Err(ImportError::unusable(format!("a mount has at most {} issuers", limits::PKI_ISSUERS)));
    }
    check_name(authority, &name, id)?;
    let request = Request::internal("");
    let (kind, version) =
        import.call(&mut Draft::default(), &request, async |call| certificate::parse_private_key(&call, key))?;
    authority.issuers.insert(id.to_string(), Issuer::new(name, kind, version, public)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn the_ca_signs_by_the_imported_roles() {
        for example in Example::all(crate::EXAMPLES, "ssh/") {
            let (mut mount, _) = example.import(Ssh, &[]);
            example.assert_same_answers(&mut mount);
            let key = mount.read("config/ca", json!({})).unwrap().data.unwrap()["public_key"].clone();
            mount.update("sign/people", json!({ "public_key": key })).unwrap();
            let of_host = json!({ "public_key": key, "cert_type": "host", "valid_principals": "x.a" });
            assert!(mount.update("sign/rich", of_host).is_err(), "the role allows only RSA keys");
        }
    }

    #[test]
    fn a_default_user_does_not_extend_the_allowed_users() {
        let template = "{{identity.entity.name}}";
        for (allowed, default) in [("ops", template), ("", "")] {
            for mut example in Example::all(crate::EXAMPLES, "ssh/") {
                example.set("roles/people", "/default_user", json!(template));
                example.set("roles/people", "/default_user_template", json!(true));
                example.set("roles/people", "/allowed_users", json!(allowed));
                let (mut mount, _) = example.import(Ssh, &[]);
                assert_eq!(mount.read("roles/people", json!({})).unwrap().data.unwrap()["default_user"], default);
                assert!(mount.update("issue/people", json!({ "key_type": "ed25519" })).is_err());
            }
        }
    }

    #[test]
    fn only_unused_passwords_work() {
        for mut example in Example::all(crate::EXAMPLES, "ssh/") {
            let [unused, used] = [0, 1].map(|at| example.facts["leases"][at].clone());
            let salt = String::from_utf8(example.records["salt"].clone()).unwrap();
            example.records.remove(&format!("otp/{}", salted_sha256(&salt, used["otp"].as_str().unwrap()))).unwrap();
            let (mut mount, _) = example.import(Ssh, &[]);
            let secret = example.import_lease(Ssh, &mut mount, &unused).unwrap();
            mount.end_lease(&secret).unwrap();
            assert!(mount.update("verify", json!({ "otp": unused["otp"] })).is_err());
            for (lease, works) in [(unused, true), (used, false)] {
                example.import_lease(Ssh, &mut mount, &lease).unwrap();
                assert_eq!(mount.update("verify", json!({ "otp": lease["otp"] })).is_ok(), works);
            }
        }
    }

    #[test]
    fn a_role_that_is_left_out_loses_its_right_to_all_hosts() {
        for mut example in Example::all(crate::EXAMPLES, "ssh/") {
            example.set("roles/otp", "/key_type", json!("dynamic"));
            assert!(example.import(Ssh, &["roles/otp"]).0.read("config/zeroaddress", json!({})).is_err());
        }
    }
}
