//! Changes of maps. In Go, `sprig_set` changes a map in place, and every variable, list and map that refers to it sees
//! the change. Here a [`Value`] never changes. So a change creates a new version of the map, and the interpreter
//! replaces an old version by the latest one whenever it uses a value.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::OUTPUT_MAX;
use super::run::{Failure, make_list};
use super::value::{DEPTH_MAX, Map, Value};

/// Maximum size of the latest versions of all changed maps, in bytes.
const SIZE_MAX: usize = 8 * OUTPUT_MAX;

/// Approximate size of an entry of a map without its texts, in bytes.
const ENTRY_SIZE: usize = 64;

/// Number of elements that one step of a template visits or copies.
const ELEMENTS_PER_STEP: u64 = 16;

/// The maps that a template has changed.
#[derive(Default)]
pub struct MapVersions {
    /// For the address of each version, the index in `latest`. The `Weak` keeps other maps from getting the address.
    versions: BTreeMap<usize, (Weak<Map>, usize)>,
    /// The latest version of each map, and its size.
    latest: Vec<(Arc<Map>, usize)>,
    size: usize,
    /// Number of elements that were visited or copied, and not yet paid with steps.
    work: u64,
}

impl MapVersions {
    /// Returns the latest version of a map, or any other value as it is. Maps within the value may still be old.
    pub fn latest(&self, value: Value) -> Value {
        match &value {
            Value::Map(map) => Value::Map(self.latest_map(map)),
            _ => value,
        }
    }

    pub fn latest_map(&self, map: &Arc<Map>) -> Arc<Map> {
        Arc::clone(self.versions.get(&address(map)).map_or(map, |(_, at)| &self.latest[*at].0))
    }

    /// Makes `contents` the latest version of `map`, and returns that version.
    pub fn replace(&mut self, map: &Arc<Map>, contents: Map) -> Result<Value, Failure> {
        let new = Arc::new(contents);
        let value = Value::Map(Arc::clone(&new));
        let size = value.size_up_to(OUTPUT_MAX).ok_or_else(too_large)? + new.len() * ENTRY_SIZE;
        let at = self.versions.entry(address(map)).or_insert((Arc::downgrade(map), self.latest.len())).1;
        self.versions.insert(address(&new), (Arc::downgrade(&new), at));
        // The constant part pays for the entry in `versions`, which stays.
        self.work += (size / ENTRY_SIZE) as u64 + 10 * ELEMENTS_PER_STEP;
        match self.latest.get_mut(at) {
            Some(place) => self.size -= std::mem::replace(place, (new, size)).1,
            None => self.latest.push((new, size)),
        }
        self.size += size;
        match self.size > SIZE_MAX {
            true => Err(format!("the changed maps are larger than {} MiB together", SIZE_MAX >> 20).into()),
            false => Ok(value),
        }
    }

    /// Returns the value with the latest versions of all maps in it, or `None` if it has them already.
    pub fn refresh(&mut self, value: &Value) -> Result<Option<Value>, Failure> {
        match self.latest.is_empty() {
            true => Ok(None),
            false => self.refresh_nested(value, DEPTH_MAX),
        }
    }

    /// Returns the number of steps that the work since the last call costs.
    pub fn take_steps(&mut self) -> u64 {
        let steps = self.work / ELEMENTS_PER_STEP;
        self.work %= ELEMENTS_PER_STEP;
        steps
    }

    fn refresh_nested(&mut self, value: &Value, depth: usize) -> Result<Option<Value>, Failure> {
        self.work += 1;
        // A map that contains itself ends here.
        let depth = depth.checked_sub(1).filter(|_| self.work < OUTPUT_MAX as u64).ok_or_else(too_large)?;
        match value {
            Value::List(values) => {
                let mut changed: Option<Vec<Value>> = None;
                for (at, value) in values.iter().enumerate() {
                    if let Some(value) = self.refresh_nested(value, depth)? {
                        changed.get_or_insert_with(|| values.to_vec())[at] = value;
                    }
                }
                Ok(changed.map(make_list))
            }
            Value::Map(map) => {
                let latest = self.latest_map(map);
                let mut changed: Option<Map> = None;
                for (key, value) in latest.iter() {
                    if let Some(value) = self.refresh_nested(value, depth)? {
                        changed.get_or_insert_with(|| Map::clone(&latest)).insert(key.clone(), value);
                    }
                }
                match changed {
                    Some(contents) => self.replace(map, contents).map(Some),
                    None => Ok((!Arc::ptr_eq(map, &latest)).then_some(Value::Map(latest))),
                }
            }
            _ => Ok(None),
        }
    }
}

fn address(map: &Arc<Map>) -> usize {
    Arc::as_ptr(map).addr()
}

fn too_large() -> String {
    format!("a map is larger than {} MiB, is nested too deeply, or contains itself", OUTPUT_MAX >> 20)
}
