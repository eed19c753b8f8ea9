//! A map with a limit for the total weight of its values, used by caches.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Keeps values up to a total weight, or a single heavier value. To make room, it removes the value after `hand` in the
/// order of the keys, and starts again at the first key after the last one. So it does not need to record the order of
/// use, and every value is removed at some time.
pub struct WeightedCache<K, V> {
    entries: BTreeMap<K, (V, usize)>,
    weight: usize,
    capacity: usize,
    eviction_cursor: Option<K>,
}

impl<K: Ord + Clone, V> WeightedCache<K, V> {
    pub fn new(capacity: usize) -> WeightedCache<K, V> {
        WeightedCache { entries: BTreeMap::new(), weight: 0, capacity, eviction_cursor: None }
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|(value, _)| value)
    }

    pub fn get_with_weight<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&V, usize)>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|(value, weight)| (value, *weight))
    }

    /// Inserts a value, or replaces the one with the same key.
    pub fn insert(&mut self, key: K, value: V, weight: usize) {
        if self.weight + weight > self.capacity {
            self.remove(&key);
        }
        while self.weight + weight > self.capacity {
            let behind = self.eviction_cursor.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            let next = self.entries.range((behind, Bound::Unbounded)).next().or_else(|| self.entries.first_key_value());
            let Some(victim) = next.map(|(key, _)| key.clone()) else { break };
            self.remove(&victim);
            self.eviction_cursor = Some(victim);
        }
        self.weight += weight;
        self.weight -= self.entries.insert(key, (value, weight)).map_or(0, |(_, replaced)| replaced);
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        if let Some((_, weight)) = self.entries.remove(key) {
            self.weight -= weight;
        }
    }

    /// Returns all keys and values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, (value, _))| (key, value))
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.weight = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_removed_in_turn() {
        let mut shelf = WeightedCache::new(3);
        let keys = |shelf: &WeightedCache<u8, ()>| shelf.entries.keys().copied().collect::<Vec<_>>();
        (1..=5).for_each(|key| shelf.insert(key, (), 1));
        assert_eq!(keys(&shelf), [3, 4, 5]);
        // The search for a value to remove continues after the last removed key, and restarts at the end.
        shelf.insert(0, (), 1);
        assert_eq!(keys(&shelf), [0, 4, 5]);
        shelf.insert(9, (), 2);
        assert_eq!(keys(&shelf), [0, 9]);
        shelf.insert(9, (), 1);
        shelf.insert(2, (), 1);
        assert_eq!(keys(&shelf), [0, 2, 9]);
        // A value that is heavier than the capacity replaces all others.
        shelf.insert(7, (), 8);
        assert_eq!(keys(&shelf), [7]);
        shelf.clear();
        assert_eq!((shelf.weight, shelf.get(&7)), (0, None));
    }
}
