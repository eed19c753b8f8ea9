//! Checks whether the services that unseal the server can encrypt and decrypt for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Report;
use holdfast_base::runtime::Runtime;
use holdfast_config::Config;
use holdfast_node::seal::kms::{self, RetryClass};

pub(super) async fn check_seal_services(
    runtime: &Runtime,
    config: &Config,
    environment: &BTreeMap<String, String>,
    report: &mut Report,
) {
    let environment = Arc::new(environment.clone());
    for stanza in config.seals.iter().filter(|stanza| !stanza.disabled) {
        let name = format!("seal {:?}", stanza.name);
        let service = match kms::create_kms(stanza, runtime, &environment).await {
            Ok(Some(service)) => service,
            Ok(None) => {
                report.success("seal", "this server is unsealed with shares, which people enter after each start");
                continue;
            }
            Err(error) => {
                report.failure("seal", error.to_string(), "correct the stanza");
                continue;
            }
        };
        if service.awaits_key().await.unwrap_or(false) {
            let remedy =
                "`operator init` or `operator change-seal` creates it; if the cluster uses it already, restore it";
            report.warning("seal", format!("{name} has no key yet"), remedy);
            continue;
        }
        match kms::probe(&*service, &runtime.entropy).await {
            Ok(key) => report.success("seal", format!("{name} can encrypt and decrypt with {key}")),
            Err(error) => report.failure(
                "seal",
                format!("{name}: {error}"),
                match error.remedy {
                    RetryClass::Wait => {
                        "check that this machine can reach the service: until then the server stays sealed"
                    }
                    RetryClass::Person => "allow the server's identity to encrypt and decrypt with this key",
                    RetryClass::Configuration => "correct the stanza",
                },
            ),
        }
    }
    if config.seals.is_empty() {
        report.success("seal", "this server is unsealed with shares, which people enter after each start");
    }
}
