//! Starts a server in this process, and tests a policy with it.
#![allow(clippy::print_stdout, reason = "an example")]

use std::error::Error;

use holdfast::{ApiRequest, Client, ClientConfig, Runtime};
use serde_json::json;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let runtime = Runtime::real();
    let (node, root_token) = holdfast::start_in_memory(runtime.clone()).await?;
    let address = node.addresses().into_iter().flatten().next().ok_or("the server has no address")?;
    let config = ClientConfig { token: root_token.as_str().into(), ..ClientConfig::at(format!("http://{address}")) };
    let root = Client::new(runtime, config);

    let policy = r#"path "secret/data/app" { capabilities = ["read"] }"#;
    root.send(ApiRequest::put("sys/policies/acl/app", json!({ "policy": policy }))).await?;
    root.send(ApiRequest::put("secret/data/app", json!({ "data": { "user": "ann" } }))).await?;
    let created = root.logical(ApiRequest::post("auth/token/create", json!({ "policies": ["app"] }))).await?;
    let token = created.and_then(|secret| secret.auth).ok_or("the response has no token")?.client_token;

    let app = root.with(|config| config.token = token.as_str().into());
    app.send(ApiRequest::get("secret/data/app")).await?;
    let deletion = app.send(ApiRequest::delete("secret/data/app")).await;
    assert_eq!(deletion.err().and_then(|error| error.status()), Some(403));
    println!("the application can read its secret, but cannot delete it");

    node.shutdown().await;
    Ok(())
}

#[test]
fn runs() -> Result<(), Box<dyn Error>> {
    main()
}
