//! External account binding: a user with a token gets a secret, and gives it to an ACME client to register one account.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::DirectoryContext;
use super::problem::{AcmeError, Problem, ProblemKind};
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Response, Result};
use holdfast_backend::{Call, fields, json};
use holdfast_base::runtime::UnixTime;
use holdfast_base::secret::Secret;

#[derive(Serialize, Deserialize)]
pub(super) struct AccountBinding {
    /// Secret in base64url, as returned to the user.
    pub key: String,
    pub directory: String,
    pub created: UnixTime,
}

impl AccountBinding {
    fn to_json(&self) -> Map<String, Value> {
        Map::from_iter([
            ("key_type".to_string(), json!("hs")),
            ("acme_directory".to_string(), json!(format!("{}/directory", self.directory))),
            ("created_on".to_string(), json!(UnixTime(self.created.seconds() * 1_000_000_000).rfc3339())),
        ])
    }
}

/// Creates a secret for a directory.
pub(super) fn create(call: Call<'_>, directory: &str) -> Result<Response> {
    // Clients decode the whole text as base64url, so the readable prefix is part of the key.
    let key = format!("vault-eab-0-{}", URL_SAFE_NO_PAD.encode(call.entropy.bytes::<32>()));
    let (id, binding) = (call.entropy.uuid(), AccountBinding { key, directory: directory.into(), created: call.now });
    json::put(call.txn, &format!("{BINDINGS}{id}"), &binding);
    let mut shown = binding.to_json();
    shown.insert("id".into(), json!(id));
    shown.insert("key".into(), json!(binding.key));
    Ok(Response { data: Some(shown), ..Response::default() })
}

/// Lists the unused secrets by id, without their keys.
pub(in super::super) async fn list(mut call: Call<'_>) -> Result<Response> {
    let (ids, has_more) = fields::page_of_names(&mut call, BINDINGS, "").await?;
    let mut page = ListPage::default();
    for id in ids {
        match json::get::<AccountBinding>(call.txn, &format!("{BINDINGS}{id}")).await? {
            Some(binding) => page.push(&id, binding.to_json().into()),
            None => page.push_name(id),
        }
        if page.is_full() {
            break;
        }
    }
    page.finish(has_more)
}

pub(in super::super) async fn delete(call: Call<'_>, id: &str) -> Result<Response> {
    let path = format!("{BINDINGS}{id}");
    let is_known = call.txn.get(&path).await?.is_some();
    call.txn.delete(&path);
    let response = Response::empty();
    Ok(if is_known { response } else { response.warn(format!("No key id found with id: {id}")) })
}

/// Uses up a secret for a new account, if the secret signed the binding.
pub(super) async fn redeem(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    id: &str,
    is_signed: impl Fn(&[u8]) -> bool,
) -> Result<(), AcmeError> {
    let path = format!("{BINDINGS}{id}");
    let known = !id.is_empty() && !id.contains('/');
    let binding: Option<AccountBinding> = if known { json::get(call.txn, &path).await? } else { None };
    let fits = binding.filter(|binding| binding.directory == place.directory).is_some_and(|binding| {
        let key = Secret::new(URL_SAFE_NO_PAD.decode(binding.key).unwrap_or_default());
        !key.is_empty() && is_signed(key.danger_expose())
    });
    if !fits {
        return Err(Problem::new(
            ProblemKind::Unauthorized,
            "the external account binding is invalid in this directory",
        )
        .into());
    }
    call.txn.delete(&path);
    Ok(())
}

/// Storage prefix of the secrets.
pub(super) const BINDINGS: &str = "acme/bindings/";
