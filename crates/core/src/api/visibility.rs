//! Decides which names of a list or a tree a caller may see.
//!
//! A name below subfolders is visible only if the caller may list or scan each folder on the way to it, and if it passes
//! the filters of these folders' rules. So a scan shows nothing that requests for single folders would hide.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Map;

use crate::Core;
use crate::api::path_case;
use crate::request::authorize::AuthorizedRequest;
use holdfast_backend::logical::{Error, Operation, Result};
use holdfast_backend::policy::aliases::{MountAliases, find_denial, find_primary_denial};
use holdfast_backend::policy::lists::{KeyFilter, ListRules};
use holdfast_backend::policy::{self, Acl, AclRequest};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::state::UnsealedKeys;

/// Number of names that are checked before other tasks get their turn.
const NAMES_AT_ONCE: usize = 256;

/// Number of paths that are checked against the rules before other tasks get their turn. One name may have thousands of
/// folders and filters.
const PATHS_AT_ONCE: usize = 16;

/// Number of hidden names that one request may check, in pages of a list. The answer cannot end early with a position
/// instead, because that would be a hidden name.
const HIDDEN_PAGES_MAX: usize = 1000;

/// The check for the names below one folder.
pub(crate) struct NameFilter {
    namespace: NamespaceId,
    acl: Arc<Acl>,
    /// Wrapping TTL of the request, which rules may demand.
    wrap_ttl: Option<Duration>,
    /// Whether a slash within a name begins a subfolder.
    is_tree: bool,
    /// Set for a list with the content of objects: a `deny` on their primary paths hides them.
    aliases: MountAliases,
    /// Set for a scan of a loaded snapshot.
    snapshot_id: Option<String>,
    /// The listed folder, and the subfolders on the way to the last name. Sorted names share most of them.
    folders: Vec<Folder>,
    /// Numbers of all names and of the hidden names that [`NameFilter::retain`] has checked.
    checked: usize,
    hidden: usize,
    /// Number of the paths that were checked for folders and filters.
    paths: usize,
}

/// Counts the names of one answer against the `pagination_limit` of the subfolders that contain them.
pub(crate) struct SubfolderLimits(NameFilter);

struct Folder {
    /// The whole path, with a slash at the end.
    path: String,
    access: FolderAccess,
    filters: Vec<KeyFilter>,
    /// The last key that the filters have judged, and whether it passed. All names in a subfolder may share one key.
    last_key: Option<(String, bool)>,
    /// Number of names below the folder that the answer may still get.
    remaining: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FolderAccess {
    Hidden,
    List,
    Scan,
}

impl NameFilter {
    /// Returns the check for an allowed list with these filters; `None` if there are none.
    pub fn for_list(
        authorized: &AuthorizedRequest,
        path: &str,
        wrap_ttl: Option<Duration>,
        filters: Vec<KeyFilter>,
    ) -> Option<NameFilter> {
        (!filters.is_empty()).then(|| NameFilter::for_folder(authorized, path, wrap_ttl, filters))
    }

    /// Does the same as [`NameFilter::for_list`], even without filters.
    pub fn for_folder(
        authorized: &AuthorizedRequest,
        path: &str,
        wrap_ttl: Option<Duration>,
        filters: Vec<KeyFilter>,
    ) -> NameFilter {
        NameFilter {
            namespace: authorized.namespace.id(),
            acl: Arc::clone(&authorized.acl),
            wrap_ttl,
            is_tree: false,
            aliases: MountAliases::default(),
            snapshot_id: None,
            folders: vec![Folder {
                path: path.to_string(),
                access: FolderAccess::List,
                filters,
                last_key: None,
                remaining: usize::MAX,
            }],
            checked: 0,
            hidden: 0,
            paths: 0,
        }
    }

    /// Also hides the objects and subfolders whose primary paths are denied.
    pub fn with_aliases(self, aliases: MountAliases) -> NameFilter {
        NameFilter { aliases, ..self }
    }

    /// Also hides the subfolders whose rules refuse the id of this loaded snapshot.
    pub fn in_snapshot(self, id: Option<&str>) -> NameFilter {
        NameFilter { snapshot_id: id.map(String::from), ..self }
    }

    /// Returns the check for the names at any depth below a folder of a KV mount.
    ///
    /// # Errors
    /// 403 if the caller may neither list nor scan the folder.
    pub fn for_tree(authorized: &AuthorizedRequest, path: &str, wrap_ttl: Option<Duration>) -> Result<NameFilter> {
        let mut filter = NameFilter {
            namespace: authorized.namespace.id(),
            acl: Arc::clone(&authorized.acl),
            wrap_ttl,
            is_tree: true,
            aliases: MountAliases::default(),
            snapshot_id: None,
            folders: Vec::new(),
            checked: 0,
            hidden: 0,
            paths: 0,
        };
        let folder = filter.check_folder(policy::path::with_trailing_slash(path.to_string()));
        if folder.access == FolderAccess::Hidden {
            return Err(Error::Denied(vec![format!("the policies do not allow the needed list of {path}")]));
        }
        filter.folders.push(folder);
        Ok(filter)
    }

    /// Returns the visible ones of these names, which are relative to the folder.
    ///
    /// # Errors
    /// 400 if this filter has hidden too many names for one request.
    pub async fn retain(&mut self, core: &Core, unsealed: &UnsealedKeys, names: Vec<String>) -> Result<Vec<String>> {
        let mut visible = Vec::new();
        let hidden_max = HIDDEN_PAGES_MAX.saturating_mul(core.runtime.limits.list_page);
        for name in names {
            match self.is_visible(core, unsealed, &name).await? {
                true => visible.push(name),
                false => self.hidden += 1,
            }
            if self.hidden > hidden_max {
                return Err(Error::invalid(format!(
                    "the policies hide more than {hidden_max} names here, which is the limit for one request: ask for a \
                     subfolder, or for a part of the names with after and limit"
                )));
            }
            self.checked += 1;
            if self.checked.is_multiple_of(NAMES_AT_ONCE) {
                tokio::task::yield_now().await;
            }
        }
        Ok(visible)
    }

    /// Moves a position behind the hidden folder that contains it, so that the size of that folder costs no time.
    /// `after` is the last name that was checked.
    pub fn skip_hidden_folder(&self, after: &mut String) {
        if let [root, .., last] = &self.folders[..]
            && last.access == FolderAccess::Hidden
            && after.starts_with(&last.path[root.path.len()..])
        {
            // No path has this character, because it does not print.
            *after = format!("{}{}", &last.path[root.path.len()..], char::MAX);
        }
    }

    pub async fn is_visible(&mut self, core: &Core, unsealed: &UnsealedKeys, name: &str) -> Result<bool> {
        if self.is_tree && !self.enter_folders(name).await || self.is_object_denied(name) {
            return Ok(false);
        }
        // The filters of nested folders often make the same path.
        let mut passed = None;
        for depth in 0..self.folders.len() {
            let folder = &self.folders[depth];
            if folder.filters.is_empty() {
                continue;
            }
            let rest = &name[folder.path.len() - self.folders[0].path.len()..];
            let key = match folder.access == FolderAccess::List && self.is_tree {
                true => rest.split_inclusive('/').next().unwrap_or(rest),
                false => rest,
            };
            match &folder.last_key {
                Some((last, true)) if last == key => continue,
                Some((last, false)) if last == key => return Ok(false),
                _ => {}
            }
            let mut passes = true;
            for filter in &folder.filters {
                count_path(&mut self.paths).await;
                // A filter names paths as its policy does, which may be of an ancestor.
                let path = filter.render(&self.acl.with_prefix(&folder.path), key);
                passes = (path.is_some() && path == passed) || self.may_open(core, unsealed, path.as_deref()).await?;
                if !passes {
                    break;
                }
                passed = path;
            }
            self.folders[depth].last_key = key.ends_with('/').then(|| (key.to_string(), passes));
            if !passes {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_object_denied(&self, name: &str) -> bool {
        if self.aliases.table.is_empty() || name.ends_with('/') {
            return false;
        }
        let folder = &self.folders[0].path;
        let is_denied = |path: &str| find_denial(&self.acl, Operation::Read, path, &[], folder).is_some();
        self.aliases.primary_paths(&format!("{folder}{name}"), &[]).any(|primary| is_denied(&primary.path))
    }

    /// Checks the subfolders on the way to a name, up to the first hidden one. Returns whether none is hidden.
    async fn enter_folders(&mut self, name: &str) -> bool {
        let start = self.folders[0].path.len();
        let shared = self.folders.partition_point(|folder| name.starts_with(&folder.path[start..]));
        self.folders.truncate(shared);
        while let Some(last) = self.folders.last().filter(|last| last.access != FolderAccess::Hidden) {
            let Some((subfolder, _)) = name[last.path.len() - start..].split_once('/') else { return true };
            let folder = self.check_folder(format!("{}{subfolder}/", last.path));
            self.folders.push(folder);
            count_path(&mut self.paths).await;
        }
        false
    }

    fn check_folder(&self, path: String) -> Folder {
        let allows = |operation| allows_request(&self.acl, operation, &path, self.wrap_ttl);
        let denial = find_primary_denial(&self.acl, self.aliases, Operation::List, &path, &[]);
        let access = match () {
            () if denial.is_some() => FolderAccess::Hidden,
            () if self.snapshot_id.as_ref().is_some_and(|id| self.acl.hides_snapshot_folder(&path, id)) => {
                FolderAccess::Hidden
            }
            () if allows(Operation::Scan) => FolderAccess::Scan,
            () if allows(Operation::List) => FolderAccess::List,
            () => FolderAccess::Hidden,
        };
        let ListRules { mut filters, pagination_limit } = self.acl.list_rules(&path).cloned().unwrap_or_default();
        // A filter of the scanned folder has seen the whole name. Its author need not expect it in subfolders.
        if let Some(root) = self.folders.first().filter(|root| root.access == FolderAccess::Scan) {
            filters.retain(|filter| !root.filters.contains(filter));
        }
        Folder { path, access, filters, last_key: None, remaining: pagination_limit.unwrap_or(usize::MAX) }
    }

    /// Returns whether the caller may read the path that a filter has made, or list it if it ends with a slash.
    async fn may_open(&self, core: &Core, unsealed: &UnsealedKeys, path: Option<&str>) -> Result<bool> {
        let Some(Ok(path)) = path.map(policy::path::canonicalize) else { return Ok(false) };
        let Some(path) = path.strip_prefix(self.acl.prefix()).map(policy::path::lowercase_policy_name) else {
            return Ok(false);
        };
        let (router, mut caseless) = (core.mounts.table_of(unsealed, self.namespace).await?, Vec::new());
        if let Some((found, rest)) = router.route(&path)
            && let Some(contract) = path_case::find_contract(core, &path, &found.record, rest)
            && contract.fields.iter().any(|field| field.ignores_case)
        {
            let mut txn = core.state.begin_in(unsealed, self.namespace);
            caseless =
                path_case::caseless_segments(&core.mounts, &mut txn, Some(contract), &found.record, rest).await?;
        }
        let (acl, path) = self.acl.ignoring_case(&path, &caseless);
        let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
        Ok(allows_request(&acl, operation, &path, self.wrap_ttl))
    }
}

impl SubfolderLimits {
    /// # Errors
    /// Like [`NameFilter::for_tree`].
    pub fn new(authorized: &AuthorizedRequest, path: &str, wrap_ttl: Option<Duration>) -> Result<SubfolderLimits> {
        NameFilter::for_tree(authorized, path, wrap_ttl).map(SubfolderLimits)
    }

    /// Counts the next visible name. Returns false if the answer must end before it, which is never so for the first.
    pub async fn admit(&mut self, name: &str) -> bool {
        self.0.enter_folders(name).await;
        let subfolders = &mut self.0.folders[1..];
        if subfolders.iter().any(|folder| folder.remaining == 0) {
            return false;
        }
        subfolders.iter_mut().for_each(|folder| folder.remaining -= 1);
        true
    }
}

async fn count_path(paths: &mut usize) {
    *paths += 1;
    if paths.is_multiple_of(PATHS_AT_ONCE) {
        tokio::task::yield_now().await;
    }
}

/// Returns whether the rules allow a read without parameters, or a list or scan in pages.
pub(crate) fn allows_request(acl: &Acl, operation: Operation, path: &str, wrap_ttl: Option<Duration>) -> bool {
    let data: Map<_, _> = operation.lists().then(|| ("limit".to_string(), "max".into())).into_iter().collect();
    acl.check(&AclRequest { operation, path, data: &data, wrap_ttl }).allowed
}
