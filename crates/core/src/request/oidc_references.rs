//! The indexes by which the objects of OpenID Connect are found from the keys, assignments and scopes that they use. They are
//! below the endpoints, because a job builds them.

use serde::Deserialize;

use holdfast_backend::json;
use holdfast_backend::reference_index::ReferenceIndex;

pub(crate) const ROLES: ReferenceIndex = ReferenceIndex { records: "oidc/role/", entries: "oidc/role-uses/", targets };
pub(crate) const CLIENTS: ReferenceIndex =
    ReferenceIndex { records: "oidc/client/", entries: "oidc/client-uses/", targets };
pub(crate) const PROVIDERS: ReferenceIndex =
    ReferenceIndex { records: "oidc/provider/", entries: "oidc/provider-uses/", targets };

pub(crate) static ALL: [ReferenceIndex; 3] = [ROLES, CLIENTS, PROVIDERS];

/// A target is one of these, followed by a name.
pub(crate) const KEY: &str = "key:";
pub(crate) const ASSIGNMENT: &str = "assignment:";
pub(crate) const SCOPE: &str = "scope:";

/// The fields of roles, clients and providers that name other objects.
#[derive(Default, Deserialize)]
#[serde(default)]
struct UsedObjects {
    key: Option<String>,
    assignments: Vec<String>,
    scopes_supported: Vec<String>,
}

fn targets(stored: &[u8]) -> Option<Vec<String>> {
    let used: UsedObjects = json::decode("", stored).ok()?;
    let lists = [(KEY, used.key.as_slice()), (ASSIGNMENT, &used.assignments), (SCOPE, &used.scopes_supported)];
    Some(lists.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| format!("{kind}{name}"))).collect())
}
