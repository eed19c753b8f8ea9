//! Reads one block with typed values, and remembers which keys were read: all others are unknown.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use crate::address::Url;
use crate::error::ConfigError;
use crate::options::{Options, Origin, Setting};
use holdfast_base::cidr::Cidr;
use holdfast_base::hcl::{Block, Body, Item, Node, Value};
use holdfast_base::text::split_list;

/// A parsed text and its file.
pub(crate) struct Source {
    pub file: String,
    pub body: Body,
    /// Names text at the end of the file that was not read.
    pub warning: Option<String>,
}

/// Remarks for the operator that do not prevent the start.
#[derive(Default)]
pub(crate) struct ConfigWarnings {
    /// Known keys without an effect.
    pub ignored_keys: Vec<String>,
    /// One warning for each set key of [`crate::consequences`]. It names the behaviour that users get instead.
    pub consequences: Vec<String>,
    pub warnings: Vec<String>,
}

/// A block, or the top level of all files together, where the last file with a key counts.
pub(crate) struct Section<'a> {
    /// `listener "tcp"`; empty at the top level.
    name: String,
    parts: Vec<(&'a str, &'a Body)>,
    /// The line on which the block starts.
    line: usize,
    read_keys: RefCell<BTreeSet<&'static str>>,
    /// True if no key is unknown.
    allows_any_key: Cell<bool>,
    ignored_keys: RefCell<BTreeSet<String>>,
}

/// An item and its file.
#[derive(Clone, Copy)]
pub(crate) struct LocatedItem<'a> {
    file: &'a str,
    item: &'a Item,
}

impl<'a> LocatedItem<'a> {
    pub fn item(self) -> &'a Item {
        self.item
    }
}

type Result<T> = std::result::Result<T, ConfigError>;

impl<'a> Section<'a> {
    pub fn top_level(sources: &'a [Source]) -> Section<'a> {
        let parts = sources.iter().map(|source| (source.file.as_str(), &source.body)).collect();
        Section::new(String::new(), parts, 1)
    }

    fn new(name: String, parts: Vec<(&'a str, &'a Body)>, line: usize) -> Section<'a> {
        Section {
            name,
            parts,
            line,
            read_keys: RefCell::default(),
            allows_any_key: Cell::new(false),
            ignored_keys: RefCell::default(),
        }
    }

    pub fn get(&self, key: &'static str) -> Option<LocatedItem<'a>> {
        self.read_keys.borrow_mut().insert(key);
        self.parts.iter().rev().find_map(|(file, body)| Some(LocatedItem { file, item: body.get(key)? }))
    }

    /// Returns the first item that matches. Its key does not count as read.
    pub(crate) fn find_item(&self, matches: impl Fn(&Item) -> bool) -> Option<LocatedItem<'a>> {
        self.parts
            .iter()
            .find_map(|(file, body)| Some(LocatedItem { file, item: body.items.iter().find(|it| matches(it))? }))
    }

    /// Returns all items, for a block whose keys are names that operators choose.
    pub fn all_items(&self) -> Vec<LocatedItem<'a>> {
        self.allows_any_key.set(true);
        self.parts
            .iter()
            .flat_map(|(file, body)| body.items.iter().map(move |item| LocatedItem { file, item }))
            .collect()
    }

    /// Parses the value with `parse`. An empty string and null count as absent.
    pub fn parse_with<T>(
        &self,
        key: &'static str,
        parse: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Option<T>> {
        let Some(found) = self.get(key) else { return Ok(None) };
        match &found.item.value.value {
            Value::Null => Ok(None),
            value => match value.text() {
                None => Err(self.item_error(found, &format!("expected a string, got {}", value.kind()))),
                Some(text) if text.is_empty() => Ok(None),
                Some(text) => parse(&text).map(Some).map_err(|message| self.item_error(found, &message)),
            },
        }
    }

    pub fn text(&self, key: &'static str) -> Result<Option<String>> {
        match self.get(key) {
            Some(found) if matches!(found.item.value.value, Value::Bool(_)) => {
                Err(self.item_error(found, "expected a string, got a boolean"))
            }
            _ => self.parse_with(key, |text| Ok(text.to_string())),
        }
    }

    pub fn path(&self, key: &'static str) -> Result<Option<PathBuf>> {
        Ok(self.text(key)?.map(PathBuf::from))
    }

    /// Reads a boolean like Go's `ParseBool`, also from a number or string.
    pub fn flag(&self, key: &'static str) -> Result<Option<bool>> {
        self.parse_with(key, |text| {
            holdfast_base::flag::parse(text).ok_or_else(|| format!("expected true or false, got {text:?}"))
        })
    }

    pub fn number(&self, key: &'static str, least: i64, most: i64) -> Result<Option<i64>> {
        self.parse_with(key, |text| match text.parse() {
            Ok(number) if (least..=most).contains(&number) => Ok(number),
            _ if most == i64::MAX => Err(format!("expected a whole number of at least {least}, got {text:?}")),
            _ => Err(format!("expected a whole number from {least} to {most}, got {text:?}")),
        })
    }

    pub fn duration(&self, key: &'static str) -> Result<Option<Duration>> {
        self.parse_with(key, |text| {
            holdfast_base::duration::parse(text)
                .ok_or_else(|| format!("expected a duration such as \"90s\" or \"1h30m\", got {text:?}"))
        })
    }

    pub fn url(&self, key: &'static str) -> Result<Option<Url>> {
        self.parse_with(key, Url::parse)
    }

    /// Returns a list of strings, or a string with commas.
    pub fn list(&self, key: &'static str) -> Result<Vec<String>> {
        let Some(found) = self.get(key) else { return Ok(Vec::new()) };
        let mut list = Vec::new();
        for node in found.item.value.elements() {
            let text = node.value.text().ok_or_else(|| {
                self.item_error(found, &format!("expected a list of strings, got {}", node.value.kind()))
            })?;
            list.extend(split_list(&text).map(String::from));
        }
        Ok(list)
    }

    pub fn networks(&self, key: &'static str) -> Result<Vec<Cidr>> {
        let expected = |text: &str| format!("expected addresses or networks such as 10.0.0.0/8, got {text:?}");
        let parse = |text: &String| Cidr::parse(text).map_err(|_| self.key_error(key, &expected(text)));
        self.list(key)?.iter().map(parse).collect()
    }

    /// Returns the blocks without a label.
    pub fn blocks(&self, key: &'static str) -> Result<Vec<Section<'a>>> {
        self.read_sections(key, Body::blocks, "a block")
            .map(|sections| sections.into_iter().map(|(_, section)| section).collect())
    }

    /// Returns the blocks with a label, and their labels.
    pub fn labelled_blocks(&self, key: &'static str) -> Result<Vec<(&'a str, Section<'a>)>> {
        self.read_sections(key, Body::labelled_blocks, &format!("{key} \"TYPE\" {{ ... }}"))
    }

    fn read_sections(
        &self,
        key: &'static str,
        read: impl Fn(&'a Body, &str) -> std::result::Result<Vec<Block<'a>>, &'a Item>,
        expected: &str,
    ) -> Result<Vec<(&'a str, Section<'a>)>> {
        self.read_keys.borrow_mut().insert(key);
        let mut sections = Vec::new();
        for (file, body) in &self.parts {
            let blocks = read(body, key).map_err(|item| {
                self.item_error(
                    LocatedItem { file, item },
                    &format!("expected {expected}, got {}", item.value.value.kind()),
                )
            })?;
            for block in blocks {
                let own = if block.label.is_empty() { key.to_string() } else { format!("{key} {:?}", block.label) };
                let name = if self.name.is_empty() { own } else { format!("{}: {own}", self.name) };
                sections.push((block.label, Section::new(name, vec![(file, block.body)], block.line)));
            }
        }
        Ok(sections)
    }

    /// Returns a list of strings, or one string that is not split at commas.
    pub fn unsplit_list(&self, key: &'static str) -> Result<Vec<String>> {
        let Some(found) = self.get(key) else { return Ok(Vec::new()) };
        let text = |node: &Node| {
            let kind = node.value.kind();
            node.value.text().ok_or_else(|| self.item_error(found, &format!("expected a list of strings, got {kind}")))
        };
        found.item.value.elements().iter().map(text).collect()
    }

    /// Reads the permissions of a file: nine bits in octal. Tools that write JSON give them as a decimal number, so a bare
    /// number counts if only one reading is possible.
    pub fn permissions(&self, key: &'static str) -> Result<Option<u32>> {
        let is_number = self.get(key).is_some_and(|found| matches!(found.item.value.value, Value::Int(_)));
        self.parse_with(key, |text| {
            let read =
                |radix| u32::from_str_radix(text.trim_start_matches("0o"), radix).ok().filter(|mode| *mode <= 0o777);
            match (read(8), read(10).filter(|_| is_number)) {
                (Some(octal), Some(decimal)) if octal != decimal => {
                    Err(format!("{text} can mean two modes: write \"{decimal:04o}\" or \"{octal:04o}\""))
                }
                (Some(mode), _) | (None, Some(mode)) => Ok(mode),
                (None, None) => Err(format!("expected octal permissions such as \"660\", got {text:?}")),
            }
        })
    }

    /// Returns the blocks with a type, which is a label or the key `type`. `own` are the keys of the block itself.
    /// They distinguish an object without a label from a JSON object that contains blocks by type.
    ///
    /// # Errors
    /// If a value is not a block or has no type.
    pub fn typed_blocks(&self, key: &'static str, own: &[&str]) -> Result<Vec<(String, Section<'a>)>> {
        self.read_keys.borrow_mut().insert(key);
        let mut found: Vec<(Option<&'a str>, &'a str, &'a Node, usize)> = Vec::new();
        for &(file, body) in &self.parts {
            for item in body.items.iter().filter(|item| item.key() == key) {
                let label = item.keys.get(1).map(String::as_str);
                for node in item.value.elements() {
                    match &node.value {
                        Value::Object(body) if label.is_none() && is_keyed_by_type(body, own) => {
                            for item in &body.items {
                                let each = item.value.elements().iter();
                                found.extend(each.map(|node| (Some(item.key()), file, node, item.line)));
                            }
                        }
                        _ => found.push((label, file, node, item.line)),
                    }
                }
            }
        }
        let mut blocks = Vec::new();
        for (label, file, node, line) in found {
            let expected = || format!("expected {key} \"TYPE\" {{ ... }}, got {}", node.value.kind());
            let Value::Object(body) = &node.value else { return Err(self.error_at(file, line, expected())) };
            let quoted = label.map_or_else(|| key.to_string(), |label| format!("{key} {label:?}"));
            let name = if self.name.is_empty() { quoted } else { format!("{}: {quoted}", self.name) };
            let section = Section::new(name, vec![(file, body)], line);
            let type_key = section.text("type")?;
            match label.map(str::to_string).or(type_key) {
                Some(kind) => blocks.push((kind, section)),
                None => return Err(section.block_error(&format!("the type is missing: {key} \"TYPE\" {{ ... }}"))),
            }
        }
        Ok(blocks)
    }

    /// Returns the blocks with up to two labels, which JSON writes as nested objects. `own` are the keys of the block
    /// itself: an object with one of them is the block, even if it has fewer labels.
    pub fn labelled_device_blocks(&self, key: &'static str, own: &[&str]) -> Result<Vec<(Vec<String>, Section<'a>)>> {
        self.read_keys.borrow_mut().insert(key);
        let mut devices = Vec::new();
        for (file, body) in &self.parts {
            for item in body.items.iter().filter(|item| item.key() == key) {
                let labels = item.keys[1..].to_vec();
                let found = LocatedItem { file, item };
                collect_device_blocks(&mut devices, labels, &item.value, item.line, file, own)
                    .ok_or_else(|| self.item_error(found, &format!("expected {key} \"TYPE\" \"NAME\" {{ ... }}")))?;
            }
        }
        Ok(devices)
    }

    /// Returns the options with these names, for the module that interprets them.
    pub fn options(&self, keys: &[&'static str]) -> Result<Options> {
        self.read_keys.borrow_mut().extend(keys);
        self.options_matching(|key| keys.contains(&key))
    }

    /// Returns all keys as options.
    pub fn all_options(&self) -> Result<Options> {
        self.allows_any_key.set(true);
        self.options_matching(|_| true)
    }

    fn options_matching(&self, is_option: impl Fn(&str) -> bool) -> Result<Options> {
        let file = self.parts.first().map_or("", |(file, _)| file);
        let origin = Origin::File(file.to_string(), self.line);
        let mut options = Options { stanza: self.name.clone(), origin, ..Options::default() };
        for (file, body) in &self.parts {
            for item in body.items.iter().filter(|item| is_option(item.key())) {
                let texts: Option<Vec<String>> = item.value.elements().iter().map(|node| node.value.text()).collect();
                let value = match (&item.value.value, texts) {
                    (Value::Null, _) => continue,
                    (_, Some(texts)) => texts.join(","),
                    (value, None) => {
                        let message = format!("expected a string, got {}", value.kind());
                        return Err(self.item_error(LocatedItem { file, item }, &message));
                    }
                };
                let origin = Origin::File((*file).to_string(), item.line);
                options.settings.insert(item.keys.join("."), Setting { value, origin });
            }
        }
        Ok(options)
    }

    /// Returns the last of the blocks. Several files may have the block, but one file may have only one.
    ///
    /// # Errors
    /// If the last file has a second one.
    pub fn last_block<T>(mut blocks: Vec<(T, Section<'a>)>) -> Result<Option<(T, Section<'a>)>> {
        let file = |block: &(T, Section<'a>)| block.1.parts.first().map(|(file, _)| *file);
        let last = blocks.pop();
        match &last {
            Some(last) if blocks.last().map(file) == Some(file(last)) => {
                let key = last.1.name.split(' ').next().unwrap_or_default();
                Err(last.1.block_error(&format!("only one {key} stanza is permitted")))
            }
            _ => Ok(last),
        }
    }

    /// Adds all of these keys that are present to the list of known keys without an effect.
    pub fn ignore_keys(&self, keys: &[&'static str]) {
        self.ignored_keys.borrow_mut().extend(self.given_keys(keys));
    }

    /// Returns the names, for messages, of those of these keys that the section has.
    pub fn given_keys(&self, keys: &[&'static str]) -> Vec<String> {
        let name = |key: &&str| if self.name.is_empty() { (*key).to_string() } else { format!("{}: {key}", self.name) };
        keys.iter().filter(|key| self.get(key).is_some()).map(name).collect()
    }

    /// Like [`Section::ignore_keys`], for values that are true or false.
    ///
    /// # Errors
    /// If the value is neither.
    pub fn ignore_flags(&self, keys: &[&'static str]) -> Result<()> {
        for key in keys {
            self.flag(key)?;
        }
        self.ignore_keys(keys);
        Ok(())
    }

    /// Ends the reading and adds the keys without an effect to the notes. Several versions and servers share files, so
    /// an unknown key does not prevent the start. A mistyped key does, because its author relies on it.
    ///
    /// # Errors
    /// If an unknown key looks like a known one.
    pub fn finish(self, notes: &mut ConfigWarnings) -> Result<()> {
        for (file, body) in &self.parts {
            for item in body
                .items
                .iter()
                .filter(|item| !self.allows_any_key.get() && !self.read_keys.borrow().contains(item.key()))
            {
                let key = item.key();
                let message = match self.similar_key(key) {
                    Some(name) => {
                        let message = format!("unknown key {key:?} (did you mean {name:?}?)");
                        return Err(self.error_at(file, item.line, message));
                    }
                    None => format!("unknown key {key:?}, which has no effect"),
                };
                notes.warnings.push(self.error_at(file, item.line, message).to_string());
            }
            for item in body.duplicate_attributes() {
                let error = self.item_error(LocatedItem { file, item }, "is given twice; the last value is used");
                notes.warnings.push(error.to_string());
            }
        }
        notes.ignored_keys.extend(self.ignored_keys.into_inner());
        Ok(())
    }

    /// Returns the known key that an unknown one resembles.
    fn similar_key(&self, key: &str) -> Option<&'static str> {
        if IN_OTHER_PLACES.contains(&key) {
            return None;
        }
        let most = match key.len() {
            0..5 => 1,
            5..12 => 2,
            _ => 3,
        };
        let plain = |key: &str| key.to_ascii_lowercase().replace('-', "_");
        let known = self.read_keys.borrow();
        let nearest = known.iter().map(|name| (strsim::damerau_levenshtein(&plain(key), name), *name)).min();
        nearest.filter(|(distance, _)| *distance <= most).map(|(_, name)| name)
    }

    /// Returns an error with the line of a key.
    pub fn item_error(&self, found: LocatedItem<'_>, message: &str) -> ConfigError {
        self.error_at(found.file, found.item.line, format!("{:?}: {message}", found.item.key()))
    }

    /// Returns an error with the line of the key, or of the block if the key is absent.
    pub fn key_error(&self, key: &'static str, message: &str) -> ConfigError {
        match self.get(key) {
            Some(found) => self.item_error(found, message),
            None => self.block_error(&format!("{key:?}: {message}")),
        }
    }

    /// Returns an error with the line of the block.
    pub fn block_error(&self, message: &str) -> ConfigError {
        let file = self.parts.first().map_or("", |(file, _)| file);
        self.error_at(file, self.line, message.to_string())
    }

    /// Returns file and line of the block, for messages.
    pub fn location(&self) -> String {
        format!("{}:{}", self.parts.first().map_or("", |(file, _)| file), self.line)
    }

    fn error_at(&self, file: &str, line: usize, message: String) -> ConfigError {
        let message = if self.name.is_empty() { message } else { format!("{}: {message}", self.name) };
        ConfigError::At { file: file.to_string(), line, message }
    }
}

/// Keys of another stanza that look like mistyped keys of this one. They have no effect here.
const IN_OTHER_PLACES: &[&str] = &["address", "api_addr", "cluster_addr", "cluster_address", "path", "region"];

/// Returns whether an object contains blocks by type, and not a block's own keys.
fn is_keyed_by_type(body: &Body, own: &[&str]) -> bool {
    let is_own = |item: &Item| item.key() == "type" || own.contains(&item.key());
    !body.items.is_empty() && !body.items.iter().any(is_own) && body.items.iter().all(|item| holds_blocks(&item.value))
}

fn holds_blocks(node: &Node) -> bool {
    node.elements().iter().all(|node| matches!(node.value, Value::Object(_)))
}

/// Adds the blocks in an object to `devices`. Returns `None` if a value is not an object.
fn collect_device_blocks<'a>(
    devices: &mut Vec<(Vec<String>, Section<'a>)>,
    labels: Vec<String>,
    node: &'a Node,
    line: usize,
    file: &'a str,
    own: &[&str],
) -> Option<()> {
    for node in node.elements() {
        let Value::Object(body) = &node.value else { return None };
        let is_block = body.items.is_empty() || body.items.iter().any(|item| own.contains(&item.key()));
        if labels.len() >= 2 || is_block {
            let quoted: String = labels.iter().map(|label| format!(" {label:?}")).collect();
            devices.push((labels.clone(), Section::new(format!("audit{quoted}"), vec![(file, body)], line)));
            continue;
        }
        for item in &body.items {
            let labels = labels.iter().chain(&item.keys).cloned().collect();
            collect_device_blocks(devices, labels, &item.value, item.line, file, own)?;
        }
    }
    Some(())
}

/// Environment variables, read by their name without a prefix.
pub(crate) struct Environment<'a>(pub &'a BTreeMap<String, String>);

impl Environment<'_> {
    /// Returns the full name and the value of a variable; `None` if it is not set or empty. `HOLDFAST_` has priority.
    pub fn get(&self, name: &str) -> Option<(String, &str)> {
        ["HOLDFAST_", "BAO_", "VAULT_"].iter().find_map(|prefix| {
            let variable = format!("{prefix}{name}");
            let value = self.0.get(&variable).filter(|value| !value.is_empty())?;
            Some((variable, value.as_str()))
        })
    }

    /// Reads a variable by its full name; a star at the start stands for the prefixes.
    pub fn get_by_full_name(&self, name: &str) -> Option<(String, &str)> {
        match name.strip_prefix('*') {
            Some(name) => self.get(name),
            None => {
                let value = self.0.get(name).filter(|value| !value.is_empty())?;
                Some((name.to_string(), value.as_str()))
            }
        }
    }

    /// Overrides `value` if the variable is set.
    pub fn override_value<T>(
        &self,
        name: &str,
        value: &mut T,
        parse: impl Fn(&str) -> std::result::Result<T, String>,
    ) -> Result<()> {
        if let Some((variable, text)) = self.get(name) {
            *value = parse(text).map_err(|message| ConfigError::Environment { variable, message })?;
        }
        Ok(())
    }
}
