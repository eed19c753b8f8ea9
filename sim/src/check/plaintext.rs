//! I10: the marked secrets of a run (values that clients write, the unseal shares, the root token) are in no file, no
//! log and no traffic between machines, neither in plain text nor as hex or base64.

use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use regex::bytes::Regex;

use super::Evidence;
use crate::base::outcome::Violation;
use crate::base::rng::stream_seed;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    evidence.plaintext_leaks.iter().map(|what| Violation::safety("kept-secret", what)).collect()
}

/// Returns the mark of a run, which each value that its clients write contains.
pub fn secret_marker(seed: u64) -> String {
    format!("marked{}", hex::encode(&stream_seed(seed, "mark")[..12]))
}

/// Searches for marked secrets and keeps the places where it found them.
pub struct PlaintextScanner {
    marks: Regex,
    found: Mutex<Vec<String>>,
}

impl PlaintextScanner {
    /// Creates a search for these secrets. It ignores short secrets, because it would find them by chance.
    pub fn new(secrets: &[String]) -> PlaintextScanner {
        let forms: Vec<String> =
            secrets.iter().filter(|secret| secret.len() >= 12).flat_map(|secret| encoded_forms(secret)).collect();
        // An empty pattern would match everything.
        let pattern = if forms.is_empty() { "[^\\s\\S]".to_string() } else { forms.join("|") };
        #[allow(clippy::expect_used, reason = "escaped words are a pattern")]
        PlaintextScanner { marks: Regex::new(&pattern).expect("a pattern"), found: Mutex::default() }
    }

    /// Searches some bytes of `place`.
    pub fn scan(&self, place: &str, bytes: &[u8]) {
        let Some(found) = self.marks.find(bytes) else { return };
        let mut all = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let what = format!("{place} contains a marked secret in plain text");
        if !all.contains(&what) && all.len() < MOST {
            let near = &bytes[found.start().saturating_sub(24)..(found.end() + 8).min(bytes.len())];
            eprintln!("{what}, near {:?}", String::from_utf8_lossy(near));
            all.push(what);
        }
    }

    /// Returns the places where a secret was found.
    pub fn leaks(&self) -> Vec<String> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Returns the forms in which a file may contain a secret. The base64 form depends on the secret's offset modulo three,
/// and its ends depend on the neighbouring bytes: the ends are left out.
fn encoded_forms(secret: &str) -> Vec<String> {
    let mut forms = vec![regex::escape(secret), hex::encode(secret)];
    for before in 0..3 {
        let text = STANDARD_NO_PAD.encode([&vec![0; before], secret.as_bytes()].concat());
        let end = text.len() - usize::from(!(before + secret.len()).is_multiple_of(3));
        forms.push(regex::escape(&text[(before * 4).div_ceil(3)..end]));
    }
    forms
}

/// Maximum number of places that are reported.
const MOST: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_in_each_of_its_forms() {
        let secret = secret_marker(7);
        let found = |bytes: &[u8]| {
            let search = PlaintextScanner::new(std::slice::from_ref(&secret));
            search.scan("n1 /data/x", bytes);
            search.leaks().len()
        };
        assert_eq!(found(format!("..{secret}..").as_bytes()), 1);
        assert_eq!(found(hex::encode(format!("..{secret}..")).as_bytes()), 1);
        for before in ["", "a", "ab", "abc"] {
            let text = STANDARD_NO_PAD.encode(format!("{before}{secret}{before}."));
            assert_eq!(found(text.as_bytes()), 1, "{before}");
        }
        assert_eq!(found(secret_marker(8).as_bytes()), 0);
        let none = PlaintextScanner::new(&[]);
        none.scan("x", b"anything");
        assert!(none.leaks().is_empty());
    }

    #[test]
    fn a_secret_that_was_found_is_a_violation() {
        let evidence = Evidence { plaintext_leaks: vec!["n1 /data/x has".into()], ..Evidence::default() };
        assert_eq!(check(&evidence)[0].property, "kept-secret");
        assert!(check(&Evidence::default()).is_empty());
    }
}
