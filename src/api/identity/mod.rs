//! `identity/*`: entities, groups, second factors and identity tokens.

mod aliases;
mod entities;
mod groups;
pub(crate) mod mfa;
pub(crate) mod oidc;
mod routes;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use crate::api::endpoint::function;
use crate::barrier::BarrierTxn;
use crate::core::Core;
use crate::identity::Alias;
use crate::logical::endpoint::{self, Row};
use crate::logical::{Error, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::request::authorize::Authorized;
use crate::runtime::UnixTime;
use crate::state::Unsealed;

/// A request to the identity mount, with all that is needed to serve it.
pub(crate) struct Identities<'a> {
    core: &'a Core,
    unsealed: &'a Unsealed,
    pub(crate) txn: &'a mut BarrierTxn,
    request: &'a Request,
    authorized: &'a Authorized,
    /// First parameter of the path; empty if there is none.
    param: &'a str,
    now: UnixTime,
}

/// The part of a request that names its entity or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    /// In the body, where name or id are optional.
    Body,
    /// In the path, by id.
    Id,
    /// In the path, by name.
    Name,
}

pub(crate) type Endpoint = endpoint::Endpoint<Serve>;

/// A method of [`Identities`].
pub(crate) type Serve = for<'a, 'b> fn(&'a mut Identities<'b>) -> BoxFuture<'a, Result<Response>>;

/// Refers to the method of [`Identities`] that serves an operation, with the rest of its arguments.
macro_rules! serve {
    ($method:ident $(, $more:expr)*) => {{
        const SERVE: $crate::api::identity::Serve = |identities| Box::pin(identities.$method($($more),*));
        SERVE
    }};
}
use serve;

static TABLES: &[&[Endpoint]] = &[routes::ENDPOINTS, oidc::ENDPOINTS, oidc::PROVIDER_ENDPOINTS, mfa::ENDPOINTS];

/// Returns all endpoints of the identity mount, without their functions.
pub(crate) fn rows() -> impl Iterator<Item = Row> {
    TABLES.iter().copied().flatten().map(Endpoint::row)
}

/// Finds the endpoint for a path within the identity mount.
pub(crate) fn find(path: &str) -> Option<&'static Endpoint> {
    Endpoint::find(TABLES.iter().copied().flatten(), path).map(|(endpoint, _)| endpoint)
}

/// Serves the identity mount within a request's transaction.
pub(crate) async fn serve_request(
    core: &Core,
    endpoint: Option<&'static Endpoint>,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    authorized: &Authorized,
    request: &Request,
) -> Result<Response> {
    let (endpoint, serve, params) = function(endpoint, authorized)?;
    let param = params.first().copied().unwrap_or_default();
    let now = core.runtime.clock.now();
    let admitted = endpoint.contract().admit(request)?;
    let mut identities = Identities { core, unsealed, txn, request: &admitted, authorized, param, now };
    let response = endpoint.contract().watch(&admitted, serve(&mut identities)).await?;
    Ok(endpoint.warn(request, response))
}

impl Identities<'_> {
    /// Returns a required text of the body.
    fn needed(&self, field: &str) -> Result<String> {
        self.given(field)?.ok_or_else(|| Error::invalid(format!("missing {field}")))
    }

    /// Returns a text of the body; `None` if it is empty or missing.
    fn given(&self, field: &str) -> Result<Option<String>> {
        Ok(self.request.text(field)?.filter(|text| !text.is_empty()))
    }

    /// Returns the mount with this accessor.
    async fn mount(&self, accessor: &str) -> Result<Arc<Mount>> {
        let mount = self.core.mounts.mount_of_accessor(self.unsealed, accessor).await?;
        mount.ok_or_else(|| Error::invalid(format!("invalid mount accessor {accessor:?}")))
    }

    /// Returns an alias as JSON.
    async fn shown_alias(&self, alias: &Alias, canonical_id: &str) -> Result<Value> {
        let mount = self.core.mounts.mount_of_accessor(self.unsealed, &alias.mount_accessor).await?;
        let or_null = |map: &std::collections::BTreeMap<String, String>| match map.is_empty() {
            true => Value::Null,
            false => json!(map),
        };
        Ok(json!({
            "canonical_id": canonical_id,
            "creation_time": alias.created.rfc3339(),
            "custom_metadata": or_null(&alias.custom_metadata),
            "id": alias.id,
            "last_update_time": alias.updated.rfc3339(),
            "local": false,
            "merged_from_canonical_ids": null,
            "metadata": or_null(&alias.metadata),
            "mount_accessor": alias.mount_accessor,
            "mount_path": mount.as_ref().map_or("", |mount| &mount.path),
            "mount_type": mount.as_ref().map_or("", |mount| &mount.kind),
            "name": alias.name,
        }))
    }

    /// Returns the answer to a read of one alias.
    async fn read_one_alias(&self, alias: &Alias, canonical_id: &str) -> Result<Response> {
        let mut shown = self.shown_alias(alias, canonical_id).await?;
        shown["namespace_id"] = "root".into();
        Ok(Response::data(shown))
    }
}

/// Returns the normalized names of policies for an entity or group. Refuses `root`.
fn checked_policies(policies: &[String]) -> Result<Vec<String>> {
    let policies = crate::policy::name::fold_all(policies);
    match policies.iter().any(|policy| policy == crate::policy::name::ROOT) {
        true => Err(Error::invalid("policies cannot contain root")),
        false => Ok(policies),
    }
}
