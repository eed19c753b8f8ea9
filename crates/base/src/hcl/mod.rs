//! Parser for the configuration language of Vault's files and policies: the first version of HCL, and JSON. Returns one
//! tree with line numbers.
//!
//! Existing files use forms that the available crates refuse, because these read HCL's second version: several
//! attributes on one line, quoted keys, `${...}` as plain text. JSON libraries do not keep the line numbers, which our
//! errors contain. Grammar: <https://github.com/hashicorp/hcl/tree/hcl1#syntax>.

mod json;
mod parse;
mod scan;

use scan::Grammar;

/// An object, with its items in the order of the text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Body {
    pub items: Vec<Item>,
}

/// `key = value`, or `key "label" { ... }`.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The key, followed by the labels of a block.
    pub keys: Vec<String>,
    /// The value; an object for a block.
    pub value: Node,
    /// Line of the key, from 1.
    pub line: usize,
}

/// A value with its line.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub value: Value,
    /// Line of the value, from 1.
    pub line: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null` in JSON.
    Null,
    /// `true` or `false`.
    Bool(bool),
    Int(i64),
    /// A number with a fraction or an exponent.
    Float(f64),
    /// A string or here-document, unescaped.
    Text(String),
    /// `[ ... ]`.
    List(Vec<Node>),
    /// `{ ... }`.
    Object(Body),
}

/// A block, written in HCL or JSON.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// `tcp` in `listener "tcp" { ... }`; empty for a block without a label.
    pub label: &'a str,
    /// Content of the block.
    pub body: &'a Body,
    /// Line where the block begins.
    pub line: usize,
}

/// Syntax error in HCL or JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("At {line}:{column}: {message}")]
pub struct SyntaxError {
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    pub message: String,
}

/// Parses a text: JSON if its first character is `{`, else HCL. Accepts the line ends of all systems, including single
/// carriage returns: otherwise the first comment would hide everything after it.
///
/// # Errors
/// If the text is invalid, or nested deeper than [`MAX_DEPTH`]. No text can cause a panic or deeper recursion.
pub fn parse(text: &str) -> Result<Body, SyntaxError> {
    let (body, rest) = parse_with_rest(text)?;
    rest.map_or(Ok(body), Err)
}

/// Like [`parse`], but text after a JSON object does not fail: its error is returned with the object.
///
/// # Errors
/// Like [`parse`].
pub fn parse_with_rest(text: &str) -> Result<(Body, Option<SyntaxError>), SyntaxError> {
    parse_in(text, Grammar::Basic)
}

/// Like [`parse_with_rest`], for a configuration file. It reads strings and here-documents exactly as Vault does. A file
/// that is invalid in that grammar is read as in earlier releases.
///
/// # Errors
/// Like [`parse`].
pub fn parse_file(text: &str) -> Result<(Body, Option<SyntaxError>), SyntaxError> {
    parse_in(text, Grammar::Full).or_else(|error| parse_with_rest(text).map_err(|_| error))
}

fn parse_in(text: &str, grammar: Grammar) -> Result<(Body, Option<SyntaxError>), SyntaxError> {
    let text = crate::text::normalize_line_ends(text.strip_prefix('\u{feff}').unwrap_or(text));
    let text = text.as_ref();
    if text.trim_start().starts_with('{') { json::parse(text) } else { Ok((parse::parse(text, grammar)?, None)) }
}

impl Body {
    /// Returns the item with this key; the last one if there are several.
    pub fn get(&self, key: &str) -> Option<&Item> {
        self.items.iter().rev().find(|item| item.key() == key)
    }

    /// Returns the attributes whose key was given before.
    pub fn duplicate_attributes(&self) -> impl Iterator<Item = &Item> {
        self.items.iter().enumerate().filter_map(|(i, item)| {
            let again = !item.is_block() && self.items[..i].iter().any(|earlier| earlier.keys == item.keys);
            again.then_some(item)
        })
    }

    /// Returns all blocks `key { ... }`, in order. Ignores their labels.
    ///
    /// # Errors
    /// The first item with this key that is not a block.
    pub fn blocks<'a>(&'a self, key: &str) -> Result<Vec<Block<'a>>, &'a Item> {
        let mut blocks = Vec::new();
        for item in self.items.iter().filter(|item| item.key() == key) {
            for node in item.value.elements() {
                let Value::Object(body) = &node.value else { return Err(item) };
                blocks.push(Block { label: "", body, line: item.line });
            }
        }
        Ok(blocks)
    }

    /// Returns all blocks `key "label" { ... }`, in order. In JSON they are `"key": {"label": {...}}`, with an optional
    /// list at either level.
    ///
    /// # Errors
    /// The first item with this key that is not a labelled block.
    pub fn labelled_blocks<'a>(&'a self, key: &str) -> Result<Vec<Block<'a>>, &'a Item> {
        let mut blocks = Vec::new();
        for item in self.items.iter().filter(|item| item.key() == key) {
            match item.keys.as_slice() {
                [_, label] => push_bodies(&mut blocks, label, &item.value, item.line).ok_or(item)?,
                [_] => {
                    for node in item.value.elements() {
                        let Value::Object(outer) = &node.value else { return Err(item) };
                        for inner in &outer.items {
                            let [label] = inner.keys.as_slice() else { return Err(item) };
                            push_bodies(&mut blocks, label, &inner.value, inner.line).ok_or(item)?;
                        }
                    }
                }
                _ => return Err(item),
            }
        }
        Ok(blocks)
    }
}

fn push_bodies<'a>(blocks: &mut Vec<Block<'a>>, label: &'a str, node: &'a Node, line: usize) -> Option<()> {
    for node in node.elements() {
        let Value::Object(body) = &node.value else { return None };
        blocks.push(Block { label, body, line });
    }
    Some(())
}

impl Item {
    /// Returns the key without labels.
    pub fn key(&self) -> &str {
        self.keys.first().map_or("", String::as_str)
    }

    fn is_block(&self) -> bool {
        matches!(self.value.value, Value::Object(_))
    }
}

impl Node {
    /// Returns the elements of a list, or a single value as one element.
    pub fn elements(&self) -> &[Node] {
        match &self.value {
            Value::List(nodes) => nodes,
            _ => std::slice::from_ref(self),
        }
    }
}

impl Value {
    /// Returns the name of the value's type, for errors.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Float(_) => "a number",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Object(_) => "a block",
        }
    }

    /// Returns a string, number or boolean as text; `None` for other values.
    pub fn text(&self) -> Option<String> {
        match self {
            Value::Text(text) => Some(text.clone()),
            Value::Int(number) => Some(number.to_string()),
            Value::Float(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Null | Value::List(_) | Value::Object(_) => None,
        }
    }

    /// Converts the value to JSON. If a key is given twice, the last value is used.
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Int(number) => (*number).into(),
            Value::Float(number) => (*number).into(),
            Value::Text(text) => text.as_str().into(),
            Value::List(nodes) => nodes.iter().map(|node| node.value.to_json()).collect(),
            Value::Object(body) => serde_json::Value::Object(
                body.items.iter().map(|item| (item.keys.join("."), item.value.value.to_json())).collect(),
            ),
        }
    }
}

/// Maximum nesting of objects and lists.
pub const MAX_DEPTH: usize = 32;

#[cfg(test)]
mod tests;
