//! Path patterns of policies: which paths a pattern matches, and which of several matching patterns applies.

use std::cmp::Ordering;

use super::path::lowercase_segments;
use holdfast_base::runtime::failpoint::plant;

/// A path of a policy that ends with `*` (any rest), has `+` segments (any one segment), or both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// Without the final `*`.
    body: Box<str>,
    glob: bool,
    /// Positions of the `+` segments that are wildcards, in rising order.
    wildcards: Box<[usize]>,
    /// Byte offset of the first `+` segment, or of the final `*`.
    first: usize,
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.body, if self.glob { "*" } else { "" })
    }
}

impl Pattern {
    /// Parses a pattern; `None` if the text is an exact path. A `*` that is not last and a `+` that is not a whole
    /// segment are ordinary characters.
    pub fn parse(text: &str) -> Option<Pattern> {
        Pattern::parse_with_wildcard_mask(text, text)
    }

    /// Like [`Pattern::parse`], but `+` and `*` are wildcards only where `shape` has them too. `shape` has as many
    /// segments as `text`.
    pub(super) fn parse_with_wildcard_mask(text: &str, shape: &str) -> Option<Pattern> {
        let (shape, glob) = shape.strip_suffix('*').map_or((shape, false), |shape| (shape, true));
        let body = text.strip_suffix('*').filter(|_| glob).unwrap_or(text);
        let wildcards: Box<[usize]> =
            shape.split('/').enumerate().filter(|(_, segment)| *segment == "+").map(|(at, _)| at).collect();
        (glob || !wildcards.is_empty()).then(|| Pattern::new(body, glob, wildcards))
    }

    fn new(body: &str, glob: bool, wildcards: Box<[usize]>) -> Pattern {
        let offset = |at: &usize| body.split('/').take(*at).map(|segment| segment.len() + 1).sum();
        Pattern { body: body.into(), glob, first: wildcards.first().map_or(body.len(), offset), wildcards }
    }

    /// Returns the pattern with these segments in lower case. The two results differ only if a capital sigma stands
    /// before the `*`: its small letter depends on whether the name ends there.
    pub(super) fn lowercase_variants(&self, segments: &[usize]) -> [Pattern; 2] {
        let ends = lowercase_segments(&self.body, segments);
        let continued = lowercase_segments(&format!("{}a", self.body), segments);
        let continued = continued.strip_suffix('a').filter(|_| self.glob).unwrap_or(&ends);
        [ends.as_str(), continued].map(|body| Pattern::new(body, self.glob, self.wildcards.clone()))
    }

    /// Returns the pattern with another spelling of its segments. The wildcards keep their positions.
    pub(super) fn respell(&self, spell: impl FnOnce(&str) -> String) -> Pattern {
        Pattern::new(&spell(&self.body), self.glob, self.wildcards.clone())
    }

    /// Returns the pattern with plain segments in front. `prefix` is empty or ends with a slash.
    pub(super) fn with_prefix(self, prefix: &str) -> Pattern {
        match prefix.matches('/').count() {
            0 => self,
            depth => Pattern::new(
                &format!("{prefix}{}", self.body),
                self.glob,
                self.wildcards.iter().map(|at| at + depth).collect(),
            ),
        }
    }

    /// Returns the text before the first wildcard, with which every matching path begins.
    pub(super) fn head(&self) -> &[u8] {
        self.body.as_bytes().get(..self.first).unwrap_or_default()
    }

    fn is_wildcard(&self, segment: usize) -> bool {
        self.wildcards.binary_search(&segment).is_ok()
    }

    /// Returns whether the pattern matches the path. A `+` also matches an empty segment.
    pub fn matches(&self, path: &str) -> bool {
        if self.wildcards.is_empty() {
            return path.starts_with(&*self.body);
        }
        let mut wanted = self.body.split('/').enumerate().peekable();
        let mut segments = path.split('/');
        while let Some((at, want)) = wanted.next() {
            let Some(segment) = segments.next() else { return false };
            if self.glob && wanted.peek().is_none() {
                // The parser refuses `+*`, so this is plain text.
                return segment.starts_with(want);
            }
            if want != segment && !self.is_wildcard(at) {
                return false;
            }
        }
        segments.next().is_none()
    }

    /// Returns false only if no spelling of the pattern matches `lowered`, with or without a slash at its end. Allocates
    /// nothing.
    pub(super) fn may_match_ignoring_case(&self, lowered: &str) -> bool {
        let fits = |(at, (want, segment)): (usize, (&str, &str))| {
            let beginning = segment.as_bytes().get(..want.len());
            self.is_wildcard(at) || beginning.is_some_and(|beginning| beginning.eq_ignore_ascii_case(want.as_bytes()))
        };
        !self.body.is_ascii() || self.body.split('/').zip(lowered.split('/')).enumerate().all(fits)
    }

    /// Returns whether the pattern can match a path that begins with `prefix`, which ends with `/`.
    pub fn can_match_below(&self, prefix: &str) -> bool {
        if self.wildcards.is_empty() {
            return prefix.starts_with(&*self.body) || self.body.starts_with(prefix);
        }
        let given: Vec<&str> = prefix.strip_suffix('/').unwrap_or(prefix).split('/').collect();
        let wanted: Vec<&str> = self.body.split('/').collect();
        // The last part before a `*` is a prefix of its segment.
        let fits = |(index, (want, segment)): (usize, (&&str, &&str))| {
            self.is_wildcard(index)
                || want == segment
                || (self.glob && index + 1 == wanted.len() && segment.starts_with(*want))
        };
        (self.glob || wanted.len() > given.len()) && wanted.iter().zip(&given).enumerate().all(fits)
    }

    /// Of several matching patterns the greatest in this order applies. These are the five rules of Vault's policy
    /// documentation ("priority matching"). A pattern has lower priority if its first `+` or `*` comes earlier; else if
    /// it ends with `*` and the other does not; else if it has more `+` segments; else if it is shorter; else if it is
    /// smaller in byte order.
    pub fn compare_priority(&self, other: &Pattern) -> Ordering {
        plant!("deny-lost-to-longer-glob" if self.body.len() != other.body.len(), {
            return self.body.len().cmp(&other.body.len());
        });
        self.first
            .cmp(&other.first)
            .then(other.glob.cmp(&self.glob))
            .then(other.wildcards.len().cmp(&self.wildcards.len()))
            .then(self.body.len().cmp(&other.body.len()))
            .then_with(|| self.body.cmp(&other.body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_like_the_peer() {
        for (pattern, yes, no) in [
            ("a/*", &["a/", "a/b", "a/b/c"][..], &["a", "ab"][..]),
            ("a/b*", &["a/b", "a/bc", "a/b/c"], &["a/c"]),
            ("a/+", &["a/b", "a/"], &["a", "a/b/", "a/b/c"]),
            ("+", &["a"], &["a/", "a/b"]),
            ("+/*", &["a/", "a/b", "a/b/c"], &["a"]),
            ("a/+/b*", &["a/x/b", "a/x/bc", "a/x/bc/d", "a//b"], &["a/x/c", "a/x"]),
            ("a/b**", &["a/b*", "a/b*c"], &["a/b", "a/bxc"]),
            ("+/b", &["a/b"], &["a/b/c", "b"]),
            ("*", &["", "a", "a/b"], &[]),
        ] {
            let parsed = Pattern::parse(pattern).unwrap();
            yes.iter().for_each(|path| assert!(parsed.matches(path), "{pattern} {path}"));
            no.iter().for_each(|path| assert!(!parsed.matches(path), "{pattern} {path}"));
        }
        for exact in ["a", "a/b+c", "a/b*c", "a/*/c", "", "a/+b"] {
            assert_eq!(Pattern::parse(exact), None, "{exact}");
        }
    }

    #[test]
    fn priority_follows_the_five_rules() {
        // Each line: lower, higher.
        for (lower, higher) in [
            ("+/b", "a/*"),
            ("a/+/c", "a/b/*"),
            ("a/+/*", "a/b*"),
            ("a/*", "a/+"),
            ("a/+/*", "a/+/c"),
            ("a/+/+", "a/+/c"),
            ("+/+/+", "+/b/+"),
            ("a/+/b*", "a/+/bc*"),
            ("+/+/c", "+/b/+"),
        ] {
            let (lower, higher) = (Pattern::parse(lower).unwrap(), Pattern::parse(higher).unwrap());
            assert_eq!(lower.compare_priority(&higher), Ordering::Less, "{lower:?} {higher:?}");
            assert_eq!(higher.compare_priority(&lower), Ordering::Greater);
        }
    }
}
