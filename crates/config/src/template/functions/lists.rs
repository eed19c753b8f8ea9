//! Functions for lists, maps and comparisons.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::OUTPUT_MAX;
use super::super::compare::{are_equal, compare_values};
use super::super::run::{Interpreter, make_list};
use super::super::value::{Map, Value};
use super::{ANY, Args, Function, Result, function};

/// Go's own functions.
pub const GO: &[Function] = &[
    // The machine evaluates `and` and `or` itself, because they skip arguments that they do not need.
    function("and", 1, ANY, |_, a| Ok(a.value(a.len() - 1).clone())),
    function("or", 1, ANY, |_, a| Ok(a.value(a.len() - 1).clone())),
    function("not", 1, 1, |_, a| Ok((!a.value(0).is_true()).into())),
    function("eq", 2, ANY, |_, a| {
        for other in &a.0[1..] {
            if are_equal(a.value(0), other)? {
                return Ok(true.into());
            }
        }
        Ok(false.into())
    }),
    function("ne", 2, 2, |_, a| Ok((!are_equal(a.value(0), a.value(1))?).into())),
    function("lt", 2, 2, |_, a| Ok((compare_values(a.value(0), a.value(1))? == Some(Ordering::Less)).into())),
    function("le", 2, 2, |_, a| Ok(compare_values(a.value(0), a.value(1))?.is_some_and(Ordering::is_le).into())),
    function("gt", 2, 2, |_, a| Ok((compare_values(a.value(0), a.value(1))? == Some(Ordering::Greater)).into())),
    function("ge", 2, 2, |_, a| Ok(compare_values(a.value(0), a.value(1))?.is_some_and(Ordering::is_ge).into())),
    function("len", 1, 1, |_, a| {
        let length = match a.value(0) {
            Value::Text(text) | Value::Number(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::List(values) => values.len(),
            Value::Map(map) => map.len(),
            _ => return a.type_error(0, "a string, a list or a map"),
        };
        Ok(count_to_value(length))
    }),
    function("index", 1, ANY, |machine, a| {
        let mut value = a.value(0).clone();
        for at in 1..a.len() {
            value = machine.maps.latest(index_into(&value, a, at)?);
        }
        Ok(value)
    }),
    function("slice", 1, 4, |_, a| slice(a)),
];

pub const ALL: &[Function] = &[
    function("in", 2, 2, |_, a| Ok(contains_value(a.value(0), a.value(1)).into())),
    function("contains", 2, 2, |_, a| Ok(contains_value(a.value(1), a.value(0)).into())),
    function("containsAll", 2, 2, |machine, a| Ok((count_contained(machine, a)? == a.list(0)?.len()).into())),
    function("containsAny", 2, 2, |machine, a| Ok((count_contained(machine, a)? > 0).into())),
    function("containsNone", 2, 2, |machine, a| Ok((count_contained(machine, a)? == 0).into())),
    function("containsNotAll", 2, 2, |machine, a| Ok((count_contained(machine, a)? < a.list(0)?.len()).into())),
    function("byKey", 1, 1, |_, a| group_by_key(a)),
    function("explode", 1, 1, |_, a| {
        let mut all = BTreeMap::new();
        for pair in a.list(0)? {
            let Value::Map(pair) = pair else { return a.type_error(0, "a list of pairs with Key and Value") };
            let Some(Value::Text(key)) = pair.get("Key") else { return Err("a pair has no Key".into()) };
            insert_nested(&mut all, key, pair.get("Value").cloned().unwrap_or(Value::Nil))?;
        }
        Ok(all.into_iter().map(|(key, tree)| (key, tree.into())).collect())
    }),
    function("explodeMap", 1, 1, |_, a| {
        let mut all = BTreeMap::new();
        for (key, value) in a.map(0)?.iter() {
            insert_nested(&mut all, key, value.clone())?;
        }
        Ok(all.into_iter().map(|(key, tree)| (key, tree.into())).collect())
    }),
    function("mergeMap", 2, 2, |machine, a| merge_maps(machine, a, false)),
    function("mergeMapWithOverride", 2, 2, |machine, a| merge_maps(machine, a, true)),
];

pub fn count_to_value(number: usize) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

fn index_into(value: &Value, a: Args<'_>, at: usize) -> Result<Value> {
    let place = |length: usize| -> Result<usize> {
        let place = a.size(at)?;
        if place < length {
            Ok(place)
        } else {
            Err(format!("element {place} does not exist: there are only {length}").into())
        }
    };
    match value {
        Value::Map(map) => {
            let key = a.text(at)?;
            Ok(map.get(key).cloned().unwrap_or_else(|| Value::Absent(key.into())))
        }
        Value::List(values) => Ok(values[place(values.len())?].clone()),
        Value::Text(text) => Ok(i64::from(text.as_bytes()[place(text.len())?]).into()),
        Value::Bytes(bytes) => Ok(i64::from(bytes[place(bytes.len())?]).into()),
        other => Err(format!("{} has no elements", other.kind()).into()),
    }
}

fn slice(a: Args<'_>) -> Result<Value> {
    let range = |length: usize| -> Result<std::ops::Range<usize>> {
        let from = if a.len() > 1 { a.size(1)? } else { 0 };
        let to = if a.len() > 2 { a.size(2)? } else { length };
        match from <= to && to <= length {
            true => Ok(from..to),
            false => Err(format!("{from} to {to} is outside of the {length} elements").into()),
        }
    };
    match a.value(0) {
        Value::Text(text) if a.len() < 4 => Ok(Value::of_bytes(text.as_bytes()[range(text.len())?].to_vec())),
        Value::Bytes(bytes) if a.len() < 4 => Ok(Value::of_bytes(bytes[range(bytes.len())?].to_vec())),
        Value::List(values) => Ok(make_list(values[range(values.len())?].to_vec())),
        _ => a.type_error(0, "a string or a list"),
    }
}

/// Returns whether a list contains an element, or a string a part.
pub fn contains_value(all: &Value, wanted: &Value) -> bool {
    match (all, wanted) {
        (Value::List(values), wanted) => values.iter().any(|value| {
            !matches!(value, Value::Nil | Value::Bool(_)) && are_equal(value, wanted).is_ok_and(|same| same)
        }),
        (Value::Text(text), Value::Text(part)) => text.contains(&**part),
        _ => false,
    }
}

/// Returns how many elements of the first argument the second one contains.
fn count_contained(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<usize> {
    let size = a.value(1).size_up_to(OUTPUT_MAX).unwrap_or(OUTPUT_MAX);
    machine.spend_steps(a.list(0)?.len() as u64 * size as u64 / 1000)?;
    Ok(a.list(0)?.iter().filter(|value| contains_value(a.value(1), value)).count())
}

/// Groups pairs by the first part of their keys.
fn group_by_key(a: Args<'_>) -> Result<Value> {
    let mut groups: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
    for pair in a.list(0)? {
        let Value::Map(pair) = pair else { return a.type_error(0, "a list of pairs with Key and Value") };
        let Some(Value::Text(key)) = pair.get("Key") else { return Err("a pair has no Key".into()) };
        let Some((first, rest)) = key.split_once('/').filter(|(_, rest)| !rest.is_empty()) else { continue };
        let mut pair = (**pair).clone();
        pair.insert("Key".to_string(), rest.into());
        groups.entry(first.to_string()).or_default().insert(rest.to_string(), pair.into_iter().collect());
    }
    Ok(groups.into_iter().map(|(key, group)| (key, group.into_iter().collect())).collect())
}

enum Tree {
    Leaf(Value),
    Inner(BTreeMap<String, Tree>),
}

impl From<Tree> for Value {
    fn from(tree: Tree) -> Value {
        match tree {
            Tree::Leaf(value) => value,
            Tree::Inner(map) => map.into_iter().map(|(key, tree)| (key, tree.into())).collect(),
        }
    }
}

/// Maximum number of parts in a key.
const PARTS_MAX: usize = 50;

/// Inserts a value at `a/b/c`, as nested maps.
fn insert_nested(all: &mut BTreeMap<String, Tree>, key: &str, value: Value) -> Result<()> {
    let parts: Vec<&str> = key.split('/').collect();
    if parts.len() > PARTS_MAX {
        return Err(format!("a key has more than {PARTS_MAX} parts").into());
    }
    let mut place = all;
    for part in &parts[..parts.len() - 1] {
        let inner = place.entry((*part).to_string()).or_insert_with(|| Tree::Inner(BTreeMap::new()));
        match inner {
            Tree::Inner(map) => place = map,
            Tree::Leaf(_) => return Err(format!("{key:?} cannot be below {part:?}, which has a value").into()),
        }
    }
    if let Some(last) = parts.last().filter(|last| !last.is_empty()) {
        place.insert((*last).to_string(), Tree::Leaf(value));
    }
    Ok(())
}

/// Merges all other arguments into the first one, which changes.
pub fn merge_maps(machine: &mut Interpreter<'_>, a: Args<'_>, overrides: bool) -> Result<Value> {
    let target = a.map(0)?;
    for at in 1..a.len() {
        if !matches!(a.value(at), Value::Nil) {
            merge_into(machine, target, a.map(at)?, overrides)?;
        }
    }
    machine.refresh(a.value(0).clone())
}

/// Merges two maps, and the maps within them. Other values of the target stay unless they are empty, or with
/// `overrides` are replaced.
fn merge_into(machine: &mut Interpreter<'_>, target: &Arc<Map>, source: &Map, overrides: bool) -> Result<()> {
    let (old, mut new) = (machine.maps.latest_map(target), Map::new());
    for (key, value) in source {
        match (old.get(key).map(|old| machine.maps.latest(old.clone())), value) {
            (Some(Value::Map(old)), Value::Map(inner)) => merge_into(machine, &old, inner, overrides)?,
            (old, _) if !overrides && (matches!(value, Value::Nil) || old.as_ref().is_some_and(Value::is_true)) => {}
            _ => drop(new.insert(key.clone(), value.clone())),
        }
    }
    machine.change_map(target, |map| map.extend(new)).map(drop)
}
