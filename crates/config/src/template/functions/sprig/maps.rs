//! Maps. `sprig_set`, `sprig_unset` and the merges change their first argument.

use std::collections::BTreeSet;

use crate::template::Value;
use crate::template::functions::lists::merge_maps;
use crate::template::functions::{ANY, Args, Function, Result, collect_list, function};

pub const ALL: &[Function] = &[
    function("sprig_dict", 0, ANY, |_, a| {
        let pairs = a.0.chunks(2).map(|pair| (pair[0].to_text(), pair.get(1).cloned().unwrap_or_else(|| "".into())));
        Ok(pairs.collect())
    }),
    function("sprig_get", 2, 2, |_, a| Ok(a.map(0)?.get(a.text(1)?).cloned().unwrap_or_else(|| "".into()))),
    function("sprig_hasKey", 2, 2, |_, a| Ok(a.map(0)?.contains_key(a.text(1)?).into())),
    function("sprig_values", 1, 1, |_, a| Ok(a.map(0)?.values().cloned().collect())),
    function("sprig_pick", 1, ANY, |_, a| filter_map_keys(a, true)),
    function("sprig_omit", 1, ANY, |_, a| filter_map_keys(a, false)),
    function("sprig_keys", 0, ANY, |_, a| {
        let maps: Vec<_> = (0..a.len()).map(|at| a.map(at)).collect::<Result<_>>()?;
        collect_list(maps.into_iter().flat_map(|map| map.keys()).map(|key| key.as_str().into()))
    }),
    function("sprig_pluck", 1, ANY, |_, a| {
        let (key, maps) = (a.text(0)?, (1..a.len()).map(|at| a.map(at)).collect::<Result<Vec<_>>>()?);
        Ok(maps.into_iter().filter_map(|map| map.get(key)).cloned().collect())
    }),
    // The keys come first, then the default, then the map.
    function("sprig_dig", 3, ANY, |_, a| {
        let mut value = a.value(a.len() - 1);
        for at in 0..a.len() - 2 {
            let Value::Map(map) = value else { return Err(format!("{} has no keys", value.kind()).into()) };
            let Some(inner) = map.get(a.text(at)?) else { return Ok(a.value(a.len() - 2).clone()) };
            value = inner;
        }
        Ok(value.clone())
    }),
    function("sprig_set", 3, 3, |machine, a| {
        let key = a.text(1)?.to_string();
        machine.change_map(a.map(0)?, |map| drop(map.insert(key, a.value(2).clone())))
    }),
    function("sprig_unset", 2, 2, |machine, a| {
        let key = a.text(1)?;
        machine.change_map(a.map(0)?, |map| drop(map.remove(key)))
    }),
    function("sprig_merge", 1, ANY, |machine, a| merge_maps(machine, a, false)),
    function("sprig_mergeOverwrite", 1, ANY, |machine, a| merge_maps(machine, a, true)),
];

/// Returns a map with only the named keys, or with all other keys.
fn filter_map_keys(a: Args<'_>, is_named: bool) -> Result<Value> {
    let names: BTreeSet<String> = a.0[1..].iter().map(Value::to_text).collect();
    let pairs = a.map(0)?.iter().filter(|(key, _)| names.contains(*key) == is_named);
    Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
}
