//! Keeps the combined rules of the sets of policies that callers have.

use std::sync::Arc;

use crate::request::record_sizes::memory_of_rules;
use holdfast_backend::policy::{Acl, PolicyLayer};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_base::text::json::memory_of_text;
use holdfast_node::state::cache::WeightedCache;

/// Memory of a usual rule, which is the unit of weight in the [`AclCache`].
const RULE_BYTES: usize = 256;

/// Cache of combined rules, by the names of their policies.
pub(super) struct AclCache(Mutex<WeightedCache<Vec<String>, CompiledAcl>>);

/// Combined rules.
struct CompiledAcl {
    /// Policies of two namespaces can have the same name and revision.
    namespace: NamespaceId,
    /// Revision of each policy. If one has changed, the rules are outdated.
    revisions: Vec<u64>,
    acl: Arc<Acl>,
}

impl AclCache {
    pub(super) fn new(rules: usize) -> AclCache {
        AclCache(Mutex::new(WeightedCache::new(rules)))
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn get(
        &self,
        namespace: NamespaceId,
        prefix: &str,
        names: &[String],
        revisions: &[u64],
        now: UnixTime,
        layers: &[PolicyLayer<'_>],
        value: &dyn Fn(usize, &str) -> Option<String>,
    ) -> Arc<Acl> {
        let is_plain = namespace.is_root() && prefix.is_empty();
        let key;
        let (names, prefix) = match is_plain {
            true => (names, ""),
            // Teams use the same names, and must not push each other's rules out. No policy's name has a capital.
            false => {
                key = [names, &[format!("Namespace {} {prefix}", namespace.number())]].concat();
                (key.as_slice(), prefix)
            }
        };
        if let Some(known) = self.0.lock().get(names)
            && known.namespace == namespace
            && known.acl.prefix() == prefix
            && known.revisions == revisions
            && known.acl.is_current(now)
        {
            return Arc::clone(&known.acl);
        }
        // Every request needs the lock, so the large policies of one caller are combined without it.
        let acl = Arc::new(Acl::from_layers(layers, now, value).below(prefix));
        let policies = layers.iter().flat_map(|layer| layer.policies);
        // The names count too, because a token may name thousands of policies that do not exist.
        let bytes = acl.template_bytes() + names.iter().map(|name| memory_of_text(name)).sum::<usize>();
        // Adds one for the memory of the cache entry itself.
        let rules = 1 + (policies.map(|policy| memory_of_rules(policy)).sum::<usize>() + bytes) / RULE_BYTES;
        self.0.lock().insert(
            names.to_vec(),
            CompiledAcl { namespace, revisions: revisions.to_vec(), acl: Arc::clone(&acl) },
            rules,
        );
        acl
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::policy::Policy;

    #[test]
    fn names_without_policies_fill_the_cache() {
        let cache = AclCache::new(100);
        for token in 0..50 {
            let names = Vec::from_iter((0..100).map(|number| format!("{token}-{number}")));
            cache.get(NamespaceId::ROOT, "", &names, &[], UnixTime(0), &[], &|_, _| None);
        }
        let bytes: usize = cache.0.lock().iter().flat_map(|(names, _)| names).map(|name| memory_of_text(name)).sum();
        assert!(bytes <= 100 * RULE_BYTES, "{bytes}");
    }

    #[test]
    fn the_cache_serves_others_while_it_combines_policies() {
        let cache = AclCache::new(100);
        let policies = [Arc::new(Policy::parse("p", r#"path "{{identity.entity.id}}" { policy = "deny" }"#).unwrap())];
        let value = |_: usize, _: &str| {
            cache.get(NamespaceId::ROOT, "", &[], &[], UnixTime(0), &[], &|_, _| None);
            Some("ann".to_string())
        };
        let layers = [PolicyLayer { prefix: "", policies: &policies }];
        assert!(cache.get(NamespaceId::new(7), "", &[], &[], UnixTime(0), &layers, &value).denies("ann"));
    }
}
