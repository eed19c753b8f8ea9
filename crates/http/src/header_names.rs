//! The names of the headers that each request is searched for. A search by text would parse the name each time.

use http::HeaderName;

use holdfast_backend::logical::{namespace, snapshot};

pub(crate) static TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
pub(crate) static WRAP_TTL: HeaderName = HeaderName::from_static("x-vault-wrap-ttl");
pub(crate) static NO_FORWARDING: HeaderName = HeaderName::from_static("x-vault-no-request-forwarding");
pub(crate) static NAMESPACE: HeaderName = HeaderName::from_static(namespace::HEADER);
pub(crate) static RECOVER_SNAPSHOT: HeaderName = HeaderName::from_static(snapshot::RECOVER_HEADER);
pub(crate) static RECOVER_SOURCE: HeaderName = HeaderName::from_static(snapshot::SOURCE_HEADER);
