//! The document of one mount, from which the console makes its pages.

use holdfast::catalog;
use holdfast_backend::logical::{Error, Operation};
use serde_json::{Value, json};

use super::{Server, assert_none, list_mounted_endpoints};

async fn document(server: &Server, token: &str, mount: &str) -> Result<Value, Error> {
    let response = server.send(Operation::Read, "sys/internal/specs/openapi", token, json!({ "mount": mount })).await?;
    Ok(serde_json::from_slice(&response.raw.expect("a document").body).expect("JSON"))
}

/// Returns the schema to which a request body or a response refers.
fn schema<'a>(document: &'a Value, body: &Value) -> &'a Value {
    let reference = body["content"]["application/json"]["schema"]["$ref"].as_str().expect("a reference");
    document.pointer(&reference[1..]).expect("the schema")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_gets_only_the_mounts_that_it_can_use() {
    let server = Server::start().await;
    let token = server.token(&[("pki/issue/web", "update"), ("ssh/*", "deny")]).await;
    for mount in ["pki", "pki/", "sys", "auth/token/", "identity"] {
        let found = document(&server, &token, mount).await.unwrap_or_else(|error| panic!("{mount}: {error}"));
        assert_eq!(found["servers"][0]["url"], format!("/v1/{}", mount.trim_end_matches('/')));
    }
    for mount in ["ssh", "transit", "auth/userpass", "missing", "auth/missing", "pki/issue", "pki/../ssh", "/"] {
        assert_eq!(document(&server, &token, mount).await, Err(Error::denied()), "{mount}");
    }
    for mount in ["sys", "pki", "missing"] {
        assert_eq!(document(&server, "", mount).await, Err(Error::no_token()), "{mount}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_document_has_the_marks_of_the_rows() {
    let server = Server::start().await;
    let pki = document(&server, &server.root, "pki").await.expect("a document");
    let list = |path: &str| {
        let list = &pki["paths"][path]["get"];
        json!([list["x-vault-displayAttrs"]["name"], list["x-holdfast-itemPath"], list["x-holdfast-canCreate"]])
    };
    assert_eq!(list("/roles"), json!(["Roles", "/roles/{name}", true]));
    assert_eq!(list("/issuers"), json!(["Issuers", "/issuer/{issuer_ref}", null]));
    assert_eq!(list("/certs/detailed"), json!(["Certificates", "/cert/{serial}", null]));

    let write = &pki["paths"]["/roles/{name}"]["post"];
    let role = schema(&pki, &write["requestBody"]);
    assert_eq!(write["x-holdfast-replaces"], true);
    assert_eq!(role["x-holdfast-fieldOrder"][0], "issuer_ref");
    assert_eq!(role["properties"]["require_cn"]["default"], true);
    assert_eq!(role["properties"]["cn_validations"]["default"], json!(["email", "hostname"]));
    assert_eq!(role["properties"]["allowed_domains"]["example"], json!(["example.com"]));

    let (path, sign) = (&pki["paths"]["/sign/{role}"], &pki["paths"]["/sign/{role}"]["post"]);
    assert_eq!(path["parameters"][0]["schema"]["x-holdfast-namesFrom"], "roles");
    assert_eq!(sign["x-vault-displayAttrs"], json!({ "action": "Sign a CSR" }));
    assert_eq!(sign["x-holdfast-mainFields"], json!(["csr", "common_name", "alt_names", "ip_sans", "ttl"]));
    let answer = schema(&pki, &pki["paths"]["/issue/{role}"]["post"]["responses"]["200"]);
    let key = &answer["properties"]["data"]["properties"]["private_key"];
    assert_eq!(key["x-vault-displayAttrs"], json!({ "editType": "textarea", "sensitive": true }));
    assert!(pki["paths"]["/revoke"]["post"]["x-holdfast-confirm"].is_string());

    let aws = document(&server, &server.root, "aws").await.expect("a document");
    assert_eq!(aws["paths"]["/creds/{name}"]["get"]["x-holdfast-mainFields"], json!(["ttl"]));
    let identity = document(&server, &server.root, "identity").await.expect("a document");
    let entity = schema(&identity, &identity["paths"]["/entity/name/{name}"]["get"]["responses"]["200"]);
    assert_eq!(entity["properties"]["data"]["properties"]["group_ids"]["x-holdfast-namesFrom"], "group/id");

    let system = document(&server, &server.root, "sys").await.expect("a document");
    let types = system["x-holdfast-mountTypes"].as_array().expect("the types");
    let names: Vec<&str> = types.iter().filter_map(|entry| entry["type"].as_str()).collect();
    assert_eq!(names, [catalog::BUILT_IN.names(false), catalog::BUILT_IN.names(true)].concat());
    assert!(types.iter().any(|entry| entry["type"] == "kv" && entry["options"] == json!({ "version": "2" })));
    assert!(types.iter().any(|entry| entry["type"] == "pki" && entry["config"]["max_lease_ttl"] == "87600h"));
}

/// A generated client would send the defaults with each update, and so reset settings.
#[tokio::test(flavor = "multi_thread")]
async fn the_document_of_all_mounts_has_no_defaults() {
    let server = Server::start().await;
    let all = document(&server, &server.root, "").await.expect("a document");
    let role = &all["paths"]["/auth/approle/role/{role_name}"];
    assert_eq!(role["x-vault-createSupported"], true);
    let flag = &schema(&all, &role["post"]["requestBody"])["properties"]["bind_secret_id"];
    assert_eq!((&flag["type"], flag.get("default")), (&json!("boolean"), None));
}

#[test]
fn marks_name_rows_that_exist() {
    let (places, mut faults) = (list_mounted_endpoints(), Vec::new());
    let has_row = |path: &str, operation| {
        places.iter().filter(|place| place.has(operation)).any(|place| {
            let mut choices = place.row.fields.iter().flat_map(|field| field.values.iter().map(|it| (field.name, it)));
            let pattern = place.pattern();
            pattern == path || choices.any(|(name, value)| pattern.replace(&format!("{{{name}}}"), value) == path)
        })
    };
    for place in &places {
        let in_mount =
            |path: &str| path.strip_prefix('/').map_or_else(|| format!("{}{path}", place.mount), String::from);
        let lists = place.row.fields.iter().filter_map(|field| Some((field.names_from?, Operation::List)));
        let items = place.row.verbs.iter().filter_map(|verb| Some((verb.item_path?, Operation::Read)));
        let missing = lists.chain(items).filter(|(path, operation)| !has_row(&in_mount(path), *operation));
        faults.extend(missing.map(|(path, _)| format!("{} names {path}", place.pattern())));
    }
    assert_none(&faults);
}
