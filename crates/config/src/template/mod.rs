//! Go's `text/template`, for all parts of the program that use such templates.
//!
//! The agent renders files with the functions of Consul Template that need no Consul ([`Syntax::consul_template`]). Names of
//! database users, LDAP filters and addresses use short templates with their own functions ([`Template::parse_short`]).
//!
//! A template is parsed once ([`Template::parse`]) and rendered each time its secrets change
//! ([`Template::render`]). Rendering does no I/O: data from outside is a [`Query`], and a query without an answer
//! ends the rendering with [`RenderError::Missing`]. The caller fetches the answer and renders again, so that a template
//! sees either all of its values or none.

mod compare;
mod functions;
mod map_versions;
mod parse;
mod print;
mod run;
mod scan;
pub(crate) mod sockaddr;
mod tree;
mod value;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_base::runtime::net::Interface;
use holdfast_base::runtime::{Entropy, UnixTime};

pub use functions::{Function, format_time};
pub use value::{Record, Value};

/// Maximum size of a template in bytes.
pub const SOURCE_MAX: usize = 4 << 20;

/// Maximum size of a template for a name, a filter or an address, in bytes.
const SHORT_MAX: usize = 4096;

/// Maximum size of a template's output, and of each value in it, in bytes.
pub const OUTPUT_MAX: usize = 32 << 20;

/// Maximum number of steps of a template: nodes, commands and elements.
const STEPS_MAX: u64 = 5_000_000;

/// Maximum number of steps of a template that a request waits for, such as the template of a name.
const SMALL_STEPS_MAX: u64 = 20_000;

/// Bytes that a short template may handle in all: the arguments and results of its functions, and its output.
pub const SHORT_BUDGET_BYTES: usize = 256 << 10;

/// Syntax and allowed functions of a template.
#[derive(Clone, Debug)]
pub struct Syntax {
    /// Name of the template in errors: its file.
    pub name: String,
    /// Left delimiter of an action: `{{`.
    pub left: String,
    /// Right delimiter of an action: `}}`.
    pub right: String,
    /// Functions that the template must not call. A `*` in a name stands for any text.
    pub denied: Vec<String>,
    /// Functions in addition to Go's own.
    pub functions: Functions,
}

/// Functions in addition to Go's own (`printf`, `eq`, `index`).
#[derive(Clone, Copy, Debug)]
pub enum Functions {
    /// Functions of Consul Template.
    ConsulTemplate,
    /// Functions of the caller ([`Function::caller_defined`]).
    Caller(&'static [Function]),
}

/// Runs a function of the caller by its name.
pub type CallerFunctions<'a> = &'a dyn Fn(&str, &[Value]) -> Result<Value, String>;

impl Syntax {
    /// Returns the syntax of Consul Template, with `{{` and `}}`.
    pub fn consul_template(name: impl Into<String>) -> Syntax {
        Syntax {
            name: name.into(),
            left: "{{".to_string(),
            right: "}}".to_string(),
            denied: Vec::new(),
            functions: Functions::ConsulTemplate,
        }
    }

    fn error(&self, line: u32, reason: impl Into<String>) -> Error {
        Error { name: self.name.clone(), line, reason: reason.into() }
    }
}

/// An error in a template, with its line. The message never contains values from outside, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}:{line}: {reason}")]
pub struct Error {
    /// Name of the template, from [`Syntax::name`].
    pub name: String,
    /// Line, from 1.
    pub line: u32,
    pub reason: String,
}

/// Data that a template requests from outside.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// `secret PATH`
    Read(String),
    /// `secret PATH KEY=VALUE...`
    Write(String, BTreeMap<String, String>),
    /// `secrets PATH`
    List(String),
    /// `pkiCert PATH KEY=VALUE...`
    Certificate(String, BTreeMap<String, String>),
    /// `file PATH`
    File(String),
    /// `plugin PROGRAM ARGUMENT...`
    Plugin(String, Vec<String>),
}

/// Omits the arguments of a write or a program, which may be secret.
impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Query::Read(path) => write!(f, "secret {path:?}"),
            Query::Write(path, _) => write!(f, "secret {path:?} with arguments"),
            Query::List(path) => write!(f, "secrets {path:?}"),
            Query::Certificate(path, _) => write!(f, "pkiCert {path:?}"),
            Query::File(path) => write!(f, "file {path:?}"),
            Query::Plugin(program, _) => write!(f, "plugin {program:?}"),
        }
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// All data that a template can access.
pub struct RenderContext<'a> {
    /// Returns the answer to a query, if it is known.
    pub known: &'a dyn Fn(&Query) -> Option<Value>,
    /// Returns a variable of the environment.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Time that `timestamp` returns.
    pub now: UnixTime,
    /// Whether a missing key of a map is an error.
    pub strict: bool,
}

/// The machine on which a template is rendered. Functions that are random or slow, or that read the machine's
/// addresses, need it.
pub struct Host<'a> {
    /// Source of salts, keys and random numbers.
    pub entropy: &'a Entropy,
    /// Returns the addresses of the machine.
    pub interfaces: &'a dyn Fn() -> Result<Vec<Interface>, String>,
}

/// A file that the template writes with `writeToFile`.
pub struct ExtraFile {
    pub path: String,
    /// Owner by name or number; empty for the user of the agent.
    pub user: String,
    /// Group by name or number; empty for the group of the agent.
    pub group: String,
    pub mode: u32,
    /// Whether to append to the file.
    pub appends: bool,
    pub content: bytes::Bytes,
}

/// Result of rendering a template.
pub struct RenderOutput {
    /// Text of the template.
    pub output: Vec<u8>,
    /// Other files that the template writes.
    pub written: Vec<ExtraFile>,
}

/// Reason why a template was not rendered.
#[derive(Debug)]
pub enum RenderError {
    /// The answer to this query is needed first.
    Missing(Query),
    /// The template failed with this error.
    Failed(Error),
}

#[derive(Debug)]
pub struct Template {
    syntax: Syntax,
    templates: parse::Templates,
}

impl Template {
    /// Parses a short template with Go's own functions and those of the caller.
    ///
    /// # Errors
    /// If the template is invalid, or calls an unknown function.
    pub fn parse_short(text: &str, functions: &'static [Function]) -> Result<Template, String> {
        if text.len() > SHORT_MAX {
            return Err(format!("the template is longer than {SHORT_MAX} bytes"));
        }
        let syntax = Syntax { functions: Functions::Caller(functions), ..Syntax::consul_template("") };
        Template::parse(text, syntax).map_err(|error| error.reason)
    }

    /// Parses a template.
    ///
    /// # Errors
    /// If the template is invalid, or calls an unknown function.
    pub fn parse(text: impl AsRef<[u8]>, syntax: Syntax) -> Result<Template, Error> {
        let text = text.as_ref();
        if text.len() > SOURCE_MAX {
            return Err(syntax.error(1, format!("the template is longer than {} MiB", SOURCE_MAX >> 20)));
        }
        if syntax.left.is_empty() || syntax.right.is_empty() {
            return Err(syntax.error(1, "a delimiter is empty"));
        }
        let tokens = match std::str::from_utf8(text) {
            Ok(text) => scan::scan(text, &syntax)?,
            Err(_) => scan::scan_bytes(text, &syntax)?,
        };
        let templates = parse::parse(tokens, &syntax)?;
        Ok(Template { syntax, templates })
    }

    /// Renders the template without a [`Host`]. Also returns all of its queries, even after an error.
    pub fn render(&self, world: &RenderContext<'_>) -> (BTreeSet<Query>, Result<RenderOutput, RenderError>) {
        run::render(&self.templates, &self.syntax, world, None, &|_, _| Err(String::new()), Value::Nil, usize::MAX)
    }

    /// Like [`Template::render`], with all functions. This can take seconds, because a template may generate keys.
    pub fn render_on(
        &self,
        host: &Host<'_>,
        world: &RenderContext<'_>,
    ) -> (BTreeSet<Query>, Result<RenderOutput, RenderError>) {
        run::render(
            &self.templates,
            &self.syntax,
            world,
            Some(host),
            &|_, _| Err(String::new()),
            Value::Nil,
            usize::MAX,
        )
    }

    /// Renders a short template from fields and the caller's functions.
    ///
    /// # Errors
    /// If the template names an unknown field, or a function refuses its arguments.
    pub fn render_short(&self, fields: &[(&str, &str)], caller: CallerFunctions<'_>) -> Result<String, String> {
        let fields = fields.iter().map(|(name, value)| ((*name).to_string(), Value::from(*value))).collect();
        self.render_within(SHORT_BUDGET_BYTES, fields, caller)
    }

    /// Like [`Template::render_short`], with a map of fields that may be nested. Its larger budget is for
    /// templates from the configuration, not from requests.
    ///
    /// # Errors
    /// Like [`Template::render_short`].
    pub fn render_fields(&self, fields: Value, caller: CallerFunctions<'_>) -> Result<String, String> {
        self.render_within(4 * OUTPUT_MAX, fields, caller)
    }

    fn render_within(&self, bytes_max: usize, fields: Value, caller: CallerFunctions<'_>) -> Result<String, String> {
        let world = RenderContext { known: &|_| None, variable: &|_| None, now: UnixTime(0), strict: true };
        match run::render(&self.templates, &self.syntax, &world, None, caller, fields, bytes_max).1 {
            Ok(rendered) => String::from_utf8(rendered.output).map_err(|_| "the text is not UTF-8".to_string()),
            Err(RenderError::Failed(error)) => Err(error.reason),
            Err(RenderError::Missing(query)) => Err(format!("{query} cannot be asked here")),
        }
    }
}
