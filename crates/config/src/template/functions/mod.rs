//! Functions of templates. Each file has a table of its functions; `docs/` lists them for users.

mod data;
mod debug;
mod digests;
mod external;
mod lists;
mod numbers;
mod sprig;
mod strings;
mod time;

use std::fmt;
use std::sync::Arc;

use super::Functions;
use super::run::{Failure, Interpreter, make_list};
use super::value::{Map, Value};

pub use external::call_scratch;
pub use numbers::number_range;
pub use sprig::{CERTIFICATE, DURATION, TIME, VERSION};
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
    &[external::ALL, strings::ALL, lists::ALL, numbers::ALL, data::ALL, digests::ALL, time::ALL, debug::ALL];

/// Maximum number of elements in a list that a function creates.
const ELEMENTS_MAX: usize = 1_000_000;

/// The functions that test a value, or hand it on unchanged.
const TAKE_ABSENT_KEYS: &[&str] = &[
    "contains",
    "eq",
    "executeTemplate",
    "in",
    "ne",
    "not",
    "sprig_all",
    "sprig_any",
    "sprig_coalesce",
    "sprig_default",
    "sprig_empty",
    "sprig_kindIs",
    "sprig_kindOf",
    "sprig_ternary",
    "sprig_typeIs",
    "sprig_typeIsLike",
    "sprig_typeOf",
];

/// Functions of Consul Template that ask Consul or Nomad. Not supported.
const OF_CONSUL: &[&str] = &[
    "byMeta",
    "byPort",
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

/// Finds a function by name. As in Go, a function of the caller hides a built-in one.
pub fn find_function(name: &str, functions: Functions) -> std::result::Result<&'static Function, String> {
    let find = |tables: &[&'static [Function]], wanted: &str| {
        tables.iter().flat_map(|table| table.iter()).find(|function| function.name == wanted)
    };
    if let Functions::Caller(own) = functions {
        return find(&[own], name).or(find(GO, name)).ok_or_else(|| format!("there is no function {name:?}"));
    }
    let found = find(GO, name).or(find(CONSUL_TEMPLATE, name)).or_else(|| sprig::find_function(name));
    found.ok_or_else(|| match OF_CONSUL.contains(&name) {
        true => format!("the function {name:?} asks Consul or Nomad, which this agent does not support"),
        false => format!("there is no function {name:?}"),
    })
}

/// Returns the names of all functions.
#[cfg(test)]
pub fn function_names() -> impl Iterator<Item = &'static str> {
    GO.iter().chain(CONSUL_TEMPLATE).chain(sprig::TABLES).flat_map(|table| table.iter()).map(|function| function.name)
}

/// Calls a method of a value. Returns `None` if the value has no such method.
pub fn call_method(
    machine: &mut Interpreter<'_>,
    owner: &Value,
    name: &str,
    values: &[Value],
) -> Option<Result<Value>> {
    match owner {
        Value::Scratch => Some(call_scratch(machine, name, values)),
        Value::Record(record) => {
            let result = sprig::call_method(record, name, Args(values)).transpose()?;
            Some(result.and_then(|value| machine.check_size(value)))
        }
        _ => None,
    }
}

/// Creates a list, unless it would have too many elements.
fn collect_list(values: impl Iterator<Item = Value>) -> Result<Value> {
    let values: Vec<Value> = values.take(ELEMENTS_MAX + 1).collect();
    match values.len() > ELEMENTS_MAX {
        true => Err(format!("the list has more than {ELEMENTS_MAX} elements").into()),
        false => Ok(make_list(values)),
    }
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
        let result = self.prepare_arguments(machine, values).and_then(|values| match self.run {
            Implementation::BuiltIn(run) => run(machine, Args(&values)),
            Implementation::Caller => machine.call_caller_function(self.name, &values),
        });
        let result = result.and_then(|value| machine.check_size(value));
        result.map_err(|failure| match failure {
            Failure::Reason(reason) => Failure::Reason(format!("{}: {reason}", self.name)),
            stop @ Failure::Stop(_) => stop,
        })
    }

    /// Returns the arguments with all changes of maps. Large arguments cost steps, because the function reads them.
    fn prepare_arguments(&self, machine: &mut Interpreter<'_>, values: &[Value]) -> Result<Vec<Value>> {
        if !TAKE_ABSENT_KEYS.contains(&self.name) {
            values.iter().try_for_each(Value::check_present)?;
        }
        // These functions read one element only, and loops over large values call them often.
        if matches!(self.name, "index" | "len" | "sprig_get" | "sprig_hasKey") {
            return Ok(values.iter().map(|value| machine.maps.latest(value.clone())).collect());
        }
        let prepare = |value: &Value| {
            let value = machine.refresh(value.clone())?;
            machine.check_size(value)
        };
        values.iter().map(prepare).collect()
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

    fn map(self, at: usize) -> Result<&'a Arc<Map>> {
        match self.value(at) {
            Value::Map(map) => Ok(map),
            _ => self.type_error(at, "a map"),
        }
    }
}
