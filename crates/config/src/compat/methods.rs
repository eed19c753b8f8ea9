//! The names that methods had in earlier releases.

use crate::options::Options;
use crate::template::{CallerFunctions, Function, Syntax, Template, Value};
use crate::{ConfigError, HostPort};

#[doc(hidden)]
impl Function {
    #[deprecated(note = "use `caller_defined`")]
    pub const fn of_caller(name: &'static str, least: usize, most: usize) -> Function {
        Self::caller_defined(name, least, most)
    }
}

#[doc(hidden)]
impl HostPort {
    #[deprecated(note = "use `parse_listen`")]
    pub fn listen(text: &str, default_port: Option<u16>) -> Result<HostPort, String> {
        Self::parse_listen(text, default_port)
    }
}

#[doc(hidden)]
impl Options {
    #[deprecated(note = "use `option_error`")]
    pub fn wrong(&self, key: &str, message: &str) -> ConfigError {
        self.option_error(key, message)
    }

    #[deprecated(note = "use `stanza_error`")]
    pub fn missing(&self, message: &str) -> ConfigError {
        self.stanza_error(message)
    }
}

#[doc(hidden)]
impl Syntax {
    #[deprecated(note = "use `consul_template`")]
    pub fn usual(name: impl Into<String>) -> Syntax {
        Self::consul_template(name)
    }
}

#[doc(hidden)]
impl Template {
    #[deprecated(note = "use `parse_short`")]
    pub fn short(text: &str, functions: &'static [Function]) -> Result<Template, String> {
        Self::parse_short(text, functions)
    }

    #[deprecated(note = "use `render_short`")]
    pub fn fill(&self, fields: &[(&str, &str)], caller: CallerFunctions<'_>) -> Result<String, String> {
        self.render_short(fields, caller)
    }
}

#[doc(hidden)]
impl Value {
    #[deprecated(note = "use `from_response`")]
    pub fn of_answer(json: &serde_json::Value) -> Value {
        Self::from_response(json)
    }

    #[deprecated(note = "use `size_up_to`")]
    pub fn weight(&self, most: usize) -> Option<usize> {
        self.size_up_to(most)
    }
}
