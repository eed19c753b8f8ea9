//! Compares the value of a parameter with the values that a rule lists, as the endpoint will read it.
//!
//! The check runs before the limits of fields, on a thread that serves other requests too. So it has a budget, and each
//! function here returns `None` when that is used up. The request is then denied.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::logical::route::{Field, FieldKind, TextForm};

/// Steps for all parameters of one request. A comparison with a short pattern is one step.
const STEPS_MAX: usize = 1_000_000;
const BYTES_PER_STEP: usize = 16;
/// Steps to convert a short value and look it up.
const LOOKUP_STEPS: usize = 8;

pub(super) struct ValueMatcher {
    steps_left: usize,
}

/// The values of a rule, by the way in which they are compared.
#[derive(Default)]
struct ValueSet<'a> {
    texts: BTreeSet<String>,
    /// Texts that begin or end with `*`. A `*` alone is no pattern.
    patterns: BTreeSet<String>,
    /// Each with its size.
    others: Vec<(&'a Value, usize)>,
}

impl ValueMatcher {
    pub(super) fn new() -> ValueMatcher {
        ValueMatcher { steps_left: STEPS_MAX }
    }

    /// Returns whether the value is listed, or else each of its elements. An empty value must be listed itself, because
    /// it often lifts a limit.
    pub(super) fn is_allowed(&mut self, listed: &[Value], given: &Value, field: Option<&Field>) -> Option<bool> {
        let set = self.collect(listed)?;
        let is_list = field.is_some_and(|field| is_comma_list(field, given));
        if self.allows_one(&set, given, is_list)? {
            return Some(true);
        }
        let Value::Array(elements) = given else { return Some(false) };
        for element in elements {
            if !self.allows_one(&set, element, is_list)? {
                return Some(false);
            }
        }
        Some(!elements.is_empty())
    }

    /// Returns whether the value or one of its elements is listed in any spelling: as a number, boolean or text, in
    /// another case or unit, with extra spaces. `*` matches any value, since it hardly means that one character here.
    pub(super) fn is_denied(&mut self, listed: &[Value], given: &Value, field: Option<&Field>) -> Option<bool> {
        let (mut set, kind) = (self.collect(listed)?, field.map_or(FieldKind::Any, |field| field.kind));
        if set.texts.contains("*") {
            return Some(true);
        }
        if given.is_null() && matches!(kind, FieldKind::List | FieldKind::Map) && listed.iter().any(is_empty) {
            // `null` clears such a field.
            return Some(true);
        }
        set.others.retain(|(value, _)| scalar_text(value).is_none());
        for text in listed.iter().filter_map(scalar_text) {
            set.texts.extend(canonical_text(&text, kind));
            set.insert(text.trim().to_lowercase());
        }
        if kind == FieldKind::List && !set.others.is_empty() {
            let elements = self.elements(given)?;
            for (list, _) in &set.others {
                if self.elements(list)? == elements {
                    return Some(true);
                }
            }
        }
        self.denies_one(&set, given, kind)
    }

    fn allows_one(&mut self, set: &ValueSet<'_>, given: &Value, is_list: bool) -> Option<bool> {
        let Value::String(text) = given else { return self.has_other(set, given) };
        if self.has_text(set, text, is_list)? {
            return Some(true);
        }
        if !is_list && !text.contains(',') {
            return Some(false);
        }
        for element in text.split(',') {
            if !self.has_text(set, element.trim(), false)? {
                return Some(false);
            }
        }
        Some(true)
    }

    /// The parser of the body has limited the depth of `given`.
    fn denies_one(&mut self, set: &ValueSet<'_>, given: &Value, kind: FieldKind) -> Option<bool> {
        let Some(text) = scalar_text(given) else {
            for element in given.as_array().into_iter().flatten() {
                if self.denies_one(set, element, kind)? {
                    return Some(true);
                }
            }
            return self.has_other(set, given);
        };
        if self.has_text(set, &text, false)?
            || [kind, FieldKind::Flag]
                .iter()
                .filter_map(|kind| canonical_text(&text, *kind))
                .any(|it| set.texts.contains(&it))
        {
            return Some(true);
        }
        let lowered = text.to_lowercase();
        for part in lowered.split(',').chain(lowered.contains(',').then_some(lowered.as_str())) {
            if self.has_text(set, part.trim(), false)? {
                return Some(true);
            }
        }
        Some(false)
    }

    /// With `is_list`, a `*` does not match a comma: it would allow any further element.
    fn has_text(&mut self, set: &ValueSet<'_>, text: &str, is_list: bool) -> Option<bool> {
        self.spend(LOOKUP_STEPS, text.len())?;
        if set.texts.contains(text) {
            return Some(true);
        }
        let commas = is_list.then(|| text.matches(',').count());
        for pattern in &set.patterns {
            let searches = pattern.starts_with('*') && pattern.ends_with('*');
            self.spend(1, pattern.len() + if searches { text.len() } else { 0 })?;
            if matches_pattern(pattern, text) && commas.is_none_or(|commas| commas == pattern.matches(',').count()) {
                return Some(true);
            }
        }
        Some(false)
    }

    fn has_other(&mut self, set: &ValueSet<'_>, given: &Value) -> Option<bool> {
        for (listed, size) in &set.others {
            self.spend(1, *size)?;
            if *listed == given {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Returns the elements of a list in lower case, whether it is an array or a text with commas.
    fn elements(&mut self, list: &Value) -> Option<BTreeSet<String>> {
        let mut elements = BTreeSet::new();
        for text in list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice).iter().filter_map(scalar_text) {
            for element in text.split(',') {
                self.spend(LOOKUP_STEPS, element.len())?;
                elements.insert(element.trim().to_lowercase());
            }
        }
        elements.remove("");
        Some(elements)
    }

    fn collect<'a>(&mut self, listed: &'a [Value]) -> Option<ValueSet<'a>> {
        let mut set = ValueSet::default();
        for value in listed {
            let size = value.as_str().map_or_else(|| value.to_string().len(), str::len);
            self.spend(LOOKUP_STEPS, size)?;
            match value {
                Value::String(text) => set.insert(text.clone()),
                other => set.others.push((other, size)),
            }
        }
        Some(set)
    }

    fn spend(&mut self, steps: usize, bytes: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps + bytes / BYTES_PER_STEP)?;
        Some(())
    }
}

impl ValueSet<'_> {
    fn insert(&mut self, text: String) {
        match text != "*" && (text.starts_with('*') || text.ends_with('*')) {
            true => self.patterns.insert(text),
            false => self.texts.insert(text),
        };
    }
}

/// Returns whether the field's function splits this value at commas.
fn is_comma_list(field: &Field, given: &Value) -> bool {
    match field.kind {
        FieldKind::List => field.text_form == TextForm::Line,
        // The text is either a JSON object or pairs, such as `a=b,c=d`.
        FieldKind::Any => {
            field.splits_at_commas && given.as_str().is_some_and(|text| !text.trim_start().starts_with('{'))
        }
        _ => field.splits_at_commas,
    }
}

fn is_empty(value: &Value) -> bool {
    value.as_str().is_some_and(str::is_empty)
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(serde_json::Map::is_empty)
}

/// Returns one text for all spellings of a value of this kind.
fn canonical_text(text: &str, kind: FieldKind) -> Option<String> {
    match kind {
        FieldKind::Flag => holdfast_base::flag::parse(text).map(|flag| flag.to_string()),
        FieldKind::Integer => text.parse::<i64>().ok().map(|number| number.to_string()),
        // Many endpoints keep only whole seconds, so that `1ms` becomes 0.
        FieldKind::Duration => holdfast_base::duration::parse(text).map(|duration| duration.as_secs().to_string()),
        _ => None,
    }
}

fn scalar_text(value: &Value) -> Option<std::borrow::Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(number) => Some(number.as_str().into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => text.contains(rest.strip_suffix('*').unwrap_or(rest)),
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => pattern == text,
    }
}
