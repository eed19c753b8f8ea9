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
mod keys;
mod kind;
mod routes;
mod signature;
mod signing;
mod snapshot_import;
mod version;
mod versioned_text;

use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::{Request, Response, Result, pattern};
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::policy::aliases::ObjectNames;
use holdfast_backend::{Backend, BoxResult, Call, MountTxn};
use holdfast_backend::{Description, MountRecovery, Periodic, tools};

pub use export::wrap_key;
pub(crate) use kind::KeyKind;
pub(crate) use signature::sign_message;
pub(crate) use version::{KeyVersion, encode_ecdsa_private, encode_pem, read_pem};

pub struct Transit;

impl Backend for Transit {
    fn about(&self) -> &'static str {
        "Encryption, signatures and HMACs as a service: keys stay in the server, texts are not stored."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            periodic: Some(self),
            rotates_by_schedule: true,
            path_aliases: routes::PATH_ALIASES,
            mount_recovery: MountRecovery::Forced(
                "a transit mount lacks the key versions since the snapshot, and accepts versions that were retired",
            ),
            named_records: &[("wrapping-key", ObjectKind::KeyVersions, "wrapping_key")],
            split_record: Objects::of_key,
            importer: Some(&Transit),
            migrated_objects: snapshot_import::KINDS,
            ..Description::PLAIN
        }
    }

    fn find(&self, path: &str) -> Option<&'static Endpoint> {
        let (endpoint, params) = Endpoint::find(routes::ENDPOINTS.iter(), path)?;
        // Paths with an invalid key name do not exist.
        let mut named = pattern::param_names(endpoint.path).zip(&params);
        let is_key =
            |name: &str| ["name", "source", "destination"].contains(&name) && !endpoint.path.starts_with("random/");
        named.all(|(name, value)| !is_key(name) || key::is_valid_name(value)).then_some(endpoint)
    }

    fn object_names<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        _: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Option<ObjectNames>> {
        let name = (path == "restore").then(|| backup::restored_name(request)).flatten();
        Box::pin(std::future::ready(Ok(name.map(|name| ObjectNames::new("restore", vec![name], "")))))
    }
}

impl Periodic for Transit {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(keys::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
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
