//! Adds a secret engine that stores notes, mounts it in a server in this process, and uses it.
#![allow(clippy::print_stdout, reason = "an example")]

use holdfast::extension::{
    Backend, Call, Endpoint, Error, ExtraBackend, Field, FieldKind, Response, read, register_backends, serve, update,
};
use holdfast::{ApiRequest, Client, ClientConfig, Runtime};
use serde_json::json;

struct Notes;

impl Backend for Notes {
    fn about(&self) -> &'static str {
        "Stores notes."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }
}

static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "note/{name}",
    about: "A note.",
    fields: &[Field::new("text", FieldKind::Text, "Text of the note.")],
    // `param(0)` passes the first parameter of the path to the function.
    verbs: &[
        read("Returns the note.", serve!(read_note, param(0))),
        update("Stores the note.", serve!(write_note, param(0))),
    ],
}];

async fn read_note(call: Call<'_>, name: &str) -> Result<Response, Error> {
    let text = call.txn.get(name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "text": String::from_utf8_lossy(&text) })))
}

async fn write_note(call: Call<'_>, name: &str) -> Result<Response, Error> {
    let text = call.request.text("text")?.ok_or_else(|| Error::field("text", "is required"))?;
    call.txn.put(name, text.as_bytes());
    Ok(Response::empty())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    register_backends(&[ExtraBackend { kind: "notes", is_auth: false, backend: &Notes }]);

    let runtime = Runtime::real();
    let (node, root_token) = holdfast::start_in_memory(runtime.clone()).await?;
    let address = node.addresses().into_iter().flatten().next().ok_or("the server has no address")?;
    let config = ClientConfig { token: root_token.as_str().into(), ..ClientConfig::at(format!("http://{address}")) };
    let client = Client::new(runtime, config);

    client.send(ApiRequest::put("sys/mounts/team", json!({ "type": "notes" }))).await?;
    client.send(ApiRequest::put("team/note/monday", json!({ "text": "rotate the keys" }))).await?;
    let note = client.logical(ApiRequest::get("team/note/monday")).await?.ok_or("the note does not exist")?;
    assert_eq!(note.get("text"), Some(&json!("rotate the keys")));
    println!("the engine has stored the note");

    node.shutdown().await;
    Ok(())
}

#[test]
fn runs() -> Result<(), Box<dyn std::error::Error>> {
    main()
}
