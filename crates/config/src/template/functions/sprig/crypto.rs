//! Digests, hashes of passwords, and AES.

use aws_lc_rs::cipher::{
    AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};

use crate::template::Value;
use crate::template::functions::{Args, Function, Result, function, strings};
use crate::template::run::Interpreter;

pub const ALL: &[Function] = &[
    function("sprig_sha1sum", 1, 1, |_, a| Ok(hex::encode(Sha1::digest(a.bytes(0)?)).into())),
    function("sprig_sha256sum", 1, 1, |_, a| Ok(hex::encode(Sha256::digest(a.bytes(0)?)).into())),
    function("sprig_sha512sum", 1, 1, |_, a| Ok(hex::encode(Sha512::digest(a.bytes(0)?)).into())),
    function("sprig_adler32sum", 1, 1, |_, a| Ok(adler2::adler32_slice(a.bytes(0)?).to_string().into())),
    function("sprig_bcrypt", 1, 1, |machine, a| Ok(hash_password(machine, a.bytes(0)?)?.into())),
    function("sprig_htpasswd", 2, 2, |machine, a| match a.text(0)? {
        name if name.contains([':', '\n']) => Err("the user name contains a colon or a line end".into()),
        name => Ok(format!("{name}:{}", hash_password(machine, a.bytes(1)?)?).into()),
    }),
    function("sprig_derivePassword", 5, 5, derive_password),
    // The result is the IV and the ciphertext of AES-256 in CBC mode, in base64.
    function("sprig_encryptAES", 2, 2, |machine, a| {
        let (password, mut data) = (a.bytes(0)?, a.bytes(1)?.to_vec());
        if data.is_empty() {
            return Ok("".into());
        }
        let iv: [u8; 16] = machine.host(1)?.entropy.bytes();
        let key = aes_key(password).and_then(PaddedBlockEncryptingKey::cbc_pkcs7);
        let encrypted = key.and_then(|key| key.less_safe_encrypt(&mut data, EncryptionContext::Iv128(iv.into())));
        encrypted.map_err(|_| "the encryption failed")?;
        Ok(STANDARD.encode([&iv[..], &data].concat()).into())
    }),
    function("sprig_decryptAES", 2, 2, |_, a| {
        let decoded = [strings::decode_base64(&STANDARD, a.text(1)?)?];
        let decoded = Args(&decoded).bytes(0)?;
        if decoded.is_empty() {
            return Ok("".into());
        }
        let (iv, data) = decoded.split_first_chunk::<16>().filter(|(_, data)| !data.is_empty()).ok_or(NOT_DECRYPTED)?;
        let key = aes_key(a.bytes(0)?).and_then(PaddedBlockDecryptingKey::cbc_pkcs7).map_err(|_| NOT_DECRYPTED)?;
        let mut data = data.to_vec();
        let plain = key.decrypt(&mut data, DecryptionContext::Iv128(iv.into())).map_err(|_| NOT_DECRYPTED)?;
        Ok(Value::of_bytes(plain.to_vec()))
    }),
];

const NOT_DECRYPTED: &str = "the key is wrong, or the text is not from sprig_encryptAES";

/// The cost that Sprig uses. A template cannot choose another one.
const BCRYPT_COST: u32 = 10;

/// Number of steps that a hash of bcrypt costs: a template can calculate about 1000.
const BCRYPT_STEPS: u64 = 4000;

/// Number of steps that a key of scrypt costs. It also needs 32 MiB for a moment.
const SCRYPT_STEPS: u64 = 40_000;

fn hash_password(machine: &mut Interpreter<'_>, password: &[u8]) -> Result<String> {
    if password.len() > 72 {
        return Err("bcrypt takes passwords of up to 72 bytes".into());
    }
    let salt = machine.host(BCRYPT_STEPS)?.entropy.bytes();
    let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt).map_err(|_| "bcrypt failed")?;
    Ok(hash.format_for_version(bcrypt::Version::TwoA))
}

/// Sprig uses the password itself as the key: cut or filled with zeros to 32 bytes.
fn aes_key(password: &[u8]) -> std::result::Result<UnboundCipherKey, Unspecified> {
    let key: Vec<u8> = password.iter().copied().chain(std::iter::repeat(0)).take(32).collect();
    UnboundCipherKey::new(&AES_256, &key)
}

/// The algorithm Master Password. The arguments are counter, kind of password, master password, user and site.
fn derive_password(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<Value> {
    let counter = u32::try_from(a.integer(0)?).or_else(|_| a.type_error(0, "a number from 0 to 4294967295"))?;
    let patterns: Vec<&str> = password_patterns(a.text(1)?)?.split(' ').collect();
    let scoped = |name: &[u8]| [b"com.lyndir.masterpassword", &(name.len() as u32).to_be_bytes()[..], name].concat();
    machine.host(SCRYPT_STEPS)?;
    let mut key = [0; 64];
    let cost = scrypt::Params::new(15, 8, 2).map_err(|error| error.to_string())?;
    scrypt::scrypt(a.bytes(2)?, &scoped(a.bytes(3)?), &cost, &mut key).map_err(|error| error.to_string())?;
    let mac = Hmac::<Sha256>::new_from_slice(&key).map_err(|error| error.to_string())?;
    let seed = mac.chain_update(scoped(a.bytes(4)?)).chain_update(counter.to_be_bytes()).finalize().into_bytes();
    let pattern = patterns[usize::from(seed[0]) % patterns.len()];
    let choose = |(class, byte): (char, &u8)| {
        let choices = password_characters(class).as_bytes();
        char::from(choices[usize::from(*byte) % choices.len()])
    };
    Ok(pattern.chars().zip(&seed[1..]).map(choose).collect::<String>().into())
}

/// Returns the patterns that the algorithm defines for a kind of password, separated by spaces.
fn password_patterns(kind: &str) -> Result<&'static str> {
    Ok(match kind {
        "maximum" => "anoxxxxxxxxxxxxxxxxx axxxxxxxxxxxxxxxxxno",
        "long" => {
            "CvcvnoCvcvCvcv CvcvCvcvnoCvcv CvcvCvcvCvcvno CvccnoCvcvCvcv CvccCvcvnoCvcv CvccCvcvCvcvno CvcvnoCvccCvcv \
             CvcvCvccnoCvcv CvcvCvccCvcvno CvcvnoCvcvCvcc CvcvCvcvnoCvcc CvcvCvcvCvccno CvccnoCvccCvcv CvccCvccnoCvcv \
             CvccCvccCvcvno CvcvnoCvccCvcc CvcvCvccnoCvcc CvcvCvccCvccno CvccnoCvcvCvcc CvccCvcvnoCvcc CvccCvcvCvccno"
        }
        "medium" => "CvcnoCvc CvcCvcno",
        "short" => "Cvcn",
        "basic" => "aaanaaan aannaaan aaannaaa",
        "pin" => "nnnn",
        _ => return Err("the kind of password must be maximum, long, medium, short, basic or pin".into()),
    })
}

/// Returns the characters for a letter of a pattern.
fn password_characters(class: char) -> &'static str {
    match class {
        'C' => "BCDFGHJKLMNPQRSTVWXYZ",
        'c' => "bcdfghjklmnpqrstvwxyz",
        'v' => "aeiou",
        'n' => "0123456789",
        'o' => "@&%?,=[]_:-+*$#!'^~;()/.",
        'a' => "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz",
        _ => "AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()",
    }
}
