//! Imports the second factors of logins. An enforcement keeps the id of a method that is left out. No code passes such
//! a method, so the login fails.

use std::collections::BTreeMap;

use prost::Message;

use super::mounts::ImportedMount;
use super::{Conversion, required};
use holdfast_backend::import::{ImportError, ImportResult};
use holdfast_core::request::second_factor::{ENFORCEMENTS, Enforcement, METHODS, MfaMethod, secret_key};
use holdfast_kv::totp::key::{Algorithm, Key, decode_base32};

const MOUNT: &str = "identity/";
const ENFORCEMENTS_PATH: &str = "identity/mfa/login-enforcement/";

impl Conversion<'_> {
    pub(super) fn import_mfa(&mut self, mount: &ImportedMount) -> ImportResult<()> {
        self.for_each("sys/login-mfa/method/", "identity/mfa/method/", |this, id, stored| {
            let old = OldMethod::decode(stored)?;
            this.check_namespace(&old.namespace)?;
            let method = parse_method(old)?;
            this.in_mount(mount, |import| import.put_json(&format!("{METHODS}{id}"), &method))?;
            this.report.count(MOUNT, "MFA methods");
            this.mfa_methods.insert(id.to_string());
            Ok(())
        })?;
        let mut all = BTreeMap::new();
        self.for_each("sys/login-mfa/enforcement/", ENFORCEMENTS_PATH, |this, _, stored| {
            let old = required("an MFA enforcement", OldEnforcement::decode(stored).map_err(ImportError::from))?;
            this.check_namespace(&old.namespace)?;
            if !old.methods.iter().any(|id| this.mfa_methods.contains(id)) {
                let reason = "all its methods are left out: its logins fail until it gets a TOTP method";
                this.report.note_change(format!("{ENFORCEMENTS_PATH}{}", old.name), reason);
            }
            let is_outside = |id: &&String| !this.tree.of_id(id).record.path.starts_with(&this.namespace.record.path);
            if let Some(id) = old.entities.iter().chain(&old.groups).find(is_outside) {
                let reason = format!("it does not hold for {id}, whose namespace needs an enforcement of its own");
                this.report.note_change(format!("{ENFORCEMENTS_PATH}{}", old.name), reason);
            }
            this.enforced_groups.extend(old.groups.iter().cloned());
            let enforcement = Enforcement {
                id: old.id,
                mfa_method_ids: old.methods,
                auth_method_accessors: old.accessors,
                auth_method_types: old.auth_types,
                identity_group_ids: old.groups,
                identity_entity_ids: old.entities,
            };
            all.insert(old.name, enforcement);
            this.report.count(MOUNT, "MFA enforcements");
            Ok(())
        })?;
        self.in_mount(mount, |import| import.put_json(ENFORCEMENTS, &all))
    }

    /// Announces that the enforced groups of this namespace refuse members from above, whose logins check no code for them.
    pub(super) fn report_enforced_groups(&mut self) {
        let (tree, own) = (self.tree, self.namespace.record.number);
        for id in self.enforced_groups.iter().filter(|id| tree.of_id(id).record.number == own) {
            let reason = "an MFA enforcement names this group, so its direct and indirect members from above get status \
                          403 here: enforce their second factor in their own namespace instead";
            self.report.note_change(format!("{MOUNT}group/id/{id}"), reason);
        }
    }

    /// Imports the secrets of one entity. `secrets` has their settings, by method.
    pub(super) fn import_mfa_secrets(
        &mut self,
        mount: &ImportedMount,
        entity: &str,
        secrets: &BTreeMap<String, MfaSecret>,
    ) -> ImportResult<()> {
        for (method, secret) in secrets {
            let Some(settings) = &secret.totp else { continue };
            let key = self.totp_key(method, entity, settings);
            if let Some(key) = self.report.or_leave_out(&format!("identity/mfa/method/{method}/{entity}"), key)? {
                self.in_mount(mount, |import| import.put_json(&secret_key(method, entity), &key))?;
                self.report.count(MOUNT, "MFA secrets");
            }
        }
        Ok(())
    }

    fn totp_key(&self, method: &str, entity: &str, settings: &TotpSettings) -> ImportResult<Key> {
        let stored = self.get_object(&format!("sys/mfa/totpkeys/{method}/{entity}"))?.unwrap_or_default();
        let secret = decode_base32(&stored.text("key")?)?;
        if secret.is_empty() {
            return Err(ImportError::unusable("the entity's secret is missing"));
        }
        Ok(Key {
            issuer: settings.issuer.clone(),
            account: entity.to_string(),
            period: settings.period.into(),
            digits: settings.digits,
            algorithm: settings.checked_algorithm()?,
            skew: settings.skew.into(),
            ..Key::new(&secret)
        })
    }
}

fn parse_method(old: OldMethod) -> ImportResult<MfaMethod> {
    let missing = || ImportError::unusable(format!("this server has no second factor {:?}", old.kind));
    let OldTotpMethod { issuer, period, algorithm, digits, skew, key_size, qr_size, attempts } =
        old.totp.ok_or_else(missing)?;
    let settings = TotpSettings { issuer, period, algorithm, digits, skew };
    Ok(MfaMethod {
        name: old.name,
        algorithm: settings.checked_algorithm()?.name().into(),
        issuer: settings.issuer,
        period: period.into(),
        key_size: key_size as usize,
        qr_size,
        digits,
        skew: skew.into(),
        max_validation_attempts: if attempts == 0 {
            MfaMethod::default().max_validation_attempts
        } else {
            attempts.into()
        },
    })
}

impl TotpSettings {
    /// Returns the algorithm, if this server can make codes with these settings.
    fn checked_algorithm(&self) -> ImportResult<Algorithm> {
        let is_usual = self.period > 0 && [6, 8].contains(&self.digits) && self.skew <= 1;
        let algorithm = [Algorithm::Sha1, Algorithm::Sha256, Algorithm::Sha512].get(self.algorithm as usize).copied();
        algorithm
            .filter(|_| is_usual)
            .ok_or_else(|| ImportError::unusable("its algorithm, period, digits or skew is unknown"))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct MfaSecret {
    #[prost(message, optional, tag = "2")]
    totp: Option<TotpSettings>,
}

/// The settings of a method at the time at which it made a secret.
#[derive(Clone, PartialEq, Message)]
struct TotpSettings {
    #[prost(string, tag = "1")]
    issuer: String,
    #[prost(uint32, tag = "2")]
    period: u32,
    #[prost(uint32, tag = "3")]
    algorithm: u32,
    #[prost(uint32, tag = "4")]
    digits: u32,
    #[prost(uint32, tag = "5")]
    skew: u32,
}

#[derive(Clone, PartialEq, Message)]
struct OldMethod {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(message, optional, tag = "6")]
    totp: Option<OldTotpMethod>,
    #[prost(string, tag = "10")]
    namespace: String,
}

#[derive(Clone, PartialEq, Message)]
struct OldTotpMethod {
    #[prost(string, tag = "1")]
    issuer: String,
    #[prost(uint32, tag = "2")]
    period: u32,
    #[prost(uint32, tag = "3")]
    algorithm: u32,
    #[prost(uint32, tag = "4")]
    digits: u32,
    #[prost(uint32, tag = "5")]
    skew: u32,
    #[prost(uint32, tag = "6")]
    key_size: u32,
    #[prost(uint32, tag = "7")]
    qr_size: u32,
    #[prost(uint32, tag = "8")]
    attempts: u32,
}

#[derive(Clone, PartialEq, Message)]
struct OldEnforcement {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, repeated, tag = "3")]
    methods: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    accessors: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    auth_types: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    groups: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    entities: Vec<String>,
    #[prost(string, tag = "8")]
    id: String,
}
