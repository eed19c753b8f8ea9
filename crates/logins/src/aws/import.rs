//! Imports the settings and the IAM roles of `aws` from Vault.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Aws;
use super::role::Role;
use crate::roles;
use holdfast_backend::import::kinds::{Kind, Shape, Transfer, login_objects, named, setting_by_hand, single};
use holdfast_backend::import::{Draft, ForeignLogin, Import, ImportError, ImportResult, Importer, Object};

const ROLE_NAMES: &[(&str, &str)] = &[
    ("bound_account_id_list", "bound_account_id"),
    ("bound_ami_id_list", "bound_ami_id"),
    ("bound_ec2_instance_id_list", "bound_ec2_instance_id"),
    ("bound_iam_instance_profile_arn_list", "bound_iam_instance_profile_arn"),
    ("bound_iam_principal_arn_list", "bound_iam_principal_arn"),
    ("bound_iam_role_arn_list", "bound_iam_role_arn"),
    ("bound_region_list", "bound_region"),
    ("bound_subnet_id_list", "bound_subnet_id"),
    ("bound_vpc_id_list", "bound_vpc_id"),
];
const UNIQUE_IDS: &str = "bound_iam_principal_id_list";

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "access_key",
            advice: "the API gives no secret_key: write this setting",
        },
        restricts: true,
        defaults: &[("max_retries", "-1")],
        ..single("config/client")
    },
    Kind { restricts: true, ..setting_by_hand("config/identity") },
    named("config/sts", "settings"),
    Kind {
        shape: Shape::Named { at: "role" },
        assigned: &["role_id"],
        derived: &["bound_iam_principal_id"],
        ..login_objects("roles", "roles")
    },
];

impl Importer for Aws {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        // The roles work without these settings, but would accept more requests and give other aliases. So an error
        // leaves the whole mount out.
        let mut settings = Draft::default();
        if let Some(client) = import.get_object("config/client")? {
            if client.is_set("role_arn") {
                import.note_change("config/client", "role_arn has no effect: the server uses its own identity at AWS");
            }
            let fields = import.without_root_rotation("config/client", client);
            let fields = fields.without(&["role_arn", "identity_token_audience", "identity_token_ttl"]);
            import.write_to_draft(&mut settings, &Aws, "config/client", fields)?;
        }
        if let Some(identity) = import.get_object("config/identity")? {
            import.write_to_draft(&mut settings, &Aws, "config/identity", identity_fields(identity)?)?;
        }
        import.store(settings)?;
        import.for_each_object("config/sts/", "config/sts/", "accounts", |import, number, account| {
            import.write(&Aws, &format!("config/sts/{number}"), account)
        })?;
        import.for_each_object("role/", "role/", "roles", import_role)?;
        import.leave_out_unknown(&["config/client", "config/identity", "config/sts/", "config/version", "role/"])
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok(BTreeMap::from([
            ("role".to_string(), login.require("role_name")?.to_lowercase()),
            ("canonical_arn".to_string(), login.require("canonical_arn")?),
            ("unique_id".to_string(), login.require("client_user_id").unwrap_or_default()),
        ]))
    }
}

fn identity_fields(mut identity: Object) -> ImportResult<Object> {
    for (stored, in_api) in
        [("iam_auth_metadata_handler", "iam_metadata"), ("ec2_auth_metadata_handler", "ec2_metadata")]
    {
        // `null` stands for the default names, an empty list for none.
        let names = identity.object(stored)?.value("auth_metadata").cloned().unwrap_or_default();
        identity = identity.without(&[stored]).with(in_api, names);
    }
    Ok(identity.without_empty(&["iam_alias", "ec2_alias"]))
}

fn import_role(import: &mut Import<'_>, name: &str, stored: Object) -> ImportResult<()> {
    if stored.text("auth_type")? != "iam" {
        return Err(ImportError::unusable("logins of EC2 instances are not supported"));
    }
    let mut draft = Draft::default();
    // The role's id is the name of its callers' alias.
    let role_id = roles::imported_role_id(import, name, &stored)?;
    roles::put(&mut draft, name, &Role { role_id, ..Role::default() });
    // The stored ids are those of the ARNs without a wildcard, in the same order.
    let (mut arns, ids) = (stored.list("bound_iam_principal_arn_list")?, stored.list(UNIQUE_IDS)?);
    arns.retain(|arn| !arn.ends_with('*'));
    if (stored.flag("resolve_aws_unique_ids")? || !ids.is_empty()) && arns.len() != ids.len() {
        return Err(ImportError::unusable("the unique ids of the role do not match its ARNs"));
    }
    draft.external_reply = arns.into_iter().zip(ids).collect::<Value>();
    // The key signs only the tags of EC2 instances.
    let fields = stored.without(&["role_id", "version", "hmac_key", UNIQUE_IDS]).renamed(ROLE_NAMES);
    import.write_to_draft(&mut draft, &Aws, &format!("role/{name}"), fields.with_token_fields()?)?;
    import.store(draft)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_backend::testing::TestMount;

    const OF_INSTANCES: &[&str] = &["role/ec2", "role/inferred"];

    fn example() -> Example {
        Example::all(crate::EXAMPLES, "auth/aws/").remove(0)
    }

    #[test]
    fn iam_roles_keep_their_ids() {
        let example = example();
        example.assert_same_answers(&mut example.import(Aws, OF_INSTANCES).0);
    }

    #[test]
    fn unique_ids_stay_bound_to_their_arns() {
        let (mut example, arn) = (example(), "arn:aws:iam::123456789012:user/ann");
        example.set("role/dev", "/resolve_aws_unique_ids", json!(true));
        example.set("role/dev", "/bound_iam_principal_arn_list", json!(["arn:aws:iam::1:role/*", arn]));
        example.import(Aws, &["role/dev", "role/ec2", "role/inferred"]);
        example.set("role/dev", "/bound_iam_principal_id_list", json!(["AIDA1"]));
        let (mut mount, _) = example.import(Aws, OF_INSTANCES);
        for (id, is_renewed) in [("AIDA1", true), ("AIDA2", false)] {
            let login = json!({ "role_name": "dev", "canonical_arn": arn, "client_user_id": id });
            assert_eq!(mount.renew(&example.import_login(&Aws, &login, &json!({}))).is_ok(), is_renewed);
        }
    }

    #[test]
    fn unsupported_settings_leave_the_mount_out() {
        let mut example = example();
        example.set("config/client", "/required_header", json!("x"));
        let imported = TestMount::new(Aws).import(example.product, &example.mount, &example.records);
        assert_eq!(imported.unwrap_err(), ImportError::unusable("the setting \"required_header\" is not supported"));
    }
}
