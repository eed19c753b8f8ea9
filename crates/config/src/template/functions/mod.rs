//! Functions of templates. Each file has a table of its functions; `docs/` lists them for users.

mod data;
mod digests;
mod external;
mod lists;
mod numbers;
mod sprig;
mod strings;
mod time;

use std::fmt;

use super::Functions;
use super::run::{Failure, Interpreter};
use super::value::Value;

pub use external::call_scratch;
pub use numbers::number_range;
pub use time::format_time;

type Result<T> = std::result::Result<T, Failure>;

#[derive(Clone, Copy)]
enum Implementation {
    /// A function of this module.
    BuiltIn(fn(&mut Interpreter<'_>, Args<'_>) -> Result<Value>),
    /// A function that the caller of the template runs.
    Caller,
}

/// A function that templates can call.
pub struct Function {
    /// Name in templates.
    pub name: &'static str,
    /// Minimum number of arguments.
    least: usize,
    /// Maximum number of arguments.
    most: usize,
    run: Implementation,
}

/// No maximum number of arguments.
const ANY: usize = usize::MAX;

const fn function(
    name: &'static str,
    least: usize,
    most: usize,
    run: fn(&mut Interpreter<'_>, Args<'_>) -> Result<Value>,
) -> Function {
    Function { name, least, most, run: Implementation::BuiltIn(run) }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Go's own functions.
const GO: &[&[Function]] = &[lists::GO, strings::GO];

/// Functions that Consul Template adds.
const CONSUL_TEMPLATE: &[&[Function]] =
    &[external::ALL, strings::ALL, lists::ALL, numbers::ALL, data::ALL, digests::ALL, time::ALL, sprig::ALL];

/// Functions of Consul Template that ask Consul or Nomad. Not supported.
const OF_CONSUL: &[&str] = &[
    "byMeta",
    "byTag",
    "caLeaf",
    "caRoots",
    "connect",
    "datacenters",
    "exportedServices",
    "key",
    "keyExists",
    "keyExistsGet",
    "keyOrDefault",
    "ls",
    "node",
    "nodes",
    "nomadService",
    "nomadServices",
    "nomadVar",
    "nomadVarExists",
    "nomadVarList",
    "nomadVarListSafe",
    "partitions",
    "peerings",
    "safeLs",
    "safeTree",
    "service",
    "services",
    "tree",
];

/// Functions of Sprig that have several names.
const ALIASES: &[(&str, &str)] =
    &[("sprig_tuple", "sprig_list"), ("sprig_push", "sprig_append"), ("sprig_trimall", "sprig_trimAll")];

/// Finds a function by name. As in Go, a function of the caller hides a built-in one.
pub fn find_function(name: &str, functions: Functions) -> std::result::Result<&'static Function, String> {
    let find = |tables: &[&'static [Function]], wanted: &str| {
        tables.iter().flat_map(|table| table.iter()).find(|function| function.name == wanted)
    };
    if let Functions::Caller(own) = functions {
        return find(&[own], name).or(find(GO, name)).ok_or_else(|| format!("there is no function {name:?}"));
    }
    // Functions with the prefix `must` return errors instead of ignoring them. Here all functions do so.
    let plain = name.strip_prefix("sprig_must").and_then(|rest| {
        let first = rest.chars().next().filter(char::is_ascii_uppercase)?;
        Some(format!("sprig_{}{}", first.to_ascii_lowercase(), &rest[1..]))
    });
    let wanted = plain.as_deref().unwrap_or(name);
    let wanted = ALIASES.iter().find(|(alias, _)| *alias == wanted).map_or(wanted, |(_, known)| known);
    find(GO, wanted).or(find(CONSUL_TEMPLATE, wanted)).ok_or_else(|| match OF_CONSUL.contains(&name) {
        true => format!("the function {name:?} asks Consul or Nomad, which this agent does not support"),
        false => format!("there is no function {name:?}"),
    })
}

/// Returns the names of all functions.
#[cfg(test)]
pub fn function_names() -> impl Iterator<Item = &'static str> {
    GO.iter().chain(CONSUL_TEMPLATE).flat_map(|table| table.iter()).map(|function| function.name)
}

impl Function {
    /// Declares a function that the caller of [`Template::render_short`](super::Template::fill) runs, with its minimum and
    /// maximum number of arguments.
    pub const fn caller_defined(name: &'static str, least: usize, most: usize) -> Function {
        Function { name, least, most, run: Implementation::Caller }
    }

    /// Returns whether the function skips arguments that it does not need.
    pub fn is_lazy(&self) -> bool {
        matches!(self.name, "and" | "or")
    }

    /// Calls the function. Errors contain its name.
    pub fn call(&self, machine: &mut Interpreter<'_>, values: &[Value]) -> Result<Value> {
        if values.len() < self.least || values.len() > self.most {
            let wanted = match (self.least, self.most) {
                (least, ANY) => format!("{least} or more arguments"),
                (1, 1) => "one argument".to_string(),
                (least, most) if least == most => format!("{least} arguments"),
                (least, most) => format!("{least} to {most} arguments"),
            };
            return Err(format!("{} needs {wanted}, not {}", self.name, values.len()).into());
        }
        let result = match self.run {
            Implementation::BuiltIn(run) => run(machine, Args(values)),
            Implementation::Caller => machine.call_caller_function(self.name, values),
        };
        let result = result.and_then(|value| machine.check_size(value));
        result.map_err(|failure| match failure {
            Failure::Reason(reason) => Failure::Reason(format!("{}: {reason}", self.name)),
            stop @ Failure::Stop(_) => stop,
        })
    }
}

/// Arguments of a call. Their number is already checked.
#[derive(Clone, Copy)]
pub struct Args<'a>(&'a [Value]);

impl<'a> Args<'a> {
    fn len(self) -> usize {
        self.0.len()
    }

    fn value(self, at: usize) -> &'a Value {
        self.0.get(at).unwrap_or(&Value::Nil)
    }

    fn type_error<T>(self, at: usize, wanted: &str) -> Result<T> {
        Err(format!("argument {} must be {wanted}, not {}", at + 1, self.value(at).kind()).into())
    }

    fn text(self, at: usize) -> Result<&'a str> {
        match self.value(at) {
            Value::Text(text) | Value::Number(text) => Ok(text),
            _ => self.type_error(at, "a string"),
        }
    }

    /// Returns a string argument as bytes, which need not be UTF-8.
    fn bytes(self, at: usize) -> Result<&'a [u8]> {
        match self.value(at) {
            Value::Bytes(bytes) => Ok(bytes),
            _ => self.text(at).map(str::as_bytes),
        }
    }

    fn integer(self, at: usize) -> Result<i64> {
        match self.value(at).as_number() {
            Value::Int(number) => Ok(number),
            _ => self.type_error(at, "a whole number"),
        }
    }

    fn size(self, at: usize) -> Result<usize> {
        usize::try_from(self.integer(at)?).or_else(|_| self.type_error(at, "a number that is not negative"))
    }

    fn list(self, at: usize) -> Result<&'a [Value]> {
        match self.value(at) {
            Value::List(values) => Ok(values),
            Value::Nil => Ok(&[]),
            _ => self.type_error(at, "a list"),
        }
    }

    fn map(self, at: usize) -> Result<&'a std::collections::BTreeMap<String, Value>> {
        match self.value(at) {
            Value::Map(map) => Ok(map),
            _ => self.type_error(at, "a map"),
        }
    }
}

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
impl Function {
    pub const fn of_caller(name: &'static str, least: usize, most: usize) -> Function {
        Self::caller_defined(name, least, most)
    }
}
