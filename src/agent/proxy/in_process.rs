//! Sends the agent's own requests, such as those of its templates, through the same cache as those of clients,
//! without a socket.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};

use super::Proxy;
use super::listener::Connection;
use crate::client::{Address, Client, TlsFiles};
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_outbound::Proxies;

impl Proxy {
    /// Returns a client for the parts of the agent, without a token. Its requests go through the cache, if there is
    /// one.
    pub fn client(self: &Arc<Self>) -> Client {
        let client = &self.shared.client;
        let address = Address::parse(&client.config().address).ok().filter(|_| self.cache.is_some());
        let Some(address) = address else { return client.clone() };
        let runtime = Runtime { net: Network::new(InProcessNetwork(Arc::clone(self))), ..client.runtime().clone() };
        let mut config = client.config().clone();
        // Error messages contain this address of the server. The proxy itself knows how to reach it.
        config.address = format!("http://{}", address.authority());
        (config.proxies, config.tls) = (Proxies::default(), TlsFiles::default());
        Client::new(runtime, config)
    }
}

/// A network on which each address leads to the proxy.
struct InProcessNetwork(Arc<Proxy>);

/// Size of the buffer between client and proxy, in bytes.
const PIPE: usize = 64 * 1024;

impl NetworkSource for InProcessNetwork {
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (near, far) = tokio::io::duplex(PIPE);
        tokio::spawn(Connection::in_process(Arc::clone(&self.0)).serve(far, false));
        Box::pin(ready(Ok(Box::new(near) as Stream)))
    }

    fn connect_unix(&self, _: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect(String::new())
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn listen_unix(&self, _: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
