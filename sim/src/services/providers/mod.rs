//! The providers of identities that auth methods ask, on the host of the account service. Each user belongs to the team,
//! namespace, organization and project with the user's own name, and to the group `staff`.
//!
//! While the services are shaky, each provider is slow, breaks connections, and throttles in its own way.

mod aws;
mod cloud_keys;
mod dns;
pub mod keys;
mod ldap;
mod web;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use holdfast_base::runtime::Runtime;

pub use self::aws::{AccessKeys, user_arn};
pub use self::cloud_keys::google_key_file;
use super::accounts::{Accounts, CallOutcome};
use crate::fault::ServiceFaultMode;

/// The address of the account service.
pub const HOST: &str = "10.0.0.204";
pub const URL: &str = "http://10.0.0.204:8080";
pub const DNS_PORT: u16 = 53;
const LDAP_PORT: u16 = 389;

/// A token or an access key that no provider accepts.
pub const FORGED: &str = "forged";

#[derive(Default)]
pub struct ProviderState {
    departed_users: BTreeSet<String>,
    /// Changed passwords of the LDAP directory, by user.
    passwords: BTreeMap<String, String>,
    pub access_keys: AccessKeys,
    /// The records of the name server, by name.
    pub txt_records: BTreeMap<String, String>,
}

impl ProviderState {
    pub fn remove_user(&mut self, user: &str) {
        self.departed_users.insert(user.to_string());
    }

    fn has_user(&self, user: &str) -> bool {
        user != FORGED && !self.departed_users.contains(user)
    }
}

pub fn first_password(user: &str) -> String {
    format!("password-of-{user}")
}

/// Returns the variables that direct a node to these providers, for addresses that no mount can set.
pub fn environment() -> BTreeMap<String, String> {
    let variables = [
        ("AZURE_AUTHORITY_HOST", URL),
        ("AZURE_GRAPH_ENDPOINT", URL),
        ("GCE_METADATA_HOST", URL.trim_start_matches("http://")),
    ];
    variables.into_iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// Starts the tasks that serve HTTP, LDAP and DNS. Fails if a port is in use.
pub(super) async fn start(accounts: &Accounts, runtime: &Runtime) -> io::Result<()> {
    for port in [8080, LDAP_PORT, DNS_PORT] {
        let listener = runtime.net.listen(&format!("0.0.0.0:{port}")).await?;
        let (accounts, clock) = (accounts.clone(), runtime.clock.clone());
        tokio::spawn(async move {
            loop {
                let Ok((stream, _)) = listener.accept().await else { continue };
                if port == DNS_PORT {
                    tokio::spawn(dns::serve_connection(stream, accounts.clone()));
                } else if port == LDAP_PORT {
                    tokio::spawn(ldap::serve_connection(stream, accounts.clone()));
                } else {
                    tokio::spawn(web::serve_connection(stream, accounts.clone(), clock.clone()));
                }
            }
        });
    }
    Ok(())
}

/// Draws whether a provider throttles a request. An error breaks the connection before the request has any effect.
fn draw_throttling(accounts: &Accounts) -> io::Result<bool> {
    match accounts.fault_mode() {
        ServiceFaultMode::Well => Ok(false),
        ServiceFaultMode::Shaky => Ok(accounts.draw_percent() < 20),
        ServiceFaultMode::Down => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

/// Delays the answer to a request that has had its effect. An error breaks the connection.
async fn delay_answer(accounts: &Accounts) -> io::Result<()> {
    if accounts.take_answer_loss() {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    // One login takes several requests, so most of them must be fast also while the services are shaky.
    if accounts.draw_percent() >= 8 {
        tokio::time::sleep(Duration::from_micros(200 * accounts.draw_percent())).await;
    } else if accounts.draw_outcome().await != CallOutcome::Done {
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    Ok(())
}
