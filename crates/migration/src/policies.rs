//! Imports ACL policies and password policies.
//!
//! A policy that this server refuses cannot simply be left out: its rules may deny a path, or hide a wider rule of
//! another policy, and its tokens would gain these rights. So a policy that denies each of its paths takes its place.

use super::{Conversion, required};
use holdfast_backend::import::{ImportError, ImportResult, Object, Product};
use holdfast_backend::passwords;
use holdfast_backend::policy::parse::depends_on_slashes;
use holdfast_backend::policy::password::PasswordPolicy;
use holdfast_backend::policy::{Policy, builtin, name};
use holdfast_base::hcl;
use holdfast_node::record_writer::RecordWriter;
use holdfast_node::state::policies::{self, PolicyDefaults, StoredPolicy};
use holdfast_node::state::settings;

pub(super) const ACL_PATH: &str = "sys/policies/acl/";
const PASSWORD_PATH: &str = "sys/policies/password/";

/// A policy of Vault that no token can get, and that its lists hide.
const CONTROL_GROUP: &str = "control-group";

impl Conversion<'_> {
    pub(super) fn import_policies(&mut self) -> ImportResult<()> {
        let default = StoredPolicy::new(name::DEFAULT, builtin::DEFAULT_TEXT, self.now);
        self.output.put_record(policies::key(name::DEFAULT), &default);
        if self.product == Product::Vault && self.namespace.record.id().is_root() {
            let defaults = PolicyDefaults { slashes_in_templates: true };
            self.output.put_record(settings::key(PolicyDefaults::SETTING), &defaults);
        }
        self.for_each("sys/policy/", ACL_PATH, |this, name, stored| {
            required(&format!("the policy {name:?}"), this.import_policy(&name::normalize(name), stored))
        })?;
        self.for_each("sys/password_policy/", PASSWORD_PATH, |this, name, stored| {
            let text = Object::parse(stored)?.text("policy")?;
            PasswordPolicy::parse(&text).map_err(ImportError::Unusable)?;
            this.output.put_record(passwords::policy_key(name), &passwords::StoredPolicy { text });
            this.report.count(PASSWORD_PATH, "policies");
            Ok(())
        })
    }

    /// Names the token, entity or group at `path` in the report if one of its policies was refused.
    pub(super) fn report_refused_policies(&mut self, path: &str, policies: &[String]) {
        let number = self.namespace.record.number;
        for policy in
            policies.iter().filter(|policy| self.refused_policies.contains(&(number, name::normalize(policy))))
        {
            self.report.note_change(path, format!("its policy {policy:?} is left out, and denies its paths now"));
        }
    }

    fn import_policy(&mut self, name: &str, stored: &[u8]) -> ImportResult<()> {
        if builtin::find_unstored(name).is_some() || name == CONTROL_GROUP && self.product == Product::Vault {
            return Ok(());
        }
        let old = Object::parse(stored)?;
        let mut text = old.text("Raw")?;
        match Policy::parse(name, &text) {
            Ok(_) => self.report.count(ACL_PATH, "policies"),
            Err(error) => {
                text = denying_text(name, &text).ok_or_else(|| {
                    ImportError::unusable(format!("{error}; rewrite it in the old cluster, and take a new snapshot"))
                })?;
                let error = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
                let reason = format!("{error}; until it is rewritten, a policy with this name denies all its paths");
                self.report.leave_out(format!("{ACL_PATH}{name}"), reason);
                self.refused_policies.insert((self.namespace.record.number, name.to_string()));
            }
        }
        let has_list_words =
            Policy::parse(name, &text).is_ok_and(|policy| policy.grants_scan() || policy.has_list_keys());
        let policy = StoredPolicy {
            has_list_words,
            version: old.unsigned::<u64>("DataVersion")?.max(1),
            modified: old.time("Modified")?.unwrap_or(self.now),
            cas_required: old.flag("CASRequired")?,
            expires: old.time("Expiration")?,
            slashes_in_templates: old.flag("AllowSlashesInIdentityTemplates")?
                || self.product == Product::Vault && depends_on_slashes(&text),
            wildcards_in_templates: old.flag("AllowWildcardsInIdentityTemplates")?,
            ..StoredPolicy::new(name, &text, self.now)
        };
        if let Some(expires) = policy.expires {
            self.output.put(policies::expiry_key_in(self.namespace.record.id(), expires, name), b"");
        }
        self.output.put_record(policies::key(name), &policy);
        Ok(())
    }
}

/// Returns a policy that denies each path of `text`, with `text` as a comment if that fits. Returns `None` if the paths
/// cannot be read.
fn denying_text(name: &str, text: &str) -> Option<String> {
    let body = hcl::parse(text).ok()?;
    let mut rules = String::from("# The import has refused this policy, and denies its paths instead.\n");
    for block in body.labelled_blocks("path").ok()? {
        rules += &format!("path {} {{ capabilities = [\"deny\"] }}\n", serde_json::Value::from(block.label));
    }
    let comment = text.split(['\n', '\r']).collect::<Vec<_>>().join("\n# ");
    let commented = format!("{rules}\n# The old text:\n# {comment}\n");
    [commented, rules].into_iter().find(|text| Policy::parse(name, text).is_ok())
}
