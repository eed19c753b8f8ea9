//! Limits the addresses to which challenges connect, so that clients cannot use them to explore an internal network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use futures_util::future::BoxFuture;
use serde_json::Value;

use holdfast_base::cidr;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_outbound::dns;

/// A network that connects only to permitted addresses. It checks the address itself, not the name, because a name may
/// get another address at any time.
#[derive(Clone)]
struct RestrictedNetwork {
    runtime: Runtime,
    /// `HOST:PORT` of the name server; empty for the system's resolver.
    resolver: String,
    /// Permitted blocks; empty for all addresses except local ones. The clients of a private CA have private addresses.
    permitted: Vec<String>,
    excluded: Vec<String>,
}

/// Returns the runtime with a network that connects only to addresses in `permitted`, unless they are in `excluded`.
pub(super) fn restrict_network(runtime: &Runtime, resolver: &str, permitted: &Value, excluded: &Value) -> Runtime {
    let listed = |value: &Value| {
        let texts = value.as_array().into_iter().flatten().filter_map(Value::as_str);
        texts.map(String::from).collect::<Vec<_>>()
    };
    let net = Network::new(RestrictedNetwork {
        runtime: runtime.clone(),
        resolver: resolver.to_string(),
        permitted: listed(permitted),
        excluded: listed(excluded),
    });
    Runtime { net, ..runtime.clone() }
}

impl RestrictedNetwork {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if self.resolver.is_empty() || address.parse::<SocketAddr>().is_ok() {
            return self.runtime.net.lookup(address).await;
        }
        let (name, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        let port: u16 = port.parse().map_err(io::Error::other)?;
        let found = dns::look_up_addresses(&self.runtime, &self.resolver, name).await.map_err(io::Error::other)?;
        Ok(found.into_iter().map(|host| SocketAddr::new(host, port)).collect())
    }

    fn permits(&self, address: IpAddr) -> bool {
        let is_in = |ranges: &[String]| ranges.iter().any(|range| cidr::block_contains(range, address));
        let is_local = cidr::is_local(address);
        (self.permitted.is_empty() && !is_local || is_in(&self.permitted)) && !is_in(&self.excluded)
    }
}

impl NetworkSource for RestrictedNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let fence = self.clone();
        Box::pin(async move {
            let mut failed = io::Error::new(
                io::ErrorKind::PermissionDenied,
                "config/acme does not permit challenges at the addresses of this name: see challenge_permitted_ip_ranges",
            );
            for found in fence.resolve(&address).await? {
                if fence.permits(found.ip()) {
                    match fence.runtime.net.connect(&found.to_string()).await {
                        Ok(stream) => return Ok(stream),
                        Err(error) => failed = error,
                    }
                }
            }
            Err(failed)
        })
    }

    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// This test opens no connection.
    #[test]
    fn local_addresses_are_not_permitted_by_default() {
        let fence = RestrictedNetwork {
            runtime: Runtime::real(),
            resolver: String::new(),
            permitted: Vec::new(),
            excluded: Vec::new(),
        };
        let permits = |address: &&str| fence.permits(address.parse().expect("an address"));
        assert!(["10.0.0.1", "192.0.2.1", "fd12::1"].iter().all(permits));
        assert!(!["0.0.0.0", "127.0.0.2", "::ffff:127.0.0.1", "::1", "169.254.1.1", "fe80::1"].iter().any(permits));
    }

    #[tokio::test]
    async fn only_permitted_addresses_are_reached() {
        let runtime = Runtime::real();
        let server = runtime.net.listen("127.0.0.1:0").await.expect("a free port");
        let port = server.local_addr().expect("an address").port();
        for (permitted, excluded, is_reached) in [
            (json!([]), json!([]), false),
            (json!(["127.0.0.0/8"]), json!([]), true),
            (json!(["10.0.0.0/8"]), json!([]), false),
            (json!([]), json!(["127.0.0.1"]), false),
            (json!(["127.0.0.0/8"]), json!(["127.0.0.1"]), false),
        ] {
            let fenced = restrict_network(&runtime, "", &permitted, &excluded);
            let reached = fenced.net.connect(&format!("127.0.0.1:{port}")).await;
            assert_eq!(reached.is_ok(), is_reached, "{permitted} {excluded}");
        }
    }

    #[tokio::test]
    async fn the_configured_resolver_finds_the_host() {
        let runtime = crate::pki::acme::challenge::tests::server("resolver:53", |mut stream| {
            tokio::spawn(async move {
                let mut message = vec![0; stream.read_u16().await.unwrap().into()];
                stream.read_exact(&mut message).await.unwrap();
                // The query becomes a response with one record of the type A.
                (message[2], message[7]) = (0x81, 1);
                message.extend(b"\xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04\x0a\0\0\x07");
                stream.write_u16(message.len().try_into().unwrap()).await.unwrap();
                stream.write_all(&message).await.unwrap();
            });
        });
        let fence =
            RestrictedNetwork { runtime, resolver: "resolver:53".into(), permitted: Vec::new(), excluded: Vec::new() };
        assert_eq!(fence.resolve("web.test:80").await.unwrap(), [SocketAddr::from(([10, 0, 0, 7], 80))]);
    }
}
