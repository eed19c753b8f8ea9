//! Reads an old and a new server through the API, for `compare` and `from-server`.
//!
//! | module | job |
//! |---|---|
//! | `server` | sends requests to one server, and repeats them |
//! | `kinds` | lists the kinds of objects of each mount, and how each is read and copied |
//! | `namespaces` | finds the child namespaces |
//! | `objects` | finds and reads mounts and objects |
//! | `fields` | decides which fields of two objects differ |
//! | `ids` | translates ids and accessors of the old server |
//! | `queue` | runs several tasks at once |
//! | `report` | collects and prints the findings |

pub mod fields;
pub mod ids;
pub mod kinds;
pub mod namespaces;
pub mod objects;
pub mod queue;
pub mod report;
pub mod server;

use std::sync::Arc;

use crate::cli::Failure;
use crate::cli::context::Context;
use crate::client::ApiRequest;
pub use holdfast_backend::import::kinds::text;
use server::{Server, Side};

/// A JSON object of the API.
pub type Data = serde_json::Map<String, serde_json::Value>;

/// Exit code of a command that came to its end, and found differences or left something out.
pub const EXIT_FINDINGS: u8 = 3;

/// The client keeps this number of connections open.
const PARALLEL_MAX: u64 = 64;

#[derive(Debug, clap::Args)]
pub struct SharedFlags {
    /// Skip this path of the report, and everything below it. May be given several times.
    #[arg(long, value_name = "string")]
    exclude: Vec<String>,
    /// Number of objects to work on at once, from 1 to 64.
    #[arg(long, value_name = "int", default_value = "16", value_parser = crate::cli::args::parse_unsigned)]
    parallel: u64,
}

/// Both servers within one namespace, and the flags that say how they are read.
pub struct Servers {
    pub old: Server,
    pub new: Server,
    pub parallel: usize,
    excluded: Arc<[String]>,
}

impl Servers {
    /// Creates the clients. Without `new_address`, the new server is the one of the usual settings.
    pub async fn connect(
        context: &Context,
        flags: SharedFlags,
        old_address: String,
        new_address: Option<String>,
    ) -> Result<Servers, Failure> {
        if !(1..=PARALLEL_MAX).contains(&flags.parallel) {
            return Err(Failure::local(format!("-parallel must be from 1 to {PARALLEL_MAX}")));
        }
        report::check_format(context)?;
        let old = Server::connect(context, Side::Old, Some(old_address)).await?;
        let new = Server::connect(context, Side::New, new_address).await?;
        context.check_dry_run(&old.client, &ApiRequest::get("sys/mounts"))?;
        let excluded = flags.exclude.iter().map(|path| super::super::clean_path(path)).collect();
        Ok(Servers { old, new, parallel: flags.parallel as usize, excluded })
    }

    pub fn is_excluded(&self, path: &str) -> bool {
        let path = format!("{}{path}", self.old.namespace);
        let is_below = |excluded: &String| {
            path.strip_prefix(excluded.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.excluded.iter().any(is_below)
    }

    /// Returns whether both addresses lead to one cluster, for example through a balancer.
    pub async fn are_one_cluster(&self) -> Result<bool, Failure> {
        let (old, new) = (self.old.status().await?, self.new.status().await?);
        Ok(!old.cluster_id.is_empty() && old.cluster_id == new.cluster_id && old.version == new.version)
    }
}

/// Returns the strings of a field that is a list.
pub fn texts<'a>(data: &'a Data, field: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let list = data.get(field).and_then(serde_json::Value::as_array);
    list.into_iter().flatten().filter_map(serde_json::Value::as_str)
}

/// Returns a field that is a whole number; 0 if it is missing.
pub fn number(data: &Data, field: &str) -> u64 {
    data.get(field).and_then(serde_json::Value::as_u64).unwrap_or_default()
}
