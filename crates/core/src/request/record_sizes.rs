//! Estimates the memory of decoded tokens, policies and mounts, and finds the tenant for which it counts.

use futures_util::future::BoxFuture;

use crate::{Core, CoreInner};
use holdfast_backend::logical::Result;
use holdfast_backend::policy::{PathRule, Policy};
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::record_memory::{self, OwnerSource, RecordMemory};
use holdfast_base::runtime::sandbox::SandboxAccounts;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::text::json::{memory_of, memory_of_text};
use holdfast_node::mounts::table::Mount;
use holdfast_node::state::policies::PolicyRecord;
use holdfast_node::state::views::{RecordMemorySize, memory_of_map, memory_of_texts};
use holdfast_raft::barrier::BarrierError;

/// Memory of a map with one entry: a node of a B-tree has room for eleven.
const MAP_BYTES: usize = 512;

/// A request holds the texts of its token as JSON: for its audit entries, in one such entry, and in the answer to a lookup.
const TOKEN_COPIES: usize = 3;

/// The answer has a mount's values, and its audit entry has a hash for each.
const MOUNT_COPIES: usize = 2;

/// Returns an empty account for the records that one request loads.
pub(super) fn new_account(core: &Core) -> RecordMemory {
    RecordMemory::new(core.0.clone())
}

impl OwnerSource for CoreInner {
    fn find_owner(&self, namespace: u32) -> BoxFuture<'_, Option<(TenantId, usize)>> {
        Box::pin(async move {
            let unsealed = self.node.require_unsealed().await.ok()?;
            let namespace = self.mounts.namespaces.get(&unsealed, NamespaceId::new(namespace)).await.ok()??;
            namespace.tenant().map(|tenant| (tenant.id, tenant.limits.memory_bytes))
        })
    }

    fn accounts(&self) -> &SandboxAccounts {
        self.mounts.sandbox_accounts()
    }
}

pub(super) fn measure_token(entry: &Entry) -> RecordMemorySize {
    let names = memory_of_texts(entry.policies.iter().chain(&entry.identity_policies).chain([&entry.display_name]));
    let of_login = entry.login.as_ref().map_or(0, |login| memory_of_map(&login.data));
    let texts = entry.metadata.iter().flat_map(|(name, value)| [name, value]).chain([&entry.display_name]);
    let copies = TOKEN_COPIES * texts.map(|text| json_length(text)).sum::<usize>();
    let bytes = names + memory_of_map(&entry.metadata) + of_login + size_of_val(entry.bound_cidrs.as_slice()) + copies;
    RecordMemorySize { bytes, owner: Some(NamespaceId::new(entry.namespace)) }
}

/// Returns the longest length of a text in JSON, where a control character takes six bytes.
fn json_length(text: &str) -> usize {
    text.len() + 5 * text.bytes().filter(|byte| matches!(byte, ..b' ' | b'"' | b'\\')).count()
}

/// Counts a mount that the request is about to return. The table itself counts for no request.
///
/// # Errors
/// 429 if the tenant has no room.
pub(crate) async fn charge_shown_mount(mount: &Mount) -> Result<()> {
    let bytes = MOUNT_COPIES * mount.encode().len();
    Ok(record_memory::charge_stored(mount.namespace, bytes).await.map_err(BarrierError::Io)?)
}

pub(super) fn measure_policy(record: &PolicyRecord) -> RecordMemorySize {
    // The stored and the parsed policy both have the text.
    RecordMemorySize { bytes: 2 * record.stored.text.len() + memory_of_rules(&record.parsed), owner: None }
}

/// Each combination of policies has its own copy of the rules.
pub(super) fn memory_of_rules(policy: &Policy) -> usize {
    let of_rule = |rule: &PathRule| {
        let limits = &rule.parameters;
        let maps = [limits.allowed.len(), limits.denied.len(), limits.required.len()];
        let values = limits.allowed.iter().chain(&limits.denied);
        rule.path.len()
            + size_of::<PathRule>()
            + MAP_BYTES * maps.into_iter().filter(|entries| *entries > 0).count()
            + memory_of_texts(&limits.required)
            + memory_of_texts(&rule.event_types)
            + values
                .map(|(name, values)| memory_of_text(name) + values.iter().map(memory_of).sum::<usize>())
                .sum::<usize>()
    };
    policy.rules.iter().map(of_rule).sum()
}
