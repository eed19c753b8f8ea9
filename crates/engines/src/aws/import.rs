//! Imports the settings, the roles and the leases of an `aws` mount from Vault. It does not call AWS.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::config::{self, Config};
use super::creds::{NOT_RANDOM, NameSource};
use super::role::{self, Role};
use super::static_role::{self, StaticRole};
use super::{AwsEngine, LeaseSecret, user};
use holdfast_backend::import::kinds::{Kind, Stage, Transfer, named, single};
use holdfast_backend::import::{Draft, ForeignLease, Import, ImportError, ImportResult, Importer, Object};
use holdfast_base::runtime::UnixTime;

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyWithout(
            "the API gives no secret_key: if this setting has an access_key, write a new key",
        ),
        // Without this setting, the roles would use the server's own identity. With half a key, they fail.
        stage: Stage::Policies,
        restricts: true,
        defaults: &[("max_retries", "-1"), ("username_template", super::config::DEFAULT_USERNAME_TEMPLATE)],
        ..single("config/root")
    },
    single("config/lease"),
    named("roles", "roles"),
    Kind {
        transfer: Transfer::ByHand("creating a static role replaces a key: create it when the old server is sealed"),
        ..named("static-roles", "roles")
    },
];

impl Importer for AwsEngine {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        // Without its settings, the mount would act with the server's own identity. So a failure leaves the mount out.
        if let Some(stored) = import.get_object("config/root")? {
            // The role applies only together with identity_token_audience, which the endpoint refuses.
            let fields = import.without_root_rotation("config/root", stored).without(&["role_arn"]);
            let mut draft = Draft::default();
            import.write_to_draft(&mut draft, &AwsEngine, "config/root", fields)?;
            let config: Config = draft.get_json(config::ROOT)?;
            if NameSource::example(import.entropy, import.now).has_random_names(&config) != Ok(true) {
                import.note_change("config/root", format!("username_template serves only sessions: {NOT_RANDOM}"));
            }
            import.store(draft)?;
        }
        import.with_object("config/lease", "config/lease", |import, stored| {
            import.write(&AwsEngine, "config/lease", stored.renamed(&[("Lease", "lease"), ("LeaseMax", "lease_max")]))
        })?;
        // Old releases stored a policy or an ARN as the whole role. A newer record of the same name replaces it.
        import.for_each("policy/", |import, name, bytes| {
            let text = String::from_utf8_lossy(bytes).into_owned();
            let field = if text.starts_with("arn:") { "arn" } else { "policy" };
            if import.get(&format!("role/{name}"))?.is_none() {
                import.write(&AwsEngine, &format!("roles/{name}"), Object::default().with(field, text))?;
                import.count("roles");
            }
            Ok(())
        })?;
        import.for_each_object("role/", "roles/", "roles", import_role)?;
        let mut users = BTreeSet::new();
        import.for_each_object("static-roles/", "static-roles/", "static roles", |import, name, stored| {
            import_static_role(import, name, stored, &mut users)
        })?;
        import.for_each("wal/", |import, _, bytes| {
            let entry = Object::parse(bytes)?;
            let name = entry.object("data")?.text("UserName")?;
            if entry.text("type")? != "user" || name.is_empty() || name.contains('/') {
                return Err(ImportError::unusable("this kind of unfinished change is unknown"));
            }
            import.note_change(
                "creds/",
                format!("the creation of the IAM user {name:?} was not finished: it is deleted"),
            );
            import.put_json(&format!("{}{name}", user::ORPHANS), &true)
        })?;
        let known = ["config/root", "config/lease", "policy/", "role/", "static-roles/", "static-creds/", "wal/"];
        import.leave_out_unknown(&known)
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let own = lease.internal_data;
        match own.text("username")? {
            _ if own.flag("is_sts")? => Ok(json!(LeaseSecret::Session)),
            name if name.is_empty() => Err(ImportError::unusable("the lease names no IAM user")),
            name => Ok(json!(LeaseSecret::User(name))),
        }
    }
}

fn import_role(import: &mut Import<'_>, name: &str, stored: Object) -> ImportResult<()> {
    let types = stored.list("credential_types")?;
    let is_bound_to_path = stored.flag("prohibit_flexible_cred_path")?;
    let fields = stored.without(&["credential_types", "prohibit_flexible_cred_path", "version"]);
    let (mut draft, path) = (Draft::default(), format!("roles/{name}"));
    let fields = match &types[..] {
        [only] => fields.with("credential_type", only.as_str()),
        [user, token] if user == "iam_user" && token == "federation_token" => {
            let older = Object::default().with("policy", fields.text("policy_document")?);
            import.write_to_draft(&mut draft, &AwsEngine, &path, older)?;
            fields
        }
        _ => return Err(ImportError::unusable("the role has no valid credential_type")),
    };
    import.write_to_draft(&mut draft, &AwsEngine, &path, fields)?;
    let key = role::storage_key(name);
    import.put_json(&key, &Role { is_bound_to_path, ..draft.get_json(&key)? })
}

/// `users` are the ids of the IAM users that have a role so far.
fn import_static_role(
    import: &mut Import<'_>,
    name: &str,
    stored: Object,
    users: &mut BTreeSet<String>,
) -> ImportResult<()> {
    stored.check_known(&["name", "id", "username", "rotation_period"])?;
    let key = import.get_object(&format!("static-creds/{name}"))?.filter(|key| key.is_set("access_key"));
    let key = key.ok_or_else(|| ImportError::unusable("the role has no key"))?;
    let period = stored.duration("rotation_period")?;
    // Older releases do not store the time of the next rotation.
    let next_rotation = key.time("expiration")?.unwrap_or(import.now.plus(period));
    let role = StaticRole {
        username: stored.text("username")?,
        user_id: stored.text("id")?,
        period,
        access_key: key.text("access_key")?,
        secret_key: key.text("secret_key")?,
        rotated: UnixTime(next_rotation.0.saturating_sub(stored.integer("rotation_period")?)),
        ..StaticRole::default()
    };
    if !users.insert(role.user_id.clone()) {
        return Err(ImportError::unusable("its IAM user has another static role, whose rotation will delete this key"));
    }
    import.put_json(&static_role::user_key(&role.user_id), &name)?;
    import.put_json(&static_role::storage_key(name), &role)
}
