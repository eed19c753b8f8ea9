//! Encryption of a new root token for the operator who requested it.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::logical::Result;
use crate::runtime::Entropy;
use crate::seal::pgp::Recipient;
use crate::token;

/// Encryption that the operator has chosen.
pub(crate) enum Cover {
    /// XOR with a one-time password.
    Password(Zeroizing<String>),
    Pgp(Box<Recipient>),
}

impl Cover {
    pub fn over(&self, id: &str, entropy: &Entropy) -> Result<String> {
        Ok(match self {
            Cover::Password(otp) => encode(id, otp),
            Cover::Pgp(holder) => STANDARD.encode(holder.encrypt(id.as_bytes(), entropy)?),
        })
    }

    /// Returns the length of the token: XOR needs a token as long as the password.
    pub fn token_length(&self) -> usize {
        match self {
            Cover::Password(otp) => otp.len(),
            Cover::Pgp(_) => token::id::SERVICE_LENGTH,
        }
    }

    pub fn fingerprint(&self) -> &str {
        match self {
            Cover::Password(_) => "",
            Cover::Pgp(holder) => holder.fingerprint(),
        }
    }

    pub fn is_password(&self, otp: &str) -> bool {
        matches!(self, Cover::Password(own) if bool::from(own.as_bytes().ct_eq(otp.as_bytes())))
    }
}

/// Returns the token XORed with the password, in base64.
pub(crate) fn encode(id: &str, otp: &str) -> String {
    let mixed: Zeroizing<Vec<u8>> = Zeroizing::new(id.bytes().zip(otp.bytes()).map(|(a, b)| a ^ b).collect());
    STANDARD_NO_PAD.encode(&*mixed)
}
