//! The kinds of objects that a mount has in the API. `migrate from-server` and `migrate compare` read only these paths,
//! so they never read one with an effect, such as `creds/`, `code/` or `backup/`.

use serde_json::{Map, Value};

/// One kind of object. Its paths are relative to the mount.
#[derive(Debug)]
pub struct Kind {
    /// Path of the only object, or of the list.
    pub path: &'static str,
    /// The objects in a report, in the plural.
    pub noun: &'static str,
    pub shape: Shape,
    pub class: Class,
    pub transfer: Transfer,
    pub stage: Stage,
    /// Whether callers could gain rights if such an object is missing.
    pub restricts: bool,
    /// Whether only the root namespace has such objects.
    pub is_of_cluster: bool,
    /// Fields that say nothing, or repeat what another object says.
    pub ignored: &'static [&'static str],
    /// Fields that the server chooses, so that they differ in a copy.
    pub assigned: &'static [&'static str],
    /// Fields that are compared, but cannot be written.
    pub derived: &'static [&'static str],
    /// Fields that some products do not show, and that restrict nobody.
    pub optional: &'static [&'static str],
    /// Values that mean the same as a missing field.
    pub defaults: &'static [(&'static str, &'static str)],
    pub caveats: &'static [Caveat],
}

/// A way in which this server is stricter with an object than Vault and Holdfast 0.5.0 are.
#[derive(Debug)]
pub struct Caveat {
    /// Gets the object's fields, with the names of the API.
    pub applies: fn(&Map<String, Value>) -> bool,
    pub advice: &'static str,
}

impl Kind {
    pub fn caveats_of(&self, data: &Map<String, Value>) -> impl Iterator<Item = &'static str> {
        self.caveats.iter().filter(|caveat| (caveat.applies)(data)).map(|caveat| caveat.advice)
    }
}

/// Returns a text field of an object; empty if it is missing.
pub fn text<'a>(data: &'a Map<String, Value>, field: &str) -> &'a str {
    data.get(field).and_then(Value::as_str).unwrap_or_default()
}

/// How the objects of a kind are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Single,
    /// A list of names, with folders. The objects are below `at`.
    Named {
        at: &'static str,
    },
    /// A list of names whose objects are not read.
    NamesOnly,
    /// A list of ids; the objects are below `at`. Objects with equal `labels` correspond to each other. If there is a
    /// `named_at`, the labels are a unique name, and a report shows that name below it.
    ById {
        at: &'static str,
        labels: &'static [&'static str],
        named_at: Option<&'static str>,
    },
}

/// The kinds that need code of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Plain,
    /// It never changes, so its name identifies it.
    AcmeBinding,
    Alias,
    AppRole,
    AuditHeaders,
    /// A missing CRL has status 400.
    Crl,
    /// A missing team or user has status 200 and no fields.
    GitHubMapping,
    Group,
    KubernetesConfig,
    Kv1,
    Kv2,
    Lease,
    MfaMethod,
    OidcKey,
    OidcProvider,
    Policy,
    SecretId,
    SshCa,
    /// Vault has no list of issuers, only the default one.
    SshIssuer,
    SshRole,
    Token,
    TransitKey,
    User,
}

/// The treatment of an object by `from-server`. Each text tells the operator what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    Copy,
    /// Copies the object without a secret that belongs to it.
    CopyWithout(&'static str),
    /// Copies the object unless `field` is set: then it needs a secret.
    CopyUnless {
        field: &'static str,
        advice: &'static str,
    },
    /// Reports each object that the new server lacks.
    ByHand(&'static str),
    /// Reports the list as a whole.
    AllByHand(&'static str),
    /// The object follows from others.
    Skip,
}

/// The order of a copy. An object comes after those that it names, and logins come after all that restricts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Entities,
    Groups,
    Aliases,
    Policies,
    Contents,
    Settings,
    Logins,
    Last,
}

pub const fn single(path: &'static str) -> Kind {
    Kind {
        path,
        noun: "settings",
        shape: Shape::Single,
        class: Class::Plain,
        transfer: Transfer::Copy,
        stage: Stage::Settings,
        restricts: false,
        is_of_cluster: false,
        ignored: &[],
        assigned: &[],
        derived: &[],
        optional: &[],
        defaults: &[],
        caveats: &[],
    }
}

pub const fn named(path: &'static str, noun: &'static str) -> Kind {
    Kind { noun, shape: Shape::Named { at: path }, stage: Stage::Contents, ..single(path) }
}

pub const fn login_objects(path: &'static str, noun: &'static str) -> Kind {
    Kind { stage: Stage::Logins, ..named(path, noun) }
}

pub const fn setting_by_hand(path: &'static str) -> Kind {
    Kind { transfer: Transfer::ByHand("write this setting on the new server"), ..single(path) }
}

pub const fn unserved(path: &'static str, noun: &'static str, advice: &'static str) -> Kind {
    Kind { shape: Shape::NamesOnly, transfer: Transfer::ByHand(advice), ..named(path, noun) }
}
