//! Lists. No function changes its argument.

use std::collections::BTreeMap;

use super::numbers::to_i64;
use crate::template::Value;
use crate::template::compare::are_deeply_equal;
use crate::template::functions::{ANY, Function, Result, collect_list, function, strings};
use crate::template::run::make_list;

pub const ALL: &[Function] = &[
    function("sprig_list", 0, ANY, |_, a| Ok(make_list(a.0.to_vec()))),
    function("sprig_first", 1, 1, |_, a| Ok(a.list(0)?.first().cloned().unwrap_or(Value::Nil))),
    function("sprig_last", 1, 1, |_, a| Ok(a.list(0)?.last().cloned().unwrap_or(Value::Nil))),
    function("sprig_rest", 1, 1, |_, a| Ok(make_list(a.list(0)?.iter().skip(1).cloned().collect()))),
    function("sprig_initial", 1, 1, |_, a| {
        let all = a.list(0)?;
        Ok(make_list(all[..all.len().saturating_sub(1)].to_vec()))
    }),
    function("sprig_reverse", 1, 1, |_, a| Ok(a.list(0)?.iter().rev().cloned().collect())),
    function("sprig_compact", 1, 1, |_, a| Ok(a.list(0)?.iter().filter(|value| value.is_true()).cloned().collect())),
    function("sprig_append", 2, 2, |_, a| Ok(a.list(0)?.iter().chain([a.value(1)]).cloned().collect())),
    function("sprig_prepend", 2, 2, |_, a| Ok([a.value(1)].into_iter().chain(a.list(0)?).cloned().collect())),
    function("sprig_concat", 0, ANY, |_, a| {
        let lists: Vec<&[Value]> = (0..a.len()).map(|at| a.list(at)).collect::<Result<_>>()?;
        collect_list(lists.into_iter().flatten().cloned())
    }),
    function("sprig_has", 2, 2, |_, a| Ok(has(a.list(1)?, a.value(0)).into())),
    function("sprig_without", 1, ANY, |machine, a| {
        machine.spend_steps(a.list(0)?.len() as u64 * a.len() as u64 / 100)?;
        Ok(a.list(0)?.iter().filter(|value| !has(&a.0[1..], value)).cloned().collect())
    }),
    function("sprig_uniq", 1, 1, |_, a| {
        // Only values with the same JSON can be equal.
        let mut seen: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        let is_new = |value: &&Value| {
            let similar = seen.entry(value.to_json().to_string()).or_default();
            let is_new = !has(similar, value);
            similar.extend(is_new.then(|| Value::clone(value)));
            is_new
        };
        Ok(a.list(0)?.iter().filter(is_new).cloned().collect())
    }),
    function("sprig_slice", 1, 3, |_, a| {
        let all = a.list(0)?;
        let index = |at, default| if at < a.len() { usize::try_from(to_i64(a.value(at))).ok() } else { Some(default) };
        match index(1, 0).zip(index(2, all.len())).and_then(|(from, to)| all.get(from..to)) {
            _ if all.is_empty() => Ok(Value::Nil),
            Some(part) => Ok(make_list(part.to_vec())),
            None => Err(format!("the range is outside of the {} elements", all.len()).into()),
        }
    }),
    function("sprig_chunk", 2, 2, |_, a| match a.size(0)? {
        0 => a.type_error(0, "a number above 0"),
        size => Ok(a.list(1)?.chunks(size).map(|chunk| make_list(chunk.to_vec())).collect()),
    }),
    function("sprig_toStrings", 1, 1, |_, a| Ok(to_strings(a.value(0)).map(Value::from).collect())),
    function("sprig_sortAlpha", 1, 1, |_, a| {
        let mut all: Vec<String> = to_strings(a.value(0)).collect();
        all.sort();
        Ok(all.into_iter().map(Value::from).collect())
    }),
    function("sprig_join", 2, 2, |_, a| strings::join(a.text(0)?, &elements(a.value(1)).cloned().collect::<Vec<_>>())),
];

fn has(values: &[Value], wanted: &Value) -> bool {
    values.iter().any(|value| are_deeply_equal(value, wanted))
}

/// Returns the elements of a list that are not nil. Any other value counts as a list of one element.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    let all = match value {
        Value::List(values) => values.as_slice(),
        other => std::slice::from_ref(other),
    };
    all.iter().filter(|value| !matches!(value, Value::Nil))
}

fn to_strings(value: &Value) -> impl Iterator<Item = String> {
    elements(value).map(Value::to_text)
}
