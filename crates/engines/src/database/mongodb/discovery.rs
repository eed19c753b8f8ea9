//! Finds the server that accepts changes: by DNS, and by asking the members of a replica set.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use simple_dns::rdata::RData;
use simple_dns::{Name, TYPE};

use super::ADMIN;
use super::url::{HOSTS_MAX, MongoUrl, host_name, parse_host};
use super::wire::{self, Wire};
use crate::database::config::Connection;
use crate::database::sessions::{DatabaseError, tls_files};
use holdfast_base::runtime::Runtime;
use holdfast_outbound::{TlsFiles, dns, tls};

/// How long to wait for a primary. By default, an election begins ten seconds after the loss of the last one.
const SELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// Pause between two questions to a secondary.
const ELECTION_POLL: Duration = Duration::from_millis(250);

const DNS_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks all known hosts at once, so that a silent host delays nothing. Waits for an election while a secondary answers.
pub(super) async fn find_primary(
    runtime: &Runtime,
    connection: &Connection,
    url: &MongoUrl,
) -> Result<Wire, DatabaseError> {
    let tls = build_tls_config(runtime, connection, url).await.map_err(DatabaseError::Refused)?;
    let search = Search { runtime, url, tls, server_name: &connection.tls_server_name };
    let mut asked = BTreeSet::from_iter(url.hosts.iter().cloned());
    let mut probes: FuturesUnordered<_> = asked.iter().map(|host| search.probe(host.clone(), None)).collect();
    let mut last_failure = None;
    let selection = async {
        while let Some((host, member)) = probes.next().await {
            match member {
                Ok(Member::Primary(wire)) => return Some(wire),
                Ok(Member::Secondary(wire, peers)) => {
                    probes.push(search.probe(host, Some(wire)));
                    for peer in peers {
                        if asked.len() < 2 * HOSTS_MAX && asked.insert(peer.clone()) {
                            probes.push(search.probe(peer, None));
                        }
                    }
                }
                Err(reason) => {
                    asked.remove(&host);
                    last_failure = Some(format!("{host}: {reason}"));
                }
            }
        }
        None
    };
    let timeout = match tokio::time::timeout(SELECTION_TIMEOUT, selection).await {
        Ok(Some(wire)) => return Ok(wire),
        Ok(None) => None,
        Err(_) => Some(format!("no primary has answered within {} seconds", SELECTION_TIMEOUT.as_secs())),
    };
    Err(DatabaseError::Unreachable(Vec::from_iter(timeout.into_iter().chain(last_failure)).join("; ")))
}

enum Member {
    Primary(Wire),
    /// With the members that it knows.
    Secondary(Wire, Vec<String>),
}

struct Search<'a> {
    runtime: &'a Runtime,
    url: &'a MongoUrl,
    tls: Option<Arc<rustls::ClientConfig>>,
    server_name: &'a str,
}

impl Search<'_> {
    async fn probe(&self, host: String, earlier: Option<Wire>) -> (String, Result<Member, String>) {
        let member = self.ask_for_role(&host, earlier).await;
        (host, member)
    }

    async fn ask_for_role(&self, host: &str, earlier: Option<Wire>) -> Result<Member, String> {
        let mut wire = match earlier {
            Some(wire) => {
                tokio::time::sleep(ELECTION_POLL).await;
                wire
            }
            None => self.connect(host).await?,
        };
        let hello = wire.run(ADMIN, wire::hello()).await.map_err(|failure| match failure {
            DatabaseError::Unreachable(reason) if self.tls.is_none() => format!("{reason}; it may need tls=true"),
            DatabaseError::Unreachable(reason) => reason,
            other => holdfast_backend::logical::Error::from(other).to_string(),
        })?;
        if let Some(expected) = self.url.replica_set.as_deref().filter(|name| hello.text("setName") != Some(name)) {
            return Err(format!("the server is no member of the replica set {expected:?}"));
        }
        if wire::is_primary(hello) {
            return Ok(Member::Primary(wire));
        }
        if self.url.is_direct {
            return Err("the server is not the primary, and directConnection allows no other".into());
        }
        let peers = hello.texts("hosts").into_iter().take(HOSTS_MAX).filter_map(parse_host).collect();
        Ok(Member::Secondary(wire, peers))
    }

    async fn connect(&self, host: &str) -> Result<Wire, String> {
        let net = &self.runtime.net;
        let stream =
            if host.starts_with('/') { net.connect_unix(host.as_ref()).await } else { net.connect(host).await };
        let stream = stream.map_err(|error| error.to_string())?;
        let Some(config) = &self.tls else { return Ok(Wire::new(stream)) };
        let name = if self.server_name.is_empty() { host_name(host) } else { self.server_name };
        tls::connect(Arc::clone(config), name, stream).await.map(Wire::new)
    }
}

async fn build_tls_config(
    runtime: &Runtime,
    connection: &Connection,
    url: &MongoUrl,
) -> Result<Option<Arc<rustls::ClientConfig>>, String> {
    if !(url.has_tls == Some(true)
        || url.tls_files.has_files()
        || connection.requires_tls()
        || connection.implies_tls())
    {
        return Ok(None);
    }
    let TlsFiles { ca_cert_bytes, client_pem, skip_verify, .. } = tls_files(connection);
    // As in Vault, certificates in fields override `tlsInsecure`.
    let skip_verify = skip_verify || url.tls_files.skip_verify && !connection.requires_tls();
    tls::build_config(runtime, &TlsFiles { ca_cert_bytes, client_pem, skip_verify, ..url.tls_files.clone() })
        .await
        .map(Some)
}

/// Replaces the host of a `mongodb+srv` URL by the targets of its SRV records, and takes defaults from its TXT record.
pub(super) async fn resolve_srv(runtime: &Runtime, url: &mut MongoUrl) -> Result<(), String> {
    let name = url.hosts.first().map_or("", |host| host_name(host)).trim_end_matches('.').to_string();
    let service = format!("_{}._tcp.{name}", url.srv_service.as_deref().unwrap_or("mongodb"));
    url.hosts.clear();
    for record in query(runtime, &service, TYPE::SRV).await?.into_iter().take(HOSTS_MAX) {
        let RData::SRV(record) = record else { continue };
        let host = parse_host(&format!("{}:{}", record.target, record.port))
            .filter(|host| shares_domain(host_name(host), &name));
        url.hosts.push(host.ok_or_else(|| format!("{service} names {}, which is in another domain", record.target))?);
    }
    if url.hosts.is_empty() {
        return Err(format!("{service} has no SRV record"));
    }
    for record in query(runtime, &name, TYPE::TXT).await? {
        let RData::TXT(strings) = record else { continue };
        for option in String::try_from(strings).map_err(|error| error.to_string())?.split('&') {
            let (key, value) = option.split_once('=').unwrap_or_default();
            let setting = match key.to_lowercase().as_str() {
                "authsource" => &mut url.auth_source,
                "replicaset" => &mut url.replica_set,
                _ => return Err(format!("the TXT record of {name} may set only authSource and replicaSet")),
            };
            setting.get_or_insert_with(|| value.to_string());
        }
    }
    Ok(())
}

/// TLS verifies only the target's name, so a forged record must not lead out of the domain.
fn shares_domain(target: &str, name: &str) -> bool {
    let parent = name.split_once('.').map(|(_, parent)| parent).filter(|parent| parent.contains('.'));
    target.ends_with(&format!(".{}", parent.unwrap_or(name)))
}

/// Returns the records from the first of the system's name servers that answers.
async fn query(runtime: &Runtime, name: &str, kind: TYPE) -> Result<Vec<RData<'static>>, String> {
    let labels = Name::new(name).map_err(|_| format!("{name} is not a DNS name"))?;
    let settings =
        dns::system_settings(runtime).await.map_err(|error| format!("{error}: list the hosts in a mongodb:// URL"))?;
    let mut failure = String::new();
    for server in settings.get_nameservers_or_local() {
        let server = SocketAddr::new(IpAddr::from(&server), 53).to_string();
        let answer = tokio::time::timeout(DNS_TIMEOUT, dns::query(runtime, &server, labels.clone(), kind)).await;
        match answer.unwrap_or_else(|_| Err("no answer over TCP".into())) {
            Ok(records) => return Ok(records.unwrap_or_default()),
            Err(error) => failure = format!("could not ask the name server {server} for {name}: {error}"),
        }
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srv_targets_stay_in_the_domain() {
        for name in ["db.example.com", "example.com"] {
            assert!(shares_domain("one.example.com", name) && shares_domain("one.db.example.com", name));
            assert!(!shares_domain("one.badexample.com", name) && !shares_domain("other.com", name));
        }
    }
}
