//! Writes a secret to the KV mount `secret/` of the server in `VAULT_ADDR`, with the token in `VAULT_TOKEN`, and reads it.
#![allow(clippy::print_stdout, reason = "an example")]

use std::error::Error;

use holdfast::{ApiRequest, Client, ClientConfig, Runtime};
use serde_json::json;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    run(|name| std::env::var(name).ok()).await
}

async fn run(environment: impl Fn(&str) -> Option<String>) -> Result<(), Box<dyn Error>> {
    let config = ClientConfig::from_env(|suffix| {
        let name = format!("VAULT_{suffix}");
        environment(&name).map(|value| (name, value))
    })?;
    let client = Client::new(Runtime::real(), config);

    client.send(ApiRequest::put("secret/data/example", json!({ "data": { "user": "ann" } }))).await?;
    let secret = client.logical(ApiRequest::get("secret/data/example")).await?.ok_or("the secret does not exist")?;
    let data = secret.get("data").ok_or("the secret has no data")?;
    println!("user: {}", data["user"]);
    assert_eq!(data["user"], "ann");
    Ok(())
}

#[tokio::test]
async fn runs() -> Result<(), Box<dyn Error>> {
    let (node, token) = holdfast::start_in_memory(Runtime::real()).await?;
    let address = node.addresses().into_iter().flatten().next().ok_or("the server has no address")?;
    let variables = [("VAULT_ADDR", format!("http://{address}")), ("VAULT_TOKEN", token)];
    run(|name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.clone())).await?;
    node.shutdown().await;
    Ok(())
}
