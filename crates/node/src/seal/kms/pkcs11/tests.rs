//! Tests without an HSM. `tests/it/seal/auto_unseal/pkcs11.rs` has those with SoftHSM.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cryptoki::context::Function;
use cryptoki::error::{Error, RvError};

use super::options::{OaepHash, TokenName};
use super::*;
use crate::seal::kms::RetryClass;
use holdfast_base::runtime::mem_disk::MemDisk;

const NAMES: &str = "token_label = \"vault\"\nkey_label = \"seal\"";

async fn read(lines: &str, variables: &[(&str, &str)]) -> Result<HsmOptions, String> {
    let (disk, file) = (MemDisk::new().disk(), PathBuf::from("/vault.hcl"));
    let text = format!(
        "storage \"inmem\" {{}}\nlistener \"tcp\" {{ tls_disable = true }}\n\
         seal \"pkcs11\" {{\nlib = \"/nowhere/hsm.so\"\npin = \"secret-pin\"\n{lines}\n}}"
    );
    disk.replace(&file, text.into()).await.unwrap();
    let env = BTreeMap::from_iter(variables.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    let config = holdfast_config::load(&disk, &[file], &env, &[]).await.unwrap();
    assert!(config.warnings.is_empty() && !format!("{config:?}").contains("secret-pin"), "{config:?}");
    HsmOptions::read(&config.seals[0].options, &Arc::new(env)).map_err(|error| error.to_string())
}

#[tokio::test]
async fn stanzas_of_vault_and_openbao_are_read() {
    let vault = "slot = \"0x2000000000000001\"\nkey_label = \"a:b\"\nkey_id = \"0xba5e\"\nhmac_key_label = \"mac\"\n\
                 mechanism = 0x1087\ngenerate_key = \"true\"\nmax_parallel = 4";
    let options = read(vault, &[]).await.unwrap();
    assert_eq!(options.token, TokenName { slot: Some(0x2000_0000_0000_0001), label: None, serial: None });
    assert_eq!((&options.algorithms[..], options.needs_writable_session), (&[Algorithm::AesGcm][..], true));
    assert_eq!(parse_key_id("aes-gcm:a:b:ba5e"), Some((Algorithm::AesGcm, options.key.clone())));
    assert!(!format!("{options:?}").contains("secret-pin"));

    let variables = [("BAO_HSM_MECHANISM", "CKM_RSA_PKCS_OAEP"), ("VAULT_HSM_RSA_OAEP_HASH", "SHA1")];
    let options = read(&format!("{NAMES}\ndisable_software_encryption = true"), &variables).await.unwrap();
    assert_eq!((options.algorithms, options.encrypts_locally), (vec![Algorithm::RsaOaep(OaepHash::Sha1)], false));
    let options = read(NAMES, &[]).await.unwrap();
    assert_eq!(options.algorithms, [Algorithm::AesGcm, Algorithm::RsaOaep(OaepHash::Sha256)]);
}

#[tokio::test]
async fn faulty_stanzas_are_refused_with_the_key() {
    for (lines, reason) in [
        ("key_label = \"seal\"".into(), "\"token_label\" or \"slot\" is missing"),
        ("slot = 0".into(), "\"key_label\" or \"key_id\" is missing"),
        (format!("{NAMES}\nslot = \"first\""), "\"slot\": expected a number"),
        (format!("{NAMES}\nkey_id = \"0x123\""), "\"key_id\": expected pairs of hex digits"),
        (format!("{NAMES}\nmechanism = \"0x1085\""), "\"mechanism\": \"0x1085\" is not supported"),
        (format!("{NAMES}\nrsa_oaep_hash = \"md5\""), "\"rsa_oaep_hash\": expected sha1"),
    ] {
        let error = read(&lines, &[]).await.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

/// A joining node gets the id from another node.
#[test]
fn a_stored_id_must_name_an_algorithm_and_a_key() {
    for key_id in ["", "aes-gcm", "aes-gcm::", "aes-gcm:seal", "aes-cbc:seal:", "aes-gcm:seal:xy"] {
        assert_eq!(parse_key_id(key_id), None, "{key_id}");
    }
}

#[tokio::test]
async fn a_joining_node_accepts_only_the_key_of_its_stanza() {
    let offered = [
        "aes-gcm:seal:02",
        "aes-gcm:seal:",
        "rsa-oaep-sha256:seal:01",
        "aes-gcm::01",
        "aes-gcm:other:01",
        "aes-gcm:other:",
        "seal",
    ];
    for (lines, accepted) in [
        (NAMES.into(), 0..3),
        (format!("{NAMES}\nmechanism = \"CKM_AES_GCM\""), 0..2),
        (format!("{NAMES}\nkey_id = \"01\""), 1..3),
        ("slot = 0\nkey_id = \"01\"".into(), 2..5),
    ] {
        let hsm = Hsm::new(Runtime::real(), read(&lines, &[]).await.unwrap(), Duration::ZERO);
        for (position, key_id) in offered.into_iter().enumerate() {
            assert_eq!(hsm.check_offered_key(key_id).await.is_ok(), accepted.contains(&position), "{lines}: {key_id}");
        }
    }
}

#[tokio::test]
async fn a_missing_library_and_foreign_values_need_another_configuration() {
    let hsm = Hsm::new(Runtime::real(), read(NAMES, &[]).await.unwrap(), Duration::from_secs(60));
    let error = hsm.wrap(&[0; 32], "cluster").await.unwrap_err();
    assert_eq!(error.remedy, RetryClass::Configuration);
    assert!(error.text.starts_with("cannot load the library /nowhere/hsm.so"), "{error}");
    let error = hsm.unwrap_foreign("seal:", &[0; 60]).await.unwrap_err();
    assert!(error.text.contains("migrate the old cluster to shares"), "{error}");
}

#[test]
fn a_lost_connection_is_an_outage() {
    for (code, remedy) in [
        (RvError::DeviceRemoved, RetryClass::Wait),
        (RvError::SessionHandleInvalid, RetryClass::Wait),
        (RvError::VendorDefined(0x8000_0071), RetryClass::Wait),
        (RvError::PinLocked, RetryClass::Person),
        (RvError::MechanismInvalid, RetryClass::Configuration),
    ] {
        assert_eq!(KmsError::from(Error::Pkcs11(code, Function::Decrypt)).remedy, remedy, "{code:?}");
    }
}
