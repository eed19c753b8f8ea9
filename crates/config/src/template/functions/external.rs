//! Functions that read from outside: secrets, files, environment variables, programs, addresses, and other templates of the file.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::print::check_length;
use super::super::run::Interpreter;
use super::super::value::Value;
use super::super::{ExtraFile, Query, sockaddr};
use super::{ANY, Args, Function, Result, function};

/// Number of steps that a call of `sockaddr` costs.
const SOCKADDR_STEPS: u64 = 2000;

pub const ALL: &[Function] = &[
    function("secret", 1, ANY, |machine, a| {
        let path = normalize_path(a.text(0)?)?;
        machine.resolve_query(if a.len() == 1 { Query::Read(path) } else { Query::Write(path, parse_pairs(a)?) })
    }),
    function("secrets", 1, 1, |machine, a| match a.text(0)? {
        "" => Ok(std::iter::empty::<Value>().collect()),
        path => machine.resolve_query(Query::List(normalize_path(path)?)),
    }),
    function("pkiCert", 1, ANY, |machine, a| {
        let query = Query::Certificate(normalize_path(a.text(0)?)?, parse_pairs(a)?);
        machine.resolve_query(query)
    }),
    function("file", 1, 1, |machine, a| match a.text(0)? {
        "" => Ok("".into()),
        path => machine.resolve_query(Query::File(path.to_string())),
    }),
    function("env", 1, 1, |machine, a| Ok((machine.world.variable)(a.text(0)?).unwrap_or_default().into())),
    function("mustEnv", 1, 1, |machine, a| {
        let found = (machine.world.variable)(a.text(0)?).filter(|value| !value.is_empty());
        found
            .map(Value::from)
            .ok_or_else(|| format!("the variable {} is not set", a.text(0).unwrap_or_default()).into())
    }),
    function("envOrDefault", 2, 2, |machine, a| match (machine.world.variable)(a.text(0)?) {
        Some(value) => Ok(value.into()),
        None => Ok(a.text(1)?.into()),
    }),
    function("plugin", 1, ANY, |machine, a| {
        let arguments: Vec<&str> = (1..a.len()).map(|at| a.text(at).map(str::trim)).collect::<Result<_>>()?;
        let arguments = arguments.into_iter().filter(|word| !word.is_empty()).map(str::to_string).collect();
        match a.text(0)? {
            "" => Ok("".into()),
            program => machine.resolve_query(Query::Plugin(program.to_string(), arguments)),
        }
    }),
    function("sockaddr", 1, ANY, |machine, a| {
        let words: Vec<&str> = (0..a.len()).map(|at| a.text(at)).collect::<Result<_>>()?;
        check_length(words.iter().map(|word| word.len()).sum())?;
        let interfaces = (machine.host(SOCKADDR_STEPS)?.interfaces)()?;
        Ok(sockaddr::evaluate_action(&words.join(" "), &interfaces)?.into())
    }),
    function("executeTemplate", 1, 2, |machine, a| machine.render_to_value(a.text(0)?, a.value(1).clone())),
    function("scratch", 0, 0, |_, _| Ok(Value::Scratch)),
    function("writeToFile", 5, 6, |machine, a| {
        let mode = u32::from_str_radix(a.text(3)?, 8).ok().filter(|mode| *mode <= 0o7777);
        let mode = mode.ok_or("the permissions are not an octal number")?;
        let flags = if a.len() == 6 { a.text(4)? } else { "" };
        let mut content = a.bytes(a.len() - 1)?.to_vec();
        if flags.contains("newline") {
            content.push(b'\n');
        }
        let [path, user, group] = [a.text(0)?, a.text(1)?, a.text(2)?].map(str::to_string);
        if path.is_empty() {
            return Err("the path is empty".into());
        }
        let appends = flags.contains("append");
        machine.written.push(ExtraFile { path, user, group, mode, appends, content: content.into() });
        Ok("".into())
    }),
];

/// Returns the path in the server's form.
fn normalize_path(text: &str) -> Result<String> {
    match text.trim().trim_matches('/') {
        "" => Err("the path is empty".into()),
        path => Ok(path.to_string()),
    }
}

/// Reads the `key=value` arguments after the path.
fn parse_pairs(a: Args<'_>) -> Result<BTreeMap<String, String>> {
    let mut pairs = BTreeMap::new();
    for at in 1..a.len() {
        let text = a.text(at)?;
        if text.is_empty() {
            continue;
        }
        // Do not show the text in the error: it may contain a secret.
        let Some((key, value)) = text.split_once('=') else { return a.type_error(at, "of the form \"key=value\"") };
        pairs.insert(key.trim().to_string(), value.trim().to_string());
    }
    Ok(pairs)
}

/// Runs a function of the template's scratchpad, such as `scratch.Set "key" "value"`.
pub fn call_scratch(machine: &mut Interpreter<'_>, name: &str, values: &[Value]) -> Result<Value> {
    let a = Args(values);
    let needs = match name {
        "Key" | "Get" | "MapValues" => 1,
        "Set" | "SetX" => 2,
        "MapSet" | "MapSetX" => 3,
        _ => return Err(format!("scratch has no function {name:?}").into()),
    };
    if a.len() != needs {
        return Err(format!("scratch.{name} needs {needs} arguments, not {}", a.len()).into());
    }
    let key = a.text(0)?.to_string();
    let known = machine.scratch.get(&key).map(|value| machine.maps.latest(value.clone()));
    let value = match name {
        "Key" => return Ok(known.is_some().into()),
        "Get" => return Ok(known.unwrap_or(Value::Nil)),
        "MapValues" => {
            return match known {
                Some(Value::Map(map)) => Ok(map.values().cloned().collect()),
                None => Ok(Value::Nil),
                Some(_) => Err(format!("{key:?} is not a map").into()),
            };
        }
        "SetX" if known.is_some() => return Ok("".into()),
        "Set" | "SetX" => a.value(1).clone(),
        _ => {
            let map = match known {
                Some(Value::Map(map)) => map,
                None => Arc::default(),
                Some(_) => return Err(format!("{key:?} is not a map").into()),
            };
            let inner = a.text(1)?;
            a.value(2).check_present()?;
            if name == "MapSetX" && map.contains_key(inner) {
                return Ok("".into());
            }
            machine.change_map(&map, |map| drop(map.insert(inner.to_string(), a.value(2).clone())))?
        }
    };
    let value = machine.check_size(value)?;
    machine.scratch.insert(key, value);
    Ok("".into())
}
