//! The roles of auth methods (`userpass` calls them users): where they are stored, and the endpoints that list, read,
//! write and delete them. Each method defines the fields of its roles.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::import::{Import, ImportResult, Object};
use holdfast_backend::logical::endpoint::{self, OperationHandler, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, Effect, Login, MountTxn, RenewalLimits, TokenParams, fields, json as record};
use holdfast_base::limits;

/// A role of an auth method, stored as JSON.
pub(crate) trait Role: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The folder of the records in the mount's data.
    const FOLDER: &'static str;

    /// Adds the fields that only this method has to the data that a read returns.
    fn add_to_json(&mut self, data: &mut Map<String, Value>);

    /// Settings of the tokens of a login.
    fn token_params(&self) -> &TokenParams;

    /// Creates a role, or changes the fields that the request gives, and stores the role with [`put`].
    fn write(call: Call<'_>, name: &str, found: Option<Self>) -> impl Future<Output = Result<Effect>> + Send;

    /// Deletes the role's record and everything else that the method stores for the role.
    fn delete(call: Call<'_>, name: &str) -> impl Future<Output = Result<()>> + Send {
        async move {
            call.txn.delete(&storage_key::<Self>(name));
            Ok(())
        }
    }
}

/// The parameter `{name}` in the path of a role.
pub(crate) const NAME: Field =
    Field::new("name", FieldKind::Text, "The name; upper and lower case are the same.").ignores_case();

/// The endpoint that lists all roles.
pub(crate) const fn list_endpoint<R: Role>(path: &'static str) -> Endpoint {
    Endpoint {
        path,
        about: "All roles.",
        fields: &[fields::AFTER, fields::LIMIT],
        verbs: const {
            &[endpoint::list("Lists the names of the roles.", serve!(list::<R>))
                .daily("Roles")
                .with_response_fields(&[fields::KEYS])]
        },
    }
}

/// The operations of the endpoint of one role; a read returns the fields in `shown`.
pub(crate) const fn role_operations<R: Role>(shown: &'static [Field]) -> [OperationHandler<Serve>; 3] {
    [
        endpoint::read("Returns the role.", serve!(read::<R>, param(0))).with_response_fields(shown),
        update("Creates a role, or changes the given fields.", serve!(write::<R>, param(0)))
            .with_exists_check(exists::<R>),
        endpoint::delete("Deletes the role. Tokens of earlier logins stay valid.", serve!(delete::<R>, param(0))),
    ]
}

pub(crate) async fn list<R: Role>(call: Call<'_>) -> Result<Response> {
    fields::serve_list(call, R::FOLDER, "").await
}

pub(crate) async fn read<R: Role>(call: Call<'_>, name: &str) -> Result<Response> {
    let role: R = get(call.txn, &name.to_lowercase()).await?.ok_or(Error::Absent)?;
    Ok(Response { data: Some(role_to_json(role)), ..Response::default() })
}

pub(crate) async fn write<R: Role>(call: Call<'_>, name: &str) -> Result<Effect> {
    let name = name.to_lowercase();
    let found = get(call.txn, &name).await?;
    R::write(call, &name, found).await
}

pub(crate) async fn delete<R: Role>(call: Call<'_>, name: &str) -> Result<Response> {
    R::delete(call, &name.to_lowercase()).await?;
    Ok(Response::empty())
}

/// The fields that a read of a role returns.
pub(crate) fn role_to_json<R: Role>(mut role: R) -> Map<String, Value> {
    let mut data = Map::new();
    role.add_to_json(&mut data);
    role.token_params().add_to_json(&mut data);
    data
}

/// Returns whether the role in the first parameter of the path exists.
pub(crate) fn exists<R: Role>(call: Call<'_>) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move {
        let name = call.params.first().copied().unwrap_or_default();
        Ok(call.txn.get(&storage_key::<R>(&name.to_lowercase())).await?.is_some())
    })
}

/// Reads a role by its name in lower case.
pub(crate) async fn get<R: Role>(txn: &mut dyn MountTxn, name: &str) -> Result<Option<R>> {
    record::get(txn, &storage_key::<R>(name)).await
}

/// Stores a role under its name in lower case.
pub(crate) fn put<R: Role>(txn: &mut dyn MountTxn, name: &str, role: &R) {
    record::put(txn, &storage_key::<R>(name), role);
}

/// The names of a page of roles: those behind `after`, [`limits::LIST_PAGE`] of them at most.
pub(crate) async fn list_page<R: Role>(txn: &mut dyn MountTxn, after: &str) -> Result<Vec<String>> {
    txn.list(R::FOLDER, after, limits::LIST_PAGE).await
}

/// Allows a renewal within the current limits of the token's role. The token remembers the role's name as `field`.
pub(crate) async fn renew_login<R: Role>(
    call: Call<'_>,
    remembered: &BTreeMap<String, String>,
    field: &str,
) -> Result<RenewalLimits> {
    Ok(load_for_renewal::<R>(call.txn, remembered, field).await?.token_params().renewal_limits())
}

/// Allows a renewal only if a login would get the token's policies now. Otherwise a periodic token would never lose a
/// removed policy. Vault checks this for users and certificates, but not for the roles of machines.
pub(crate) fn renewal_with_same_policies(token: TokenParams) -> RenewalLimits {
    let limits = token.renewal_limits();
    RenewalLimits { login: Some(Box::new(Login { token, ..Login::default() })), ..limits }
}

/// The role of a token that is being renewed. The token remembers the role's name as `field`.
pub(crate) async fn load_for_renewal<R: Role>(
    txn: &mut dyn MountTxn,
    remembered: &BTreeMap<String, String>,
    field: &str,
) -> Result<R> {
    let name = remembered.get(field).map(String::as_str).unwrap_or_default();
    get(txn, name).await?.ok_or_else(|| Error::invalid(format!("role {name:?} does not exist during renewal")))
}

/// The storage key of a role.
pub(crate) fn storage_key<R: Role>(name: &str) -> String {
    format!("{}{name}", R::FOLDER)
}

/// Returns the id in the record of a role. Early releases stored none, and Vault draws one at the next read.
pub(crate) fn imported_role_id(import: &mut Import<'_>, name: &str, stored: &Object) -> ImportResult<String> {
    if stored.is_set("role_id") {
        return stored.text("role_id");
    }
    let reason = "the role has no role_id yet, so each server draws its own; no client is affected";
    import.note_change(&format!("role/{name}"), reason);
    Ok(import.entropy.uuid())
}
