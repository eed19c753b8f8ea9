//! `sys/kv/`: work on many secrets of KV mounts. The endpoints are not in the mounts, because a move may have two of
//! them, and because every path of version 1 is a secret.

mod search;
mod transfer;

use std::sync::Arc;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::api::visibility::{NameFilter, SubfolderLimits};
use crate::request::upgrades::upgrading_error;
use holdfast_backend::MountTxn;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_kv::kv2::transfer::Location;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "kv/search",
        about: "Finds KV secrets by their names and custom metadata, never by their values. The caller finds only the \
                names that it may list, and only the metadata that it may read.",
        fields: &[
            Field::new("path", FieldKind::Text, "The folder to search, with its mount: `secret/team`."),
            Field::new("text", FieldKind::Text, "The text to find. Upper and lower case are the same."),
            AFTER,
            Field::new("limit", FieldKind::Integer, "Maximum number of matches; at most and by default 1000."),
        ],
        verbs: &[read("Searches the next part of the folder.", serve!(search::search))
            .in_namespaces()
            .checks_each_object()
            .with_response_fields(&[
                Field::new("keys", FieldKind::List, "Names of the matching secrets, relative to the folder."),
                Field::new("key_info", FieldKind::Any, "For each name, the matching pairs of its `custom_metadata`."),
                NEXT,
            ])],
    },
    Endpoint {
        path: "kv/move",
        about: "Moves a KV secret or folder, with all versions and metadata. The caller needs the rights to read, \
                write and delete each secret.",
        fields: TRANSFER,
        verbs: &[update(
            "Moves the secret, or the next part of the folder, in one commit.",
            serve!(transfer::run, value(true)),
        )
        .in_namespaces()
        .checks_each_object()
        .with_response_fields(TRANSFERRED)],
    },
    Endpoint {
        path: "kv/copy",
        about: "Copies a KV secret or folder, with all versions and metadata. The caller needs the rights to read and \
                write each secret.",
        fields: TRANSFER,
        verbs: &[update(
            "Copies the secret, or the next part of the folder, in one commit.",
            serve!(transfer::run, value(false)),
        )
        .in_namespaces()
        .checks_each_object()
        .with_response_fields(TRANSFERRED)],
    },
];

const AFTER: Field = Field::new("after", FieldKind::Text, "The value `next` of the previous answer.");
const NEXT: Field = Field::new("next", FieldKind::Text, "The value `after` for the next request; empty at the end.");

const TRANSFER: &[Field] = &[
    Field::new(
        "source",
        FieldKind::Text,
        "The secret with its mount, `secret/app`, or a folder with a slash at the end.",
    )
    .required(),
    Field::new("destination", FieldKind::Text, "The new path. With a slash at the end, a secret keeps its name.")
        .required(),
    Field::new("overwrite", FieldKind::Flag, "Whether a secret at the destination is replaced, with all its versions."),
    Field::new("cas", FieldKind::Integer, "For one secret: the version that must be the latest at the destination."),
    AFTER,
    Field::new("limit", FieldKind::Integer, "Maximum number of a folder's secrets; at most and by default 100."),
];

const TRANSFERRED: &[Field] = &[
    Field::new("count", FieldKind::Integer, "Number of the secrets in `done`."),
    Field::new("done", FieldKind::Any, "The `source` and `destination` of each secret that is at its destination now."),
    Field::new("refused", FieldKind::Any, "The `source`, `destination` and `error` of each other secret of a folder."),
    NEXT,
];

/// A secret or a folder that a field of the request names.
struct KvPath {
    mount: Arc<Mount>,
    /// Path within the mount. That of a folder is empty, or ends with a slash.
    name: String,
}

/// Reads the visible names at any depth below a folder, in pages.
struct TreeWalk<'a> {
    folder: &'a KvPath,
    filter: NameFilter,
    limits: SubfolderLimits,
    after: String,
    is_at_end: bool,
}

impl KvPath {
    /// Finds the mount of the path in a field, and adds it to the read set.
    async fn from_field(core: &Core, context: &mut EndpointContext<'_>, field: &str) -> Result<KvPath> {
        let path = context.request.required_text(field)?;
        let path = policy::path::canonicalize(&path).map_err(|error| Error::field(field, &error.to_string()))?;
        let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
        let routed = router.route(&path);
        // A caller without rights in a mount does not learn whether it exists.
        let mount = routed
            .map_or_else(|| policy::path::with_trailing_slash(path.clone()), |(found, _)| found.record.path.clone());
        if !context.authorized.acl.allows_any_below(&mount) {
            return Err(Error::denied());
        }
        let routed = routed.filter(|(found, _)| found.record.kind == "kv");
        let (found, name) = routed.ok_or_else(|| Error::field(field, "is not in a KV mount"))?;
        if found.record.upgrading {
            return Err(upgrading_error(&found.record));
        }
        context.txn.expect_revision(&found.record.key(), found.revision);
        Ok(KvPath { mount: Arc::clone(&found.record), name: name.to_string() })
    }

    fn is_folder(&self) -> bool {
        self.name.is_empty() || self.name.ends_with('/')
    }

    fn into_folder(self) -> KvPath {
        KvPath { name: policy::path::with_trailing_slash(self.name), ..self }
    }

    /// Returns the path of a name in this folder.
    fn join(&self, name: &str) -> KvPath {
        KvPath { mount: Arc::clone(&self.mount), name: format!("{}{name}", self.name) }
    }

    fn location(&self) -> Location<'_> {
        Location { mount: &self.mount.path, name: &self.name, is_versioned: self.mount.is_versioned_kv() }
    }

    fn view<'a>(&self, txn: &'a mut BarrierTxn) -> MountView<'a> {
        MountView::new(txn, self.mount.namespace, &self.mount.uuid)
    }
}

impl<'a> TreeWalk<'a> {
    /// Begins after the name in the request's field `after`.
    fn new(context: &EndpointContext<'_>, folder: &'a KvPath) -> Result<TreeWalk<'a>> {
        let (path, request) = (folder.location().api_path("metadata"), context.request);
        let filter = NameFilter::for_tree(context.authorized, &path, request.wrap_ttl)?;
        let limits = SubfolderLimits::new(context.authorized, &path, request.wrap_ttl)?;
        Ok(TreeWalk { folder, filter, limits, after: request.text("after")?.unwrap_or_default(), is_at_end: false })
    }

    /// Reads `size` names, and returns the visible ones.
    async fn next_page(&mut self, core: &Core, unsealed: &UnsealedKeys, size: usize) -> Result<Vec<String>> {
        let prefix = format!("{}{}", self.folder.location().storage_root(), self.folder.name);
        let mut txn = core.state.begin_in(unsealed, NamespaceId::new(self.folder.mount.namespace));
        let names = self.folder.view(&mut txn).scan(&prefix, &self.after, size).await?;
        self.is_at_end = names.len() < size;
        self.after = names.last().cloned().unwrap_or_default();
        let names = self.filter.retain(core, unsealed, names).await?;
        self.filter.skip_hidden_folder(&mut self.after);
        Ok(names)
    }
}

/// Returns the request's `limit` for a folder: at most `most`, and at most the `pagination_limit` of the folder's rule.
fn page_limit(context: &EndpointContext<'_>, folder: &KvPath, most: usize) -> Result<usize> {
    let rules = context.authorized.acl.list_rules(&folder.location().api_path("metadata"));
    let (_, asked) = holdfast_backend::fields::parse_page_params(context.request)?;
    Ok(asked.min(most).min(rules.and_then(|rules| rules.pagination_limit).unwrap_or(most)))
}
