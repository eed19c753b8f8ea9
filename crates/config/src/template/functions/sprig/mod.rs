//! The functions of Sprig 3.3 that Vault's agent has, with the prefix `sprig_`. The main argument is usually the last,
//! so that it can be piped. Where Sprig writes the text of an error into the output, these functions fail.

mod certificates;
mod crypto;
mod dates;
mod lists;
mod maps;
mod numbers;
mod paths;
mod semver;
mod strings;
mod urls;
mod values;
mod words;

use super::{Args, Function, Result};
use crate::template::{Record, Value};

pub use certificates::CERTIFICATE;
pub use dates::{DURATION, TIME};
pub use semver::VERSION;

pub const TABLES: &[&[Function]] = &[
    certificates::ALL,
    crypto::ALL,
    dates::ALL,
    lists::ALL,
    maps::ALL,
    numbers::ALL,
    paths::ALL,
    semver::ALL,
    strings::ALL,
    urls::ALL,
    values::ALL,
    words::ALL,
];

/// Other names of functions.
const ALIASES: &[(&str, &str)] = &[
    ("sprig_biggest", "sprig_max"),
    ("sprig_int64", "sprig_int"),
    ("sprig_must_date_modify", "sprig_mustDateModify"),
    ("sprig_osBase", "sprig_base"),
    ("sprig_osClean", "sprig_clean"),
    ("sprig_osDir", "sprig_dir"),
    ("sprig_osExt", "sprig_ext"),
    ("sprig_osIsAbs", "sprig_isAbs"),
    ("sprig_push", "sprig_append"),
    ("sprig_trimall", "sprig_trimAll"),
    ("sprig_tuple", "sprig_list"),
];

pub fn find_function(name: &str) -> Option<&'static Function> {
    let find = |name: &str| {
        let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, known)| known);
        TABLES.iter().flat_map(|table| table.iter()).find(|function| function.name == name)
    };
    // A name with `must` has a row of its own only if the plain function ignores errors.
    find(name).or_else(|| {
        let rest = name.strip_prefix("sprig_must")?;
        let first = rest.chars().next().filter(char::is_ascii_uppercase)?;
        find(&format!("sprig_{}{}", first.to_ascii_lowercase(), &rest[1..]))
    })
}

/// Calls a method of a time or a version. Returns `None` if there is no such method.
pub fn call_method(record: &Record, name: &str, a: Args<'_>) -> Result<Option<Value>> {
    match record.name {
        TIME => dates::call_method(record, name, a),
        VERSION => semver::call_method(record, name, a),
        _ => Ok(None),
    }
}
