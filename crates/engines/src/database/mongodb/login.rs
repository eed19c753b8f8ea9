//! Logs in with a client certificate, or with SCRAM (RFC 5802). The SCRAM of `postgres-protocol` sends no user name.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

use super::ADMIN;
use super::bson::DocumentBuilder;
use super::url::{Mechanism, MongoUrl};
use super::wire::{self, Wire};
use crate::database::config::Connection;
use crate::database::sessions::DatabaseError;
use crate::database::statements::{decode_url_part, fill_login};
use holdfast_base::runtime::{Pool, Runtime};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The server chooses the rounds of the hash. Too few would expose the password, and too many would block a thread.
const ROUNDS: RangeInclusive<u32> = 4096..=1_000_000;

pub(super) struct Credentials {
    pub user: String,
    /// The database in which the user exists.
    pub database: String,
    password: String,
    mechanism: Option<Mechanism>,
}

impl Credentials {
    pub fn new(connection: &Connection, url: &MongoUrl, password: &str) -> Result<Credentials, DatabaseError> {
        // As in Vault, this field replaces the login in the URL.
        let (mechanism, user) = match connection.tls_certificate_key.is_empty() {
            true => (url.mechanism, fill_login(&url.user, &connection.username, password)?),
            false => (Some(Mechanism::X509), connection.username.clone()),
        };
        let database = match mechanism {
            Some(Mechanism::X509) => "$external",
            _ => url.auth_source.as_ref().unwrap_or(&url.database),
        };
        let password = fill_login(&url.password, &connection.username, password)?;
        Ok(Credentials { user, database: database.to_string(), password, mechanism })
    }

    pub async fn log_in(&self, runtime: &Runtime, wire: &mut Wire) -> Result<(), DatabaseError> {
        match tokio::time::timeout(LOGIN_TIMEOUT, self.authenticate(runtime, wire)).await {
            Err(_) => Err(DatabaseError::Unreachable("the login got no answer within 10 seconds".into())),
            // The `UserNotFound` of a certificate must not count as the result of a revocation.
            Ok(Err(DatabaseError::Missing(reason) | DatabaseError::Refused(reason))) => {
                Err(DatabaseError::Login(reason))
            }
            Ok(done) => done,
        }
    }

    async fn authenticate(&self, runtime: &Runtime, wire: &mut Wire) -> Result<(), DatabaseError> {
        let mechanism = match self.mechanism {
            Some(Mechanism::X509) => {
                let command =
                    DocumentBuilder::default().integer("authenticate", 1).text("mechanism", Mechanism::X509.name());
                return wire.run(&self.database, command).await.map(drop);
            }
            Some(mechanism) => mechanism,
            None if self.user.is_empty() => return Ok(()),
            None => {
                let question = wire::hello().text("saslSupportedMechs", &format!("{}.{}", self.database, self.user));
                let offered = wire.run(ADMIN, question).await?.texts("saslSupportedMechs");
                if offered.contains(&Mechanism::ScramSha256.name()) {
                    Mechanism::ScramSha256
                } else {
                    Mechanism::ScramSha1
                }
            }
        };
        // Vault inserts the password into the URL as it is, so its operators encode special characters in that field.
        let decoded = decode_url_part(&self.password).unwrap_or_else(|_| self.password.clone());
        match self.run_scram(runtime, wire, mechanism, &self.password).await {
            Err(DatabaseError::Login(_)) if decoded != self.password => {
                self.run_scram(runtime, wire, mechanism, &decoded).await
            }
            done => done,
        }
    }

    async fn run_scram(
        &self,
        runtime: &Runtime,
        wire: &mut Wire,
        mechanism: Mechanism,
        password: &str,
    ) -> Result<(), DatabaseError> {
        let password = match mechanism {
            Mechanism::ScramSha1 => hex::encode(Md5::digest(format!("{}:mongo:{password}", self.user))),
            _ => stringprep::saslprep(password)
                .map_err(|_| DatabaseError::Login("the password has a character that SCRAM forbids".into()))?
                .into_owned(),
        };
        let scram = Scram { mechanism, user: self.user.clone(), password, nonce: runtime.entropy.base62(32) };
        let start = DocumentBuilder::default()
            .integer("saslStart", 1)
            .text("mechanism", mechanism.name())
            .binary("payload", format!("n,,{}", scram.greeting()).as_bytes())
            .document("options", &DocumentBuilder::default().flag("skipEmptyExchange", true));
        let answer = wire.run(&self.database, start).await?;
        let id = answer.integer("conversationId").and_then(|id| id.try_into().ok()).unwrap_or_default();
        let next = DocumentBuilder::default().integer("saslContinue", 1).integer("conversationId", id);
        let challenge = answer.text("payload").unwrap_or_default().to_string();
        let proofs = runtime.offload.run(Pool::Compute, move || scram.prove(&challenge)).await;
        let proofs = proofs.ok_or_else(|| {
            DatabaseError::Unreachable(format!(
                "the server's SCRAM challenge is malformed, or its rounds are not in {ROUNDS:?}"
            ))
        })?;
        let answer = wire.run(&self.database, next.clone().binary("payload", proofs.client.as_bytes())).await?;
        if answer.text("payload").unwrap_or_default().as_bytes().ct_ne(proofs.server.as_bytes()).into() {
            return Err(DatabaseError::Unreachable("the server has not proved that it knows the password".into()));
        }
        // Older servers ignore `skipEmptyExchange`.
        if !answer.is_true("done") {
            wire.run(&self.database, next.binary("payload", b"")).await?;
        }
        Ok(())
    }
}

struct Scram {
    mechanism: Mechanism,
    user: String,
    password: String,
    nonce: String,
}

/// The last message of each side.
struct Proofs {
    client: String,
    server: String,
}

impl Scram {
    fn greeting(&self) -> String {
        format!("n={},r={}", self.user.replace('=', "=3D").replace(',', "=2C"), self.nonce)
    }

    fn prove(&self, challenge: &str) -> Option<Proofs> {
        let mut parts = challenge.split(',');
        let nonce = parts.next()?.strip_prefix("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(parts.next()?.strip_prefix("s=")?).ok()?;
        let rounds = parts.next()?.strip_prefix("i=")?.parse().ok().filter(|rounds| ROUNDS.contains(rounds))?;
        let (derivation, mac) = match self.mechanism {
            Mechanism::ScramSha1 => (pbkdf2::PBKDF2_HMAC_SHA1, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            _ => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        };
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, NonZeroU32::new(rounds)?, &salt, self.password.as_bytes(), &mut salted);
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes()).as_ref().to_vec();
        let response = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{response}", self.greeting());
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), &client_key).as_ref(), &transcript);
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, mask)| key ^ mask).collect();
        Some(Proofs {
            client: format!("{response},p={}", STANDARD.encode(proof)),
            server: format!("v={}", STANDARD.encode(sign(&sign(&salted, "Server Key"), &transcript))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHALLENGE: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    fn prove(challenge: &str) -> Option<Proofs> {
        let [user, password, nonce] = ["user", "pencil", "rOprNGfwEbeRWgbNEkqO"].map(String::from);
        Scram { mechanism: Mechanism::ScramSha256, user, password, nonce }.prove(challenge)
    }

    #[test]
    fn proofs_match_rfc_7677() {
        let proofs = prove(CHALLENGE).unwrap();
        assert!(proofs.client.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(proofs.server, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn a_foreign_nonce_and_extreme_rounds_are_refused() {
        for (right, wrong) in [("r=rO", "r=xO"), ("4096", "1"), ("4096", "4000000000")] {
            assert!(prove(&CHALLENGE.replace(right, wrong)).is_none(), "{wrong}");
        }
    }
}
