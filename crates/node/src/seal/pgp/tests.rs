//! Tests which keys are accepted. `tests/it/seal/pgp.rs` checks that `gpg` can read the messages.

use std::collections::BTreeMap;

use ::pgp::composed::{EncryptionCaps, KeyType, SecretKeyParamsBuilder, SubkeyParamsBuilder};
use ::pgp::crypto::ecc_curve::ECCCurve;
use ::pgp::ser::Serialize;

use super::*;

/// A time in the summer of 2021.
const NOW: UnixTime = UnixTime(1_625_000_000_000_000_000);

fn keys() -> BTreeMap<String, String> {
    toml::from_str(include_str!("../../../../../tests/it/fixtures/pgp.toml")).expect("TOML")
}

fn read(key: &str) -> Result<Recipient> {
    Recipient::read(key, NOW, &Entropy::seeded_u64(1))
}

/// Returns the packets of a short key. `gpg` writes them in the old format.
fn packets(key: &[u8]) -> Vec<&[u8]> {
    let (mut rest, mut found) = (key, Vec::new());
    while let Some(first) = rest.first() {
        let length = match first & 3 {
            0 => 2 + usize::from(rest[1]),
            _ => 3 + usize::from(u16::from_be_bytes([rest[1], rest[2]])),
        };
        let (packet, after) = rest.split_at(length);
        found.push(packet);
        rest = after;
    }
    found
}

/// Creates a key with these subkeys, each newer than the one before. Returns the position of the subkey that encrypts.
fn chosen_subkey(subkeys: &[EncryptionCaps]) -> Option<usize> {
    let created = 1_600_000_000;
    let mut params = SecretKeyParamsBuilder::default();
    params.key_type(KeyType::Ed25519Legacy).can_certify(true).primary_user_id("Cy".into());
    params.created_at(Timestamp::from_secs(created));
    for (caps, created) in subkeys.iter().zip(created..) {
        let mut subkey = SubkeyParamsBuilder::default();
        subkey.key_type(KeyType::ECDH(ECCCurve::Curve25519Legacy)).can_encrypt(*caps);
        params.subkey(subkey.created_at(Timestamp::from_secs(created)).build().expect("valid parameters"));
    }
    let key = params.build().expect("valid parameters").generate(EntropyRng(&Entropy::seeded_u64(3)));
    let key = key.expect("a key").to_public_key();
    let EncryptionKey::Sub(chosen) = read(&STANDARD.encode(key.to_bytes().expect("its bytes"))).ok()?.key else {
        return None;
    };
    key.public_subkeys.iter().position(|subkey| subkey.key.fingerprint() == chosen.fingerprint())
}

#[test]
fn the_newest_subkey_encrypts() {
    assert_eq!(chosen_subkey(&[EncryptionCaps::All; 3]), Some(2));
}

#[test]
fn a_subkey_needs_only_one_of_the_two_flags_for_encryption() {
    assert_eq!(chosen_subkey(&[EncryptionCaps::Communication]), Some(0));
    assert_eq!(chosen_subkey(&[EncryptionCaps::Storage]), Some(0));
}

#[test]
fn errors_say_why_a_key_is_refused() {
    let keys = keys();
    let unusable = "cannot encrypt a message to key id";
    for (key, reasons) in [
        (keys["signer"].as_str(), [unusable, "none of its keys is for encryption"]),
        (&keys["subkey_expired"], [unusable, "or they have expired"]),
        (&keys["expired"], [unusable, "it has expired"]),
        (&keys["revoked"], [unusable, "it was revoked"]),
        (&keys["private"], ["error parsing given PGP key", "it is a private key"]),
        ("x", ["error decoding given PGP key", "illegal base64 data at input byte 0"]),
        ("AAAAAA", ["error decoding given PGP key", "illegal base64 data at input byte 4"]),
        ("AA?A", ["error decoding given PGP key", "illegal base64 data at input byte 2"]),
        ("", ["error parsing given PGP key", "it is empty"]),
        ("AAAA", ["error parsing given PGP key", "it is not the binary form"]),
        ("wsAA", ["error parsing given PGP key", "it is not a public key"]),
        (&keys["ann"][..100], ["error parsing given PGP key", ""]),
        (&"A".repeat(400_000), ["error parsing given PGP key", "longer than 262144 bytes"]),
    ] {
        let problem = read(key).expect_err("it is no good").to_string();
        assert!(reasons.iter().all(|reason| problem.contains(reason)), "{reasons:?}: {problem}");
    }
    let then = UnixTime(1_580_000_000_000_000_000);
    for key in ["expired", "subkey_expired"] {
        Recipient::read(&keys[key], then, &Entropy::seeded_u64(1)).expect("it was good once");
    }
}

#[test]
fn a_subkey_that_the_primary_key_has_not_signed_is_not_used() {
    let keys = keys();
    let (ann, bob) = (decode(&keys["ann"]).expect("base64"), decode(&keys["bob"]).expect("base64"));
    let (ann, bob) = (packets(&ann), packets(&bob));
    let join = |packets: &[&[u8]]| read(&STANDARD.encode(packets.concat()));
    assert_eq!((ann.len(), bob.len()), (5, 5), "key, name, signature, subkey, signature");
    let whole = join(&ann).expect("it is Ann's");
    assert!(join(&[&ann[..3], &bob[3..]].concat()).is_err(), "Bob could read messages for Ann's fingerprint");
    assert!(join(&[&ann[..3], &bob[3..4], &ann[4..]].concat()).is_err());
    assert!(join(&[&ann[..1], &ann[3..]].concat()).is_err(), "the key has no signature with its expiry");
    let EncryptionKey::Sub(own) = whole.key else { panic!("a subkey") };
    match join(&[&ann[..], &bob[3..]].concat()).expect("Ann's own is there").key {
        EncryptionKey::Sub(chosen) => assert_eq!(chosen.fingerprint(), own.fingerprint()),
        EncryptionKey::Primary(_) => panic!("a subkey"),
    }
}

#[test]
fn a_damaged_key_is_refused_or_has_the_same_fingerprint() {
    let key = decode(&keys()["ann"]).expect("base64");
    let whole = read(&STANDARD.encode(&key)).expect("it is good");
    for at in 0..key.len() {
        for change in [0x01, 0x80] {
            let mut damaged = key.clone();
            damaged[at] ^= change;
            if let Ok(read) = read(&STANDARD.encode(&damaged)) {
                assert_eq!(read.fingerprint(), whole.fingerprint(), "byte {at}");
            }
        }
    }
}

#[test]
fn each_share_needs_a_key_or_none_has_one() {
    let keys = keys();
    let read = |names: &[&str], shares| {
        let keys: Vec<String> = names.iter().map(|name| keys[*name].clone()).collect();
        Recipients::read(&keys, shares, NOW, &Entropy::seeded_u64(1))
    };
    assert_eq!(read(&["ann"], 2).map(|_| ()), Err(PgpError::Count));
    assert_eq!(read(&["ann", "bob"], 1).map(|_| ()), Err(PgpError::Count));
    let problem = read(&["ann", "expired", "signer"], 3).expect_err("two are no good").to_string();
    assert!(problem.ends_with("(PGP key 2 of 3)"), "{problem}");

    let shares = ["one", "two"].map(Secret::from);
    let hand_out = |names: &[&str]| {
        let holders = read(names, 2).expect("they are good");
        let messages = holders.encrypt_shares(&shares, &Entropy::seeded_u64(2)).expect("encrypted");
        messages.iter().map(|message| message.danger_expose().to_vec()).collect::<Vec<_>>()
    };
    assert_eq!(hand_out(&[]), [b"one", b"two"]);
    let messages = hand_out(&["ann", "ann"]);
    assert_ne!(messages[0], messages[1]);
    assert_eq!(messages, hand_out(&["ann", "ann"]), "a simulation repeats");
}

#[test]
fn files_may_have_any_form() {
    let keys = keys();
    let binary = decode(&keys["ann"]).expect("base64");
    let lines: Vec<&str> =
        (0..keys["ann"].len()).step_by(64).map(|at| &keys["ann"][at..][..64.min(keys["ann"].len() - at)]).collect();
    let armoured = |what: &str| {
        format!(
            "Ann's key:\n-----BEGIN PGP {what}-----\nComment: hers\n\n{}\n-----END PGP {what}-----\n",
            lines.join("\n")
        )
    };
    let utf16 = format!("\u{feff}{}", armoured("PUBLIC KEY BLOCK")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in
        [binary.clone(), utf16, armoured("PUBLIC KEY BLOCK").into_bytes(), (lines.join("\n") + "\n").into_bytes()]
    {
        assert_eq!(read_key_file(&file).as_ref(), Ok(&binary));
    }
    let private = read_key_file(keys["private"].as_bytes()).expect_err("it stays where it is").to_string();
    assert!(private.contains("private"), "{private}");
    assert!(read_key_file(b"").is_err() && read_key_file(b"what is this?").is_err());
}

#[test]
fn a_file_with_the_keys_of_two_people_is_refused() {
    let keys = keys();
    let both = [decode(&keys["ann"]).expect("base64"), decode(&keys["bob"]).expect("base64")].concat();
    let armoured =
        |name: &str| format!("{ARMOUR}PUBLIC KEY BLOCK-----\n\n{}\n-----END PGP PUBLIC KEY BLOCK-----\n", keys[name]);
    for error in [
        read(&STANDARD.encode(&both)).map(drop),
        read_key_file(&both).map(drop),
        read_key_file((armoured("ann") + &armoured("bob")).as_bytes()).map(drop),
    ] {
        assert_eq!(error, Err(PgpError::Malformed(SEVERAL.into())));
    }
}

#[test]
fn the_refusal_of_an_unsupported_key_names_its_algorithm() {
    for (key, name) in [("brainpool", "brainpoolP256r1"), ("elgamal", "Elgamal")] {
        let error = read(&keys()[key]).expect_err(key).to_string();
        assert!(error.contains(name) && error.contains(SUPPORTED), "{error}");
    }
}
