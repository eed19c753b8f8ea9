//! The HTTP clients of auth methods.

use std::time::Duration;

use holdfast_backend::ExternalContext;
use holdfast_outbound::cache::{ClientCache, mount_proxies};
use holdfast_outbound::{Http, HttpOptions, TlsFiles};

/// Deadline of a request. People and programs wait for it.
const DEADLINE: Duration = Duration::from_secs(10);

/// Returns the client of the mount. It trusts the CAs in `ca` (PEM), or else those of the system.
pub(crate) fn client(outside: &ExternalContext<'_>, ca: Option<Vec<u8>>) -> Http {
    let tls = TlsFiles { ca_cert_bytes: ca, ..TlsFiles::default() };
    outside.kept.get_or_default::<ClientCache>("http").client(outside.runtime, outside.environment, tls, DEADLINE)
}

/// Returns a client for a single download of at most `bytes_max` bytes. It trusts the CAs of the system.
pub(crate) fn download_client(outside: &ExternalContext<'_>, bytes_max: usize) -> Http {
    let proxies = mount_proxies(outside.environment);
    Http::new(outside.runtime.clone(), HttpOptions { proxies, answer_bytes_max: bytes_max, ..HttpOptions::default() })
}
