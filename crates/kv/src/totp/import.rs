//! Imports the keys of a TOTP mount from Vault or OpenBao.

use super::Totp;
use holdfast_backend::import::kinds::{Kind, Transfer, named};
use holdfast_backend::import::{Import, ImportError, ImportResult, Importer};

/// The hash algorithms, by their stored numbers.
const ALGORITHMS: [&str; 3] = ["SHA1", "SHA256", "SHA512"];

pub(super) const KINDS: &[Kind] = &[Kind {
    transfer: Transfer::ByHand("the API gives no seed: create the key again, and enroll its user"),
    ..named("keys", "keys")
}];

impl Importer for Totp {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.for_each_object("key/", "keys/", "keys", |import, name, key| {
            let algorithm = ALGORITHMS.get(key.unsigned::<usize>("algorithm")?);
            let algorithm = algorithm.ok_or_else(|| ImportError::unusable("the algorithm is not supported"))?;
            let seconds = key.integer("period")?.to_string();
            let fields = key.with("algorithm", *algorithm).with("period", seconds).with_default("skew", 0);
            import.write(&Totp, &format!("keys/{name}"), fields)
        })?;
        import.leave_out_unknown(&["key/"])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_base::runtime::UnixTime;

    #[test]
    fn keys_give_the_same_codes() {
        for mut example in Example::all(crate::EXAMPLES, "totp/") {
            // The key and the time of the first example in RFC 6238.
            example.set("key/given", "/key", json!("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"));
            let (mut mount, _) = example.import(Totp, &[]);
            example.assert_same_answers(&mut mount);
            mount.now = UnixTime(59_000_000_000);
            assert_eq!(mount.read("code/given", json!({})).unwrap().data.unwrap()["code"], "287082");
        }
    }

    #[test]
    fn unknown_algorithms_and_settings_are_left_out() {
        for mut example in Example::all(crate::EXAMPLES, "totp/") {
            example.set("key/given", "/algorithm", json!(3));
            example.set("key/made", "/attempts", json!(3));
            assert!(example.import(Totp, &["keys/given", "keys/made"]).0.keys().is_empty());
        }
    }
}
