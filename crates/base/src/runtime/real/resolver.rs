//! Looks up host names. A call of the system's resolver cannot be cancelled, and takes half a minute if no name server
//! answers. So it runs outside the threads that Raft needs, and all callers for one address share it.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use tokio::sync::watch;

use crate::runtime::net::mark_lookup_error;
use crate::sync::Mutex;

/// Number of different addresses that are looked up at a time.
const LOOKUPS_MAX: usize = 2048;

type Outcome = Option<Result<Vec<SocketAddr>, Arc<io::Error>>>;

static RUNNING: Mutex<BTreeMap<String, watch::Receiver<Outcome>>> = Mutex::new(BTreeMap::new());

/// Returns the addresses of `HOST:PORT`.
pub(super) async fn resolve(address: String) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut lookup = join_lookup(address, |address| Ok(address.to_socket_addrs()?.collect()))?;
    let outcome = lookup.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
    outcome.unwrap_or(Ok(Vec::new())).map_err(|error| match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => mark_lookup_error(io::Error::new(error.kind(), error.to_string())),
    })
}

fn join_lookup(
    address: String,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<watch::Receiver<Outcome>> {
    let mut running = RUNNING.lock();
    if let Some(lookup) = running.get(&address) {
        return Ok(lookup.clone());
    }
    if running.len() >= LOOKUPS_MAX {
        return Err(mark_lookup_error(io::Error::other(format!("{LOOKUPS_MAX} other names wait for the name server"))));
    }
    let ((done, lookup), name) = (watch::channel(None), address.clone());
    std::thread::Builder::new().name("resolver".into()).spawn(move || {
        let found = look_up(&name).map_err(Arc::new);
        RUNNING.lock().remove(&name);
        done.send_replace(Some(found));
    })?;
    running.insert(address, lookup.clone());
    Ok(lookup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_that_give_up_leave_one_call_behind() {
        let (answer, silent) = std::sync::mpsc::channel();
        let hangs = move |_: &str| Ok(vec![silent.recv().expect("an answer")]);
        drop(join_lookup("silent.test:1".into(), hangs).expect("a lookup"));
        let mut later = join_lookup("silent.test:1".into(), |_| Ok(Vec::new())).expect("a lookup");
        assert!(!resolve("localhost:1".into()).await.expect("another name").is_empty());
        answer.send(SocketAddr::from(([127, 0, 0, 1], 1))).expect("the call waits");
        let outcome = later.wait_for(Option::is_some).await.expect("an outcome").clone();
        assert_eq!(outcome.expect("an outcome").expect("addresses").len(), 1);
    }
}
