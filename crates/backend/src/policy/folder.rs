//! The paths that a rule matches in a folder, as a few examples. A decision about each example stands for all paths like it.

/// Stands for a name that no rule mentions. No real path contains this character.
const ANY_NAME: &str = "\0";

/// The paths that match a rule and have a given beginning.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlap {
    /// With [`ANY_NAME`] for each wildcard, and without a final `*`.
    body: String,
    is_open: bool,
}

impl Overlap {
    /// Returns the paths of `rule` that begin with `start`, if there are any.
    pub fn new(rule: &str, start: &str) -> Option<Overlap> {
        let (body, is_open) = rule.strip_suffix('*').map_or((rule, false), |body| (body, true));
        let wanted = Vec::from_iter(body.split('/').map(|segment| if segment == "+" { ANY_NAME } else { segment }));
        let given = Vec::from_iter(start.split('/'));
        for (at, (&want, &have)) in wanted.iter().zip(&given).enumerate() {
            let (ends_rule, ends_start) = (at + 1 == wanted.len(), at + 1 == given.len());
            let behind = || wanted[at + 1..].iter().map(|segment| format!("/{segment}")).collect::<String>();
            let body = match () {
                () if is_open && ends_rule && have.starts_with(want) => start.to_string(),
                () if ends_start && want == ANY_NAME => format!("{start}{ANY_NAME}{}", behind()),
                () if ends_start => format!("{start}{}{}", want.strip_prefix(have)?, behind()),
                () if want == ANY_NAME || want == have => continue,
                () => return None,
            };
            return Some(Overlap { body, is_open });
        }
        // The rule of a folder's name also decides about the list of the folder.
        (given.len() == wanted.len() + 1 && start.ends_with('/')).then(|| Overlap { body: start.to_string(), is_open })
    }

    /// Returns the paths as a rule would name them.
    pub fn pattern(&self) -> String {
        format!("{}{}", self.body.replace(ANY_NAME, "+"), if self.is_open { "*" } else { "" })
    }

    pub fn depth(&self) -> usize {
        self.body.matches('/').count()
    }

    /// Returns examples, the shortest first. `depths` are those of all other overlaps, in rising order: a rule with `+` may
    /// outrank this one only at its own depth.
    pub fn examples<'a>(&'a self, depths: &'a [usize]) -> impl Iterator<Item = String> + 'a {
        let first = format!("{}{}", self.body, if self.is_open { ANY_NAME } else { "" });
        let further =
            depths.iter().filter(|depth| self.is_open && **depth >= self.depth()).map(|depth| depth + 1 - self.depth());
        [0].into_iter().chain(further).map(move |more| format!("{first}{}", format!("/{ANY_NAME}").repeat(more)))
    }
}

/// Returns whether an example's segment stands for more than one name.
pub fn is_wildcard(segment: &str) -> bool {
    segment.contains(ANY_NAME)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::policy::pattern::Pattern;

    fn matches(rule: &str, path: &str) -> bool {
        Pattern::parse(rule).map_or(rule == path, |pattern| pattern.matches(path))
    }

    #[test]
    fn an_overlap_is_the_narrower_of_both() {
        for (rule, start, expected) in [
            ("*", "a/b/", Some("a/b/*")),
            ("a/b/c*", "a/", Some("a/b/c*")),
            ("a/+/c", "a/b/", Some("a/b/c")),
            ("+/b/+", "", Some("+/b/+")),
            ("a/b", "a/b/", Some("a/b/")),
            ("a/b", "a/b/c/", None),
            ("a/c*", "a/b/", None),
        ] {
            assert_eq!(
                Overlap::new(rule, start).map(|overlap| overlap.pattern()).as_deref(),
                expected,
                "{rule} {start}"
            );
        }
    }

    proptest! {
        #[test]
        fn examples_exist_and_match(rule in "((a|ab|\\+)/){0,3}(a|ab|\\+|\\*|a\\*)", path in "((a|ab|c)/){0,4}(a|ab|c)", cut in 0..9_usize) {
            let start = &path[..cut.min(path.len())];
            let overlap = Overlap::new(&rule, start);
            prop_assert!(overlap.is_some() || !matches(&rule, &path));
            for example in overlap.iter().flat_map(|overlap| overlap.examples(&[1, 5])) {
                prop_assert!(example.starts_with(start) && matches(&rule, example.trim_end_matches('/')), "{example:?}");
            }
        }
    }
}
