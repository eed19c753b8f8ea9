//! Imports an `ldap` mount from Vault or OpenBao. It does not call the directory, and changes no password.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::config::{self, ROOT_NAME};
use super::dynamic_account::LeasedAccount;
use super::dynamic_role::AccountValues;
use super::library::{ACCOUNTS_FIELD, AccountSet, SETS};
use super::loan::{self, Borrower, LeasedLoan, LoanId};
use super::names::{OWNERS, account_key, normalize_account};
use super::static_role::StaticRole;
use super::{LdapEngine, LeaseSecret};
use holdfast_backend::import::kinds::{Kind, Transfer, named, single};
use holdfast_backend::import::{Draft, ForeignLease, Import, ImportError, ImportResult, Importer, Object};
use holdfast_backend::json as record;
use holdfast_backend::rotation::root_password::{RootPassword, root_password_key};
use holdfast_backend::rotation::static_password::{StaticPassword, static_password_key, static_role_key};
use holdfast_base::runtime::UnixTime;

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no bindpass: write this setting, with an account of its own"),
        defaults: &[("credential_type", "password")],
        caveats: &[holdfast_ldap::settings::PLAIN_TEXT],
        ..single("config")
    },
    named("role", "roles"),
    Kind {
        transfer: Transfer::ByHand("a static role changes its password: create it when the old server is sealed"),
        ignored: &["last_vault_rotation"],
        ..named("static-role", "roles")
    },
    Kind {
        transfer: Transfer::ByHand("creating a set changes its passwords: create it when the old server is sealed"),
        ..named("library", "sets")
    },
];

impl Importer for LdapEngine {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object(config::KEY, config::KEY, import_config)?;
        import.for_each("role/", |import, name, bytes| {
            import.write(&LdapEngine, &format!("role/{name}"), Object::parse(bytes)?.without(&["name"]))?;
            import.count("roles");
            Ok(())
        })?;
        let (mut unfinished, mut owned) = (Vec::new(), BTreeSet::new());
        import.for_each("wal/", |_, _, bytes| {
            let entry = Object::parse(bytes)?;
            if entry.text("type")? != "staticRotationKey" {
                return Err(ImportError::unusable("this kind of unfinished change is unknown"));
            }
            let rotation = entry.object("data")?;
            unfinished.push((rotation.text("role_name")?, rotation.time("last_vault_rotation")?));
            Ok(())
        })?;
        import.for_each("static-role/", |import, name, bytes| {
            import_static_role(import, name, &Object::parse(bytes)?, &unfinished, &mut owned)
        })?;
        import.for_each(SETS, |import, name, bytes| import_set(import, name, Object::parse(bytes)?, &mut owned))?;
        import.leave_out_unknown(&[config::KEY, "role/", "static-role/", SETS, "checkout/", "password/", "wal/"])
    }

    /// The time of the import stands for the start of a lease. That matters only if `max_ttl` is lowered later.
    fn import_lease(&self, import: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let own = lease.internal_data;
        let max_ttl = |key: String| import.get_object(&key)?.unwrap_or_default().duration("max_ttl");
        if own.is_set("service_account_name") {
            let loan =
                LoanId { account: own.text("service_account_name")?, id: loan_id(&lease.data.text("password")?) };
            let set = own.text("set_name")?;
            let max_ttl = max_ttl(format!("{SETS}{set}"))?;
            return Ok(json!(LeaseSecret::Loan(LeasedLoan {
                loan,
                set,
                issued: import.now,
                max_ttl,
                url: String::new()
            })));
        }
        let to_text = |value: Value| value.as_str().map_or_else(|| value.to_string(), String::from);
        let values = AccountValues(
            own.object("template_data")?.0.into_iter().map(|(name, value)| (name, to_text(value))).collect(),
        );
        let deletion = own.text("deletion_ldif")?;
        values.render("deletion_ldif", &deletion, import.entropy, import.now)?;
        let max_ttl = max_ttl(format!("role/{}", own.text("name")?))?;
        Ok(json!(LeaseSecret::Account(LeasedAccount::new(deletion, values, import.now, max_ttl))))
    }
}

fn import_config(import: &mut Import<'_>, stored: Object) -> ImportResult<()> {
    let directory = stored.object("LDAP")?;
    let former = Some(directory.text("last_bind_password")?).filter(|password| !password.is_empty());
    let rotated = directory.time("last_bind_password_rotation")?;
    // The type of credentials matters only for RACF, whose schema the endpoint refuses.
    let directory = directory.without(&["last_bind_password", "last_bind_password_rotation", "credential_type"]);
    let mut fields = holdfast_ldap::settings::import_fields(directory)?;
    fields.0.extend(import.without_root_rotation(config::KEY, stored).without(&["LDAP"]).0);
    let (mut draft, key) = (Draft::default(), root_password_key(ROOT_NAME));
    import.write_to_draft(&mut draft, &LdapEngine, config::KEY, fields)?;
    let root = RootPassword { former, rotated, ..draft.get_json(&key)? };
    record::put(&mut draft, &key, &root);
    import.store(draft)
}

/// `unfinished` has the role of each unfinished rotation, and the time of the rotation before it.
fn import_static_role(
    import: &mut Import<'_>,
    name: &str,
    stored: &Object,
    unfinished: &[(String, Option<UnixTime>)],
    owned: &mut BTreeSet<String>,
) -> ImportResult<()> {
    stored.check_known(&["static_account"])?;
    let (account, path) = (stored.object("static_account")?, format!("static-role/{name}"));
    let (last, period) = (account.time("last_vault_rotation")?, account.integer("rotation_period")?);
    let created = account.time("next_vault_rotation")?.map(|next| UnixTime(next.0.saturating_sub(period)));
    let password = StaticPassword {
        password: account.text("password")?,
        former: account.text("last_password")?,
        rotated: last.or(created).unwrap_or(import.now),
        is_deferred: !account.is_set("password"),
        is_unverified: unfinished.iter().any(|(role, before)| role == name && *before >= last),
        ..StaticPassword::default()
    };
    let fields = account.without(&["password", "last_password", "last_vault_rotation", "next_vault_rotation"]);
    let mut draft = Draft::default();
    import.write_to_draft(&mut draft, &LdapEngine, &path, fields.with("skip_import_rotation", true))?;
    let role: StaticRole = draft.get_json(&static_role_key(name))?;
    claim_accounts(owned, role.account_names().into_iter().map(normalize_account).collect())?;
    if password.is_unverified {
        import.note_change(&path, "a rotation was not finished: the server changes the password at once");
    }
    record::put(&mut draft, &static_password_key(name), &password);
    import.count("static roles");
    import.store(draft)
}

fn import_set(import: &mut Import<'_>, name: &str, stored: Object, owned: &mut BTreeSet<String>) -> ImportResult<()> {
    let key = format!("{SETS}{name}");
    let set = AccountSet { accounts: stored.list(ACCOUNTS_FIELD)?, ..AccountSet::default() };
    // The loans come first: their leases must end the access also if the set is left out.
    for account in &set.accounts {
        import_loan(import, &key, account)?;
    }
    // The endpoint changes the passwords of new accounts, so the set must have them already.
    let mut draft = Draft::default();
    record::put(&mut draft, &key, &set);
    import.write_to_draft(&mut draft, &LdapEngine, &key, stored)?;
    claim_accounts(owned, set.normalized_accounts())?;
    set.accounts.iter().for_each(|account| record::put(&mut draft, &account_key(OWNERS, account), &key));
    import.count("sets");
    import.store(draft)
}

fn import_loan(import: &mut Import<'_>, set: &str, account: &str) -> ImportResult<()> {
    let status = import.get_object(&format!("checkout/{account}"))?;
    let Some(status) = status.filter(|status| !status.is_set("is_available")) else { return Ok(()) };
    let password: String = serde_json::from_slice(&import.get(&format!("password/{account}"))?.unwrap_or_default())
        .map_err(|_| ImportError::unusable(format!("the account {account:?} has no password")))?;
    let borrower =
        Borrower { entity_id: status.text("borrower_entity_id")?, token: status.text("borrower_client_token")? };
    if borrower.entity_id.is_empty() {
        let reason = format!("the borrower of {account:?} has no entity, so it cannot check in: revoke its lease");
        import.note_change(set, reason);
    }
    let mut draft = Draft::default();
    loan::open(&mut draft, account, set, loan_id(&password), borrower);
    import.store(draft)
}

/// Only the password tells the lease of the present borrower from those of earlier ones.
fn loan_id(password: &str) -> String {
    hex::encode(&Sha256::digest(password)[..16])
}

fn claim_accounts(owned: &mut BTreeSet<String>, accounts: BTreeSet<String>) -> ImportResult<()> {
    if !owned.is_disjoint(&accounts) {
        return Err(ImportError::unusable("another static role or set has the same account"));
    }
    owned.extend(accounts);
    Ok(())
}
