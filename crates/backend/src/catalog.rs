//! The lookup of backends by the type of a mount. The program has the list (`src/catalog.rs`) and gives it to the core,
//! so the core does not depend on the engines and auth methods.

use std::collections::BTreeMap;

use crate::Backend;
use crate::logical::{Error, Result};

/// Options of a mount, such as `version`.
type MountOptions = BTreeMap<String, String>;

/// The secret engines and auth methods of a program.
pub struct Catalog {
    /// Types of the built-in secret engines that an operator may mount, sorted.
    pub engine_kinds: &'static [&'static str],
    /// Types of the built-in auth methods, sorted.
    pub auth_kinds: &'static [&'static str],
    /// Returns whether an operator may mount this type.
    pub has: fn(kind: &str, is_auth: bool) -> bool,
    /// Returns the backend of a mount; `None` if the core serves the mount itself. An engine and an auth method may have
    /// the same name.
    pub find: fn(kind: &str, is_auth: bool, options: &MountOptions) -> Option<&'static dyn Backend>,
}

impl Catalog {
    /// A catalog without any backend.
    pub const EMPTY: Catalog = Catalog { engine_kinds: &[], auth_kinds: &[], has: |_, _| false, find: |_, _, _| None };
}

/// Returns whether the options of a `kv` mount select version 2.
pub fn is_versioned(options: &MountOptions) -> bool {
    options.get("version").is_some_and(|version| version == "2")
}

/// # Errors
/// If the engine does not support these options.
pub fn check_options(kind: &str, options: &MountOptions) -> Result<()> {
    match options.get("version").map(String::as_str) {
        None | Some("" | "1" | "2") => Ok(()),
        Some(version) => Err(Error::invalid(format!("the {kind} engine has no version {version:?}"))),
    }
}
