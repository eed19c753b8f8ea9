//! Digests, as hexadecimal digits.

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use sha2::{Digest, Sha256};

use super::super::value::Value;
use super::{Function, function};

pub const ALL: &[Function] = &[
    function("sha256Hex", 1, 1, |_, a| Ok(hex::encode(Sha256::digest(a.bytes(0)?)).into())),
    function("md5sum", 1, 1, |_, a| Ok(hex::encode(Md5::digest(a.bytes(0)?)).into())),
    function("hmacSHA256Hex", 2, 2, |_, a| {
        // The message is the first argument, the key the second.
        let mut mac = Hmac::<Sha256>::new_from_slice(a.bytes(1)?).map_err(|error| error.to_string())?;
        mac.update(a.bytes(0)?);
        Ok(Value::from(hex::encode(mac.finalize().into_bytes())))
    }),
];
