//! Templates in the paths of rules: `{{identity.entity.id}}` is replaced by a value of the caller.

use std::cell::Cell;

/// Cost of looking up one value, in bytes of the budget. A lookup may go through all groups of the caller.
const LOOKUP_BYTES: usize = 64;

/// The bytes that values may add to some templates together. A template and a value each have a limit, but their
/// product would exhaust the memory. A budget that is exceeded once refuses everything.
#[derive(Debug)]
pub struct TemplateBudget {
    limit: usize,
    spent: Cell<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the values of the placeholders exceed the limit of {limit} bytes")]
pub struct BudgetExceeded {
    limit: usize,
}

/// The budget for one role, statement or identity token.
impl Default for TemplateBudget {
    fn default() -> TemplateBudget {
        TemplateBudget { limit: 1 << 20, spent: Cell::new(0) }
    }
}

impl TemplateBudget {
    /// Returns the budget for all policies of one caller: about 40,000 placeholders for ids.
    pub(super) fn of_policies() -> TemplateBudget {
        TemplateBudget { limit: 4 << 20, spent: Cell::new(0) }
    }

    /// Takes bytes from the budget. Call this before they are allocated.
    ///
    /// # Errors
    /// If the budget is exceeded.
    pub fn spend(&self, bytes: usize) -> Result<(), BudgetExceeded> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        self.check()
    }

    /// # Errors
    /// If the budget is exceeded.
    pub fn check(&self) -> Result<(), BudgetExceeded> {
        if self.spent.get() > self.limit { Err(BudgetExceeded { limit: self.limit }) } else { Ok(()) }
    }

    pub(super) fn spent(&self) -> usize {
        self.spent.get()
    }

    /// Returns a value for [`fill`], and pays for it. Beyond the budget no name has a value, so call
    /// [`TemplateBudget::check`] afterwards if a template restricts anything.
    pub fn look_up(&self, value: impl FnOnce() -> Option<String>) -> Option<String> {
        self.spend(LOOKUP_BYTES).ok()?;
        value().filter(|value| self.spend(value.len()).is_ok())
    }

    /// Replaces each placeholder by its value, in their order.
    ///
    /// # Errors
    /// If the budget is exceeded.
    pub fn replace(&self, text: &str, values: &[(&str, &str)]) -> Result<String, BudgetExceeded> {
        values.iter().try_fold(text.to_string(), |text, &(placeholder, value)| {
            self.spend(text.matches(placeholder).count().saturating_mul(value.len()))?;
            Ok(text.replace(placeholder, value))
        })
    }
}

/// Special characters that a value may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllowedChars {
    pub slashes: bool,
    pub wildcards: bool,
}

/// A path whose templates are replaced by values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilledPath {
    pub path: String,
    /// Whether a value has characters that are not allowed. The path would then match more than the author
    /// of the rule intended.
    pub reaches_further: bool,
}

/// Replaces the templates of a path; `None` if one of them has no value. `value` must limit the result, by
/// [`TemplateBudget::look_up`].
pub fn fill(path: &str, allowed: AllowedChars, value: &dyn Fn(&str) -> Option<String>) -> Option<FilledPath> {
    // An empty value would join two parts of the path.
    fill_with_empty_values(path, allowed, &|name| value(name).filter(|value| !value.is_empty()))
}

/// Like [`fill`], but a value may be empty. This is for rules that restrict, which must not vanish.
pub(super) fn fill_with_empty_values(
    path: &str,
    allowed: AllowedChars,
    value: &dyn Fn(&str) -> Option<String>,
) -> Option<FilledPath> {
    let mut filled = FilledPath { path: String::with_capacity(path.len()), reaches_further: false };
    let mut rest = path;
    while let Some((before, behind)) = rest.split_once("{{") {
        let (name, after) = behind.split_once("}}")?;
        let value = value(name.trim())?;
        filled.reaches_further |= !allowed.slashes && value.contains('/');
        filled.reaches_further |= !allowed.wildcards && value.contains(['*', '+']);
        filled.path.push_str(before);
        filled.path.push_str(&value);
        rest = after;
    }
    filled.path.push_str(rest);
    Some(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_replaced_by_values() {
        let value = |name: &str| match name {
            "id" => Some("1".to_string()),
            "path" => Some("a/*".to_string()),
            "empty" => Some(String::new()),
            _ => None,
        };
        let fill =
            |path: &str, allowed| fill(path, allowed, &value).map(|filled| (filled.path, filled.reaches_further));
        let all = AllowedChars { slashes: true, wildcards: true };
        assert_eq!(fill("a/{{id}}/{{ id }}*", AllowedChars::default()), Some(("a/1/1*".into(), false)));
        assert_eq!(fill("{{path}}", AllowedChars::default()), Some(("a/*".into(), true)));
        assert_eq!(fill("{{path}}", AllowedChars { wildcards: false, ..all }), Some(("a/*".into(), true)));
        assert_eq!(fill("{{path}}", all), Some(("a/*".into(), false)));
        assert_eq!((fill("{{other}}", all), fill("a{{empty}}", all)), (None, None));
    }
}
