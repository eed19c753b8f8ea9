//! Counts by namespace and key, in a fixed amount of memory. A job must use this type for keys that tenants choose.
//!
//! If the keys do not fit, the namespaces with the most keys lose some. A key is either counted exactly or left out.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_base::records::schema::NAMESPACE_ROOT;

/// Memory of the keys of all namespaces.
const TOTAL_BYTES: usize = 16 << 20;

/// Memory of the keys of one namespace: about 25,000 usual names.
const NAMESPACE_BYTES: usize = 2 << 20;

/// Longer keys are left out, because they would become labels of metrics.
const KEY_BYTES_MAX: usize = 1024;

/// Memory of a key and its count in a map, without the key's text.
const ENTRY_BYTES: usize = 64;

pub(super) struct BoundedCounts<K> {
    namespaces: BTreeMap<u32, NamespaceCounts<K>>,
    bytes: usize,
    /// Memory that a child may use. It is halved whenever all together exceed [`TOTAL_BYTES`].
    child_bytes_max: usize,
}

struct NamespaceCounts<K> {
    /// The count and the memory of each key.
    keys: BTreeMap<K, (u64, usize)>,
    bytes: usize,
    /// Sum of all counts, including those of the keys that were left out.
    total: u64,
    /// A key was left out for lack of room. No key is added after that, because its earlier counts may be lost.
    is_full: bool,
}

impl<K> Default for BoundedCounts<K> {
    fn default() -> BoundedCounts<K> {
        BoundedCounts { namespaces: BTreeMap::new(), bytes: 0, child_bytes_max: NAMESPACE_BYTES }
    }
}

impl<K: Ord> BoundedCounts<K> {
    /// `key` is a text, or a value that owns no other memory.
    pub(super) fn add<Q>(&mut self, namespace: u32, key: &Q, count: u64)
    where
        Q: Ord + ToOwned<Owned = K> + ?Sized,
        K: Borrow<Q>,
    {
        let empty = || NamespaceCounts { keys: BTreeMap::new(), bytes: 0, total: 0, is_full: false };
        let own = self.namespaces.entry(namespace).or_insert_with(empty);
        own.total += count;
        if let Some((known, _)) = own.keys.get_mut(key) {
            *known += count;
            return;
        }
        if size_of_val(key) > KEY_BYTES_MAX {
            return;
        }
        let bytes = ENTRY_BYTES + size_of_val(key);
        own.is_full |=
            own.bytes + bytes > if namespace == NAMESPACE_ROOT { NAMESPACE_BYTES } else { self.child_bytes_max };
        if own.is_full {
            return;
        }
        own.keys.insert(key.to_owned(), (count, bytes));
        own.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > TOTAL_BYTES {
            self.child_bytes_max /= 2;
            for (_, child) in self.namespaces.iter_mut().filter(|(number, _)| **number != NAMESPACE_ROOT) {
                self.bytes -= child.shrink_to(self.child_bytes_max);
            }
        }
    }

    /// Returns the exact sum of each namespace.
    pub(super) fn totals(&self) -> impl Iterator<Item = (u32, u64)> {
        self.namespaces.iter().map(|(number, own)| (*number, own.total))
    }

    /// Returns the namespace, the key and the count of all keys that were kept.
    pub(super) fn into_counts(self) -> impl Iterator<Item = (u32, K, u64)> {
        let of_namespace = |(number, own): (u32, NamespaceCounts<K>)| {
            own.keys.into_iter().map(move |(key, (count, _))| (number, key, count))
        };
        self.namespaces.into_iter().flat_map(of_namespace)
    }
}

impl<K: Ord> NamespaceCounts<K> {
    /// Removes the keys with the lowest counts, and returns the memory that this has freed.
    fn shrink_to(&mut self, most: usize) -> usize {
        let before = self.bytes;
        if before > most {
            let mut keys = Vec::from_iter(std::mem::take(&mut self.keys));
            keys.sort_by_key(|(_, (count, _))| Reverse(*count));
            while self.bytes > most
                && let Some((_, (_, bytes))) = keys.pop()
            {
                self.bytes -= bytes;
            }
            (self.keys, self.is_full) = (BTreeMap::from_iter(keys), true);
        }
        before - self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_keys_displaces_no_other_namespace_and_falsifies_no_count() {
        let (mut counts, name) = (BoundedCounts::<String>::default(), |number: u64| format!("{number:0>1000}"));
        // The namespaces 2 to 21 have 40 MB of names. The root has many too, and the namespace 1 has few.
        let names_of = |namespace: u32| [1500, 100].get(namespace as usize).copied().unwrap_or(2000);
        for _ in 0..2 {
            for namespace in (0..22).rev() {
                (0..names_of(namespace)).for_each(|number| counts.add(namespace, name(number).as_str(), 1));
                assert!(counts.bytes <= TOTAL_BYTES);
            }
        }
        assert!(counts.totals().all(|(namespace, total)| total == 2 * names_of(namespace)));
        let kept = Vec::from_iter(counts.into_counts());
        assert!(kept.iter().all(|(_, _, count)| *count == 2));
        assert!(kept.iter().map(|(_, name, _)| name.len()).sum::<usize>() <= TOTAL_BYTES);
        let kept_of = |namespace: u32| kept.iter().filter(|(number, ..)| *number == namespace).count();
        assert_eq!((kept_of(0), kept_of(1)), (1500, 100));
    }
}
