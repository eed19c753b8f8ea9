//! Transit: encryption, signatures and HMACs as a service. Keys stay in the server; texts are not stored.

mod backup;
mod certificates;
mod cipher;
mod config;
mod data;
mod export;
mod hash;
mod import;
mod items;
mod key;
mod key_cache;
mod keys;
mod kind;
mod routes;
mod signature;
mod signing;
mod snapshot_import;
mod version;
mod versioned_text;

use futures_util::future::BoxFuture;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::import::Importer;
use holdfast_backend::logical::{Request, Response, Result, pattern};
use holdfast_backend::policy::aliases::{ObjectNames, PathAlias};
use holdfast_backend::tools;
use holdfast_backend::{Backend, Call, MountTxn};

pub(crate) use certificates::signing_key_pair;
pub use export::wrap_key;
pub(crate) use kind::KeyKind;
pub(crate) use version::{KeyVersion, encode_ecdsa_private, encode_pem, read_pem};

pub struct Transit;

impl Backend for Transit {
    fn find(&self, path: &str) -> Option<&'static Endpoint> {
        let (endpoint, params) = Endpoint::find(routes::ENDPOINTS.iter(), path)?;
        // Paths with an invalid key name do not exist.
        let mut named = pattern::param_names(endpoint.path).zip(&params);
        let is_key =
            |name: &str| ["name", "source", "destination"].contains(&name) && !endpoint.path.starts_with("random/");
        named.all(|(name, value)| !is_key(name) || key::is_valid_name(value)).then_some(endpoint)
    }

    fn about(&self) -> &'static str {
        "Encryption, signatures and HMACs as a service: keys stay in the server, texts are not stored."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn path_aliases(&self) -> &'static [PathAlias] {
        routes::PATH_ALIASES
    }

    fn object_names<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        _: &'a mut dyn MountTxn,
    ) -> BoxFuture<'a, Result<Option<ObjectNames>>> {
        let name = (path == "restore").then(|| backup::restored_name(request)).flatten();
        Box::pin(std::future::ready(Ok(name.map(|name| ObjectNames::new("restore", vec![name], "")))))
    }

    fn importer(&self) -> Option<&'static dyn Importer> {
        Some(&Transit)
    }

    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(keys::is_idle(call))
    }

    fn rotates_by_schedule(&self) -> bool {
        true
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        Box::pin(keys::rotate_if_due(call))
    }
}

async fn hash(call: Call<'_>, algorithm: Option<&str>) -> Result<Response> {
    tools::hash(call.request, algorithm)
}

async fn random(call: Call<'_>, first: Option<&str>, second: Option<&str>) -> Result<Response> {
    let params: Vec<&str> = first.into_iter().chain(second).collect();
    tools::random(call.request, &params, call.entropy)
}

#[cfg(test)]
mod test_vectors;
#[cfg(test)]
mod tests;
