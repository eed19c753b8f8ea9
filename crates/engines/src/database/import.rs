//! Imports the connections, the roles and the leases of a database mount from Vault or OpenBao. It connects to no
//! database, and changes no password.

use serde_json::Value;

use super::config::{self, Connection, RootPassword};
use super::creds;
use super::leased_user::LeasedUser;
use super::role::{self, StaticPassword, StaticRole};
use super::{Database, mongodb, mysql_users, statements};
use holdfast_backend::import::kinds::{Caveat, Kind, Transfer, named, text};
use holdfast_backend::import::{
    Draft, ForeignLease, Import, ImportError, ImportResult, Importer, Object, ROOT_ROTATION, STRAY_CONNECTION_DETAILS,
};
use holdfast_backend::{Backend, json};
use holdfast_base::runtime::UnixTime;

/// The kinds of statements of a role: their stored names, also the older ones, and their names in the API.
const STATEMENT_NAMES: &[(&str, &str)] = &[
    ("creation", "creation_statements"),
    ("revocation", "revocation_statements"),
    ("rollback", "rollback_statements"),
    ("renewal", "renew_statements"),
    ("rotation", "rotation_statements"),
];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no password: write the connection, with an account of its own"),
        ignored: STRAY_CONNECTION_DETAILS,
        optional: &["verify_connection"],
        caveats: &[
            Caveat {
                applies: |data| as_new_connection(data).implies_tls(),
                advice: "a connection to another host does not verify TLS. A new one does, unless its URL says otherwise",
            },
            Caveat {
                applies: |data| text(data, "plugin_name").starts_with("mysql"),
                advice: "the connection's user needs PROCESS and CONNECTION_ADMIN, or leases stay while sessions may be open",
            },
        ],
        ..named("config", "connections")
    },
    Kind { defaults: &[("credential_type", "password")], ..named("roles", "roles") },
    Kind {
        transfer: Transfer::ByHand(
            "creating a static role changes its password: create it when the old server is sealed",
        ),
        ignored: &["last_vault_rotation", "next_vault_rotation", "ttl"],
        defaults: &[("credential_type", "password")],
        ..named("static-roles", "roles")
    },
];

/// Returns the connection that a first write of these fields would create. A read has the URL among its details.
fn as_new_connection(data: &serde_json::Map<String, serde_json::Value>) -> super::config::Connection {
    let details = data.get("connection_details").and_then(|details| details.as_object()).unwrap_or(data);
    let (kind, url) = (text(data, "plugin_name").into(), text(details, "connection_url").into());
    super::config::Connection { kind, url, defaults_to_tls: true, ..Default::default() }
}

impl Importer for Database {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.for_each_object("config/", "config/", "connections", |import, name, stored| {
            let stored = import.without_root_rotation(&format!("config/{name}"), stored);
            let plugin = stored.text("plugin_name")?;
            let draft = draft_connection(import, name, stored)?;
            if super::sessions::find_kind(&plugin).is_none() {
                let reason =
                    format!("it works, and its leases end, only while the database plugin {plugin:?} is registered");
                import.note_change(&format!("config/{name}"), reason);
            }
            import.store(draft)
        })?;
        import.for_each_object("role/", "roles/", "roles", |import, name, stored| {
            import.write(&Database, &format!("roles/{name}"), role_fields(stored)?)
        })?;
        import.for_each_object("static-role/", "static-roles/", "static roles", |import, name, stored| {
            let draft = draft_static_role(import, name, stored)?;
            import.store(draft)
        })?;
        import.for_each("wal/", |import, _, bytes| {
            let entry = Object::parse(bytes)?;
            match entry.text("type")?.as_str() {
                "staticRotationKey" => import_static_rotation(import, &entry.object("data")?),
                "rootWALKey" => import_root_rotation(import, &entry.object("data")?),
                other => Err(ImportError::unusable(format!("an unfinished change of the kind {other:?} is unknown"))),
            }
        })?;
        import.leave_out_unknown(&["config/", "role/", "static-role/", "wal/"])
    }

    /// Keeps the lease also if its connection was left out: the user is removed once a connection has that name.
    fn import_lease(&self, import: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let own = lease.internal_data;
        // The old server uses the present statements of the role, and those in the lease after the role was deleted.
        let role = match import.get_object(&format!("role/{}", own.text("role")?))? {
            Some(role) => role.object("statements")?.renamed(STATEMENT_NAMES).with("db_name", role.text("db_name")?),
            None => own.clone(),
        };
        let request = role.to_request();
        let creation = statements::parse_statements(&request, "creation_statements")?.unwrap_or_default();
        let revocation = statements::parse_statements(&request, "revocation_statements")?.unwrap_or_default();
        let user = LeasedUser {
            database: if own.is_set("db_name") { own.text("db_name")? } else { role.text("db_name")? },
            username: own.text("username")?,
            auth_databases: mongodb::user_databases(&[&creation, &revocation]),
            revocation,
            renewal: statements::parse_statements(&request, "renew_statements")?.unwrap_or_default(),
            hosts: mysql_users::named_hosts(&creation),
            may_define_objects: mysql_users::grants_definitions(&creation),
            ..LeasedUser::default()
        };
        if user.username.is_empty() || user.database.is_empty() {
            return Err(ImportError::unusable("the lease names no user or no connection"));
        }
        if let Err(missing) = load_connection(import, &user.database) {
            let reason = format!(
                "{missing}, so nothing removes the account {:?}: revoke the lease in the old cluster, or write a \
                 connection with that name",
                user.username
            );
            import.report.note_change(format!("sys/leases/lookup/{}", lease.id), reason);
        }
        Ok(creds::to_json(&user)?)
    }
}

fn draft_connection(import: &Import<'_>, name: &str, stored: Object) -> ImportResult<Draft> {
    let mut fields = stored.object("connection_details")?.without(STRAY_CONNECTION_DETAILS);
    if let Some(Value::Number(seconds)) = fields.value("max_connection_lifetime").cloned() {
        fields = fields.with("max_connection_lifetime", seconds.to_string());
    }
    let password_policy = stored.text("password_policy")?;
    let is_built_in = super::sessions::find_kind(&stored.text("plugin_name")?).is_some();
    let stored = stored.without(if is_built_in { &["plugin_version"] } else { &[] });
    let settings = (stored.without(&["connection_details", "password_policy"]))
        .without(&["skip_static_role_import_rotation"])
        .renamed(&[("root_credentials_rotate_statements", "root_rotation_statements")]);
    fields.0.extend(settings.0);
    let (mut draft, key) = (Draft::default(), config::connection_key(name));
    let (details, row) = (fields.0.clone(), Database.find("config/name").map_or(&[][..], |row| row.fields));
    // The plugin knows its settings, and this server cannot tell which of them restrict.
    fields.0.retain(|name, _| is_built_in || row.iter().any(|field| field.name == name));
    import.write_to_draft(&mut draft, &Database, &format!("config/{name}"), fields)?;
    // The endpoint would look for the policy, which is not a record of this mount.
    let mut connection = Connection { password_policy, defaults_to_tls: false, ..draft.get_json(&key)? };
    if !is_built_in {
        super::plugin::apply_fields(&mut connection, &Object(details).to_request());
    }
    json::put(&mut draft, &key, &connection);
    Ok(draft)
}

/// Like [`draft_connection`], for a connection that another record names.
fn load_connection(import: &Import<'_>, name: &str) -> ImportResult<Draft> {
    let missing = || ImportError::unusable(format!("its connection {name:?} is missing or was left out"));
    let stored = import.get_object(&format!("config/{name}"))?.ok_or_else(missing)?;
    draft_connection(import, name, stored.without(&ROOT_ROTATION)).map_err(|_| missing())
}

/// Returns the fields that roles and static roles have in common.
fn role_fields(stored: Object) -> ImportResult<Object> {
    if stored.is_set("credential_type") {
        return Err(ImportError::unusable("only credentials of the type password are supported"));
    }
    let mut fields = stored.object("statements")?.renamed(STATEMENT_NAMES);
    fields.0.extend(stored.without(&["name", "statements", "credential_type", "skip_import_rotation"]).0);
    Ok(fields)
}

/// Returns the records of a static role and of its password.
fn draft_static_role(import: &Import<'_>, name: &str, stored: Object) -> ImportResult<Draft> {
    let account = stored.object("static_account")?;
    let password = StaticPassword {
        password: account.text("password")?,
        rotated: account.time("last_vault_rotation")?.unwrap_or(import.now),
        ..StaticPassword::default()
    };
    let mut draft = load_connection(import, &stored.text("db_name")?)?;
    // The endpoint changes the password of a new role, so the role must exist already.
    let existing = StaticRole { username: account.text("username")?, ..StaticRole::default() };
    json::put(&mut draft, &role::static_role_key(name), &existing);
    let mut fields = role_fields(stored.without(&["static_account"]))?;
    fields.0.extend(account.without(&["password", "last_vault_rotation", "next_vault_rotation", "schedule"]).0);
    import.write_to_draft(&mut draft, &Database, &format!("static-roles/{name}"), fields)?;
    let mut records = draft.split_off(role::STATIC_ROLES);
    json::put(&mut records, &role::static_password_key(name), &password);
    Ok(records)
}

/// After an unfinished rotation the account may have the old or the new password. So the next rotation is due at once.
fn import_static_rotation(import: &mut Import<'_>, rotation: &Object) -> ImportResult<()> {
    let name = rotation.text("role_name")?;
    let missing = || ImportError::unusable(format!("the static role {name:?} of an unfinished rotation is missing"));
    let stored = import.get_object(&format!("static-role/{name}"))?.ok_or_else(missing)?;
    let key = role::static_password_key(&name);
    let password: StaticPassword = draft_static_role(import, &name, stored)?.get_json(&key)?;
    if rotation.time("last_vault_rotation")?.is_some_and(|before| before < password.rotated) {
        // A later rotation has succeeded.
        return Ok(());
    }
    let reason = "a rotation was not finished: the server changes the password as soon as the role's schedule allows";
    import.note_change(&format!("static-roles/{name}"), reason);
    import.put_json(&key, &StaticPassword { rotated: UnixTime(0), ..password })
}

/// The database may have the new password of its connection's user. Sessions also try the former password of a record.
fn import_root_rotation(import: &mut Import<'_>, rotation: &Object) -> ImportResult<()> {
    let (name, new) = (rotation.text("ConnectionName")?, rotation.text("NewPassword")?);
    let key = config::root_password_key(&name);
    let root: RootPassword = load_connection(import, &name)?.get_json(&key)?;
    if root.password != rotation.text("OldPassword")? {
        // The connection has the result of this rotation or of a later one.
        return Ok(());
    }
    import.note_change(&format!("config/{name}"), "a rotation of the password was not finished: repeat rotate-root");
    import.put_json(&key, &RootPassword { former: Some(new), ..root })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_backend::import::{FindingKind, Product, Report};
    use holdfast_base::runtime::Entropy;

    const LEFT_OUT: &[&str] = &["roles/rsa"];

    fn examples() -> Vec<Example> {
        Example::all(crate::EXAMPLES, "database/")
    }

    #[test]
    fn connections_roles_and_passwords_are_imported() {
        for example in examples() {
            let (mut mount, _) = example.import(Database, LEFT_OUT);
            example.assert_same_answers(&mut mount);
            let root: RootPassword = json::decode("", &mount.stored_value("root/pg").unwrap()).unwrap();
            assert_eq!(root.password, "admin");
        }
    }

    #[test]
    fn only_an_unfinished_rotation_is_due() {
        let mut example = examples().into_iter().find(|example| example.product == Product::Vault).unwrap();
        example.set("config/pg", "/password_policy", json!(""));
        let (mut mount, report) = example.import(Database, LEFT_OUT);
        assert!(example.paths(&report, FindingKind::Changed).contains(&"static-roles/stuck"));
        let due: Vec<Value> =
            mount.due_intents().unwrap().into_iter().map(|intent| intent.0["RotateStatic"]["role"].clone()).collect();
        assert_eq!(due, [json!("stuck")]);

        example.set(&example.key_below("wal/"), "/data/last_vault_rotation", json!("2020-01-01T00:00:00Z"));
        assert!(example.import(Database, LEFT_OUT).0.due_intents().unwrap().is_empty());
    }

    #[test]
    fn a_connection_keeps_both_passwords_of_an_unfinished_rotation() {
        for mut example in examples() {
            let data = json!({ "ConnectionName": "pg", "OldPassword": "admin", "NewPassword": "new" });
            example.records.insert("wal/1".into(), json!({ "type": "rootWALKey", "data": data }).to_string().into());
            let (mount, _) = example.import(Database, LEFT_OUT);
            let root: RootPassword = json::decode("", &mount.stored_value("root/pg").unwrap()).unwrap();
            assert_eq!((root.password.as_str(), root.former.as_deref()), ("admin", Some("new")));
        }
    }

    #[test]
    fn a_lease_without_its_connection_is_reported() {
        for example in examples() {
            for (connection, expected) in [("pg", &[][..]), ("other", &[]), ("gone", &["sys/leases/lookup/id"][..])] {
                let own = Object::default().with("db_name", connection).with("username", "v-ann");
                let data = Object::default();
                let lease = ForeignLease { id: "id", path: "", internal_data: &own, data: &data, expires: UnixTime(0) };
                let mut sink = std::collections::BTreeMap::<String, Vec<u8>>::new();
                let (mut report, entropy) = (Report::default(), Entropy::seeded_u64(1));
                let mut import = Import {
                    product: example.product,
                    mount: &example.mount,
                    source: &example.records,
                    sink: &mut sink,
                    report: &mut report,
                    now: UnixTime(0),
                    entropy: &entropy,
                };
                Importer::import_lease(&Database, &mut import, &lease).unwrap();
                let paths: Vec<&str> = report.findings.iter().map(|finding| finding.path.as_str()).collect();
                assert_eq!(paths, expected);
            }
        }
    }

    #[test]
    fn a_lease_has_the_statements_of_its_role_or_else_its_own() {
        for example in examples() {
            let (mut mount, _) = example.import(Database, LEFT_OUT);
            let mut lease = example.facts["leases"][0].clone();
            lease["revocation_statements"] = json!(["OWN"]);
            for (role, revocation) in [("ro", &[][..]), ("rich", &["R"]), ("deleted", &["OWN"])] {
                lease["role"] = json!(role);
                let user: LeasedUser =
                    holdfast_backend::intent::decode(&example.import_lease(Database, &mut mount, &lease).unwrap())
                        .unwrap();
                assert_eq!((user.database.as_str(), json!(user.username)), ("pg", lease["username"].clone()));
                assert_eq!(user.revocation, revocation);
            }
        }
    }
}
