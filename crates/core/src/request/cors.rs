//! The CORS settings: the web sites that may call this API from a browser. `http::cors` enforces them on every node.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::request::authorize::AccessControl;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::settings;
use holdfast_node::state::views::TableView;

/// Request headers that the API reads. They are always allowed.
const OWN_HEADERS: [&str; 10] = [
    "Content-Type",
    "Authorization",
    "X-Vault-Token",
    "X-Vault-MFA",
    "X-Vault-No-Request-Forwarding",
    "X-Vault-Wrap-Format",
    "X-Vault-Wrap-TTL",
    "X-Requested-With",
    "X-Vault-AWS-IAM-Server-ID",
    "X-Vault-Policy-Override",
];

/// Name of the setting.
pub const NAME: &str = "cors";

/// Settings for requests from other web sites (CORS).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cors {
    /// Allowed origins, as browsers send them (`https://app.example`); `*` alone allows all.
    pub origins: Vec<String>,
    /// Allowed request headers, in addition to the API's own.
    pub more_headers: Vec<String>,
    /// Whether requests may contain credentials that the browser adds, such as cookies.
    pub credentials: bool,
}

impl Record for Cors {
    const NAME: &'static str = "setting";
}

impl Cors {
    /// Returns whether pages of this origin may call the API.
    pub fn allows(&self, origin: &str) -> bool {
        self.origins.iter().any(|known| known == "*" || known == origin)
    }

    /// Returns all allowed request headers.
    pub fn headers(&self) -> Vec<&str> {
        OWN_HEADERS.into_iter().chain(self.more_headers.iter().map(String::as_str)).collect()
    }
}

/// Cache of the settings. It also remembers that there are none.
pub(crate) type CorsView = TableView<Option<Cors>, Option<Arc<Cors>>>;

/// Creates an empty cache.
pub(crate) fn new_cache() -> CorsView {
    CorsView::new(
        schema::Kind::Setting,
        // Other settings have the same kind of key; they are skipped.
        |key, bytes| Ok((key == settings::key(NAME)).then(|| codec::decode(key, bytes)).transpose()?),
        |all| all.get(&settings::key(NAME))?.record.as_ref().clone().map(Arc::new),
    )
    .with_prefixes(&[NAME])
}

impl AccessControl {
    /// Returns the CORS settings that this node has applied, or `None` if there are none or they cannot be read.
    pub async fn cors(&self, unsealed: &UnsealedKeys) -> Option<Arc<Cors>> {
        self.cors.get(self.state.replicated(), &unsealed.keyring).await.ok()?.as_ref().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let cors = Cors { origins: vec!["https://a".into()], more_headers: vec!["X-A".into()], credentials: true };
        codec::assert_stored_as(&cors, "01010968747470733a2f2f610103582d4101");
    }
}
