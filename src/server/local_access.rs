//! `operator generate-root -config`: answers a challenge with the data directory and the seals of a configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Environment, rehearsal};
use holdfast_base::runtime::Runtime;
use holdfast_node::seal::SealKey;
use holdfast_node::seal::auto::AutoSeal;
use holdfast_node::unseal::auto_unseal::decrypt_offered_key;
use holdfast_node::unseal::local_access::{AccessChallenge, AccessProof};
use holdfast_raft::identity::read_node_key;

/// Returns the proof, and the seal key that decrypts the token. It changes no file.
///
/// # Errors
/// If the configuration or the node's key cannot be read, or no seal decrypts the seal key.
pub(crate) async fn answer_challenge(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: BTreeMap<String, String>,
    challenge: &AccessChallenge,
) -> Result<(AccessProof, SealKey), String> {
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load(&runtime.disk, files, &environment, &interfaces).await;
    let mut config = config.map_err(|error| error.to_string())?;
    if rehearsal::find_directory(&config, runtime).await?.is_some() {
        rehearsal::strip_config(&mut config);
    }
    let directory = config.storage.path.as_deref().ok_or("the configuration has no data directory")?;
    let node_key = read_node_key(runtime, directory, config.node_key_path.as_deref()).await;
    let node_key = node_key.map_err(|error| error.to_string())?;
    let user = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| environment.get(*name)).cloned();
    let seals = super::seals::build(&config, runtime, &Environment(Arc::new(environment))).await;
    let auto = AutoSeal::from_config(&challenge.seal_config).map_err(|error| error.to_string())?;
    let auto = auto.ok_or("the cluster has no auto-unseal")?;
    let seals: Vec<_> = seals.map_err(|error| error.to_string())?.seals.into_iter().map(|(_, seal)| seal).collect();
    let seal_key = decrypt_offered_key(&seals, &auto).await?;
    Ok((AccessProof::sign(&challenge.nonce, user.unwrap_or_default(), &node_key, &seal_key), seal_key))
}
