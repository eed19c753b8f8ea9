//! The lookup of backends by the type of a mount. The program has the list (`src/catalog.rs`) and gives it to the core,
//! so the core does not depend on the engines and auth methods.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use crate::Backend;
use crate::logical::{Error, Result};

/// Options of a mount, such as `version`.
type MountOptions = BTreeMap<String, String>;

/// A `Box` of a backend, or a program's reference to one.
type SharedBackend = Arc<dyn Deref<Target = dyn Backend> + Send + Sync>;

/// The secret engines and auth methods of a server.
#[derive(Clone, Default)]
pub struct Catalog {
    rows: Vec<CatalogRow>,
    secret_fields: Arc<BTreeSet<&'static str>>,
}

/// A type of mount. An engine and an auth method may have the same name.
#[derive(Clone)]
pub struct CatalogRow {
    pub name: String,
    pub is_auth: bool,
    pub origin: Origin,
    /// The cluster version that a new mount needs, because nodes of earlier releases lack the backend; 0 for any.
    pub cluster_version: u32,
    backend: SharedBackend,
    version_2: Option<SharedBackend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    BuiltIn,
    /// Built in, but in no list: an older name, or a type that only the server mounts.
    Unlisted,
    /// From a program that embeds the server.
    Custom,
}

impl CatalogRow {
    pub fn new(
        name: &str,
        is_auth: bool,
        origin: Origin,
        backend: impl Deref<Target = dyn Backend> + Send + Sync + 'static,
    ) -> CatalogRow {
        CatalogRow {
            name: name.into(),
            is_auth,
            origin,
            cluster_version: 0,
            backend: Arc::new(backend),
            version_2: None,
        }
    }

    /// Sets [`CatalogRow::cluster_version`].
    pub fn since(self, cluster_version: u32) -> CatalogRow {
        CatalogRow { cluster_version, ..self }
    }

    /// Sets the backend of the mounts that are [versioned](is_versioned).
    pub fn with_version_2(self, backend: impl Backend) -> CatalogRow {
        CatalogRow { version_2: Some(Arc::new(Box::new(backend) as Box<dyn Backend>)), ..self }
    }
}

impl Catalog {
    /// Adds a type, unless the catalog has one of this name.
    pub fn with(mut self, row: CatalogRow) -> Catalog {
        if self.get(&row.name, row.is_auth).is_none() {
            let endpoints = row.version_2.iter().chain([&row.backend]).flat_map(|backend| backend.endpoints());
            let secret = endpoints.flat_map(|endpoint| endpoint.fields).filter(|field| field.secret);
            Arc::make_mut(&mut self.secret_fields).extend(secret.map(|field| field.name));
            self.rows.push(row);
        }
        self
    }

    pub fn get(&self, kind: &str, is_auth: bool) -> Option<&CatalogRow> {
        self.rows.iter().find(|row| row.is_auth == is_auth && row.name == kind)
    }

    /// Returns the backend of a mount; `None` if the core serves the mount itself.
    pub fn find(&self, kind: &str, is_auth: bool, options: &MountOptions) -> Option<&dyn Backend> {
        let row = self.get(kind, is_auth)?;
        Some(&***row.version_2.as_ref().filter(|_| is_versioned(options)).unwrap_or(&row.backend))
    }

    /// Returns the names of the built-in auth methods or secret engines, in the order of their rows.
    pub fn names(&self, is_auth: bool) -> Vec<&str> {
        let listed = self.rows.iter().filter(|row| row.is_auth == is_auth && row.origin == Origin::BuiltIn);
        listed.map(|row| row.name.as_str()).collect()
    }

    /// Returns the names of the secret fields of all endpoints, for the audit log.
    pub fn secret_fields(&self) -> &Arc<BTreeSet<&'static str>> {
        &self.secret_fields
    }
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
