//! Private keys and certificates that a template creates by itself, in PEM.

use std::time::Duration;

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, RsaKeySize, SanType, SerialNumber,
};
use x509_parser::der_parser::parse_der;
use x509_parser::parse_x509_certificate;

use crate::template::Value;
use crate::template::functions::{Args, Function, Result, function, strings};
use crate::template::run::Interpreter;

/// Name of the record with `Cert` and `Key`.
pub const CERTIFICATE: &str = "a certificate of Sprig";

// The last argument of the functions `...WithKey` is the private key. The others generate a key.
pub const ALL: &[Function] = &[
    function("sprig_genPrivateKey", 1, 1, |machine, a| Ok(generate_key(machine, a.text(0)?)?.into())),
    function("sprig_genCA", 2, 2, create_ca),
    function("sprig_genCAWithKey", 3, 3, create_ca),
    function("sprig_genSelfSignedCert", 4, 4, create_self_signed),
    function("sprig_genSelfSignedCertWithKey", 5, 5, create_self_signed),
    function("sprig_genSignedCert", 5, 5, create_signed),
    function("sprig_genSignedCertWithKey", 6, 6, create_signed),
    function("sprig_buildCustomCert", 2, 2, |machine, a| {
        let decode = |at| strings::decode_base64(&STANDARD, a.text(at)?).map(|text| text.to_text());
        let (certificate, key) = (decode(0)?, decode(1)?);
        if !pem::parse(&certificate).is_ok_and(|block| parse_x509_certificate(block.contents()).is_ok()) {
            return Err("the first argument is not a certificate in PEM".into());
        }
        parse_key(machine, &key)?;
        Ok(certificate_to_value(certificate, key))
    }),
];

/// Number of steps that an RSA key of 4096 bits costs: a template can generate 9.
const LARGE_RSA_STEPS: u64 = 500_000;

/// Number of steps that an RSA key of 2048 bits costs.
const RSA_STEPS: u64 = 40_000;

/// Number of steps that another key costs, or reading a key and signing with it.
const KEY_STEPS: u64 = 4000;

/// Maximum lifetime of a certificate. Its end must have a year of four digits.
const DAYS_MAX: u64 = 1_000_000;

/// Maximum number of addresses, and of DNS names, in a certificate.
const NAMES_MAX: usize = 1000;

const NO_KEY: &str = "the key could not be generated";

/// Arguments: common name, days, key.
fn create_ca(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<Value> {
    let mut params = common_params(machine, a, 1)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages.push(KeyUsagePurpose::KeyCertSign);
    sign(machine, &params, a, 2, None)
}

/// Arguments: common name, addresses, DNS names, days, key.
fn create_self_signed(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<Value> {
    let params = leaf_params(machine, a)?;
    sign(machine, &params, a, 4, None)
}

/// Arguments: common name, addresses, DNS names, days, CA, key.
fn create_signed(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<Value> {
    let field = |name: &str| if let Value::Record(ca) = a.value(4) { ca.field(name).map(Value::to_text) } else { None };
    let Some((certificate, key)) = field("Cert").zip(field("Key")) else { return a.type_error(4, CERTIFICATE) };
    let issuer = Issuer::from_ca_cert_pem(&certificate, parse_key(machine, &key)?);
    let issuer = issuer.map_err(|error| format!("the certificate of the CA cannot be used: {error}"))?;
    let mut params = leaf_params(machine, a)?;
    params.use_authority_key_identifier_extension = true;
    sign(machine, &params, a, 5, Some(&issuer))
}

fn common_params(machine: &mut Interpreter<'_>, a: Args<'_>, days_at: usize) -> Result<CertificateParams> {
    let days = a.size(days_at)? as u64;
    if days > DAYS_MAX {
        return Err(format!("a certificate is valid for at most {DAYS_MAX} days").into());
    }
    let now = Duration::from_secs(u64::try_from(machine.world.now.seconds()).unwrap_or(0));
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + now;
    params.not_after = params.not_before + Duration::from_secs(days * 86400);
    params.serial_number = Some(SerialNumber::from_slice(&machine.host(1)?.entropy.bytes::<16>()));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, a.text(0)?);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

fn leaf_params(machine: &mut Interpreter<'_>, a: Args<'_>) -> Result<CertificateParams> {
    let mut params = common_params(machine, a, 3)?;
    params.is_ca = IsCa::ExplicitNoCa;
    if a.list(1)?.len().max(a.list(2)?.len()) > NAMES_MAX {
        return Err(format!("a certificate has at most {NAMES_MAX} addresses and {NAMES_MAX} DNS names").into());
    }
    for name in a.list(2)? {
        let name = name.to_text().try_into().or_else(|_| a.type_error(2, "a list of DNS names in ASCII"))?;
        params.subject_alt_names.push(SanType::DnsName(name));
    }
    for address in a.list(1)? {
        let address = address.to_text().parse().or_else(|_| a.type_error(1, "a list of IP addresses"))?;
        params.subject_alt_names.push(SanType::IpAddress(address));
    }
    Ok(params)
}

/// Creates a certificate for the key in the argument `key_at`, or for a new key if there is no such argument.
fn sign(
    machine: &mut Interpreter<'_>,
    params: &CertificateParams,
    a: Args<'_>,
    key_at: usize,
    issuer: Option<&Issuer<'_, KeyPair>>,
) -> Result<Value> {
    let text = match key_at < a.len() {
        true => a.text(key_at)?.to_string(),
        false => generate_rsa_key(machine, RsaKeySize::_2048, RSA_STEPS)?,
    };
    let key = parse_key(machine, &text)?;
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    Ok(certificate_to_value(certificate.map_err(|error| error.to_string())?.pem(), text))
}

fn certificate_to_value(certificate: String, key: String) -> Value {
    Value::record(CERTIFICATE, vec![("Cert", certificate.into()), ("Key", key.into())])
}

fn parse_key(machine: &mut Interpreter<'_>, text: &str) -> Result<KeyPair> {
    machine.host(KEY_STEPS)?;
    KeyPair::from_pem(text).map_err(|_| "expected a private key of RSA, ECDSA or Ed25519 in PEM".into())
}

fn generate_key(machine: &mut Interpreter<'_>, kind: &str) -> Result<String> {
    let seed: [u8; 32] = machine.host(KEY_STEPS)?.entropy.bytes();
    match kind {
        "" | "rsa" => generate_rsa_key(machine, RsaKeySize::_4096, LARGE_RSA_STEPS),
        "ecdsa" => {
            // Keys for signatures and for agreements have the same form, and only the latter can be made from a number.
            let key = PrivateKey::from_private_key(&ECDH_P256, &seed).map_err(|_| NO_KEY)?;
            let der: EcPrivateKeyRfc5915Der<'_> = key.as_der().map_err(|_| NO_KEY)?;
            Ok(to_pem("EC PRIVATE KEY", der.as_ref()))
        }
        "ed25519" => {
            let key = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| NO_KEY)?;
            Ok(to_pem("PRIVATE KEY", key.to_pkcs8v1().map_err(|_| NO_KEY)?.as_ref()))
        }
        _ => Err("the type of the key must be rsa, ecdsa or ed25519".into()),
    }
}

/// Returns a key in the form of PKCS #1. The library takes the primes from its own source of randomness.
fn generate_rsa_key(machine: &mut Interpreter<'_>, size: RsaKeySize, steps: u64) -> Result<String> {
    machine.host(steps)?;
    let key = KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, size).map_err(|_| NO_KEY)?;
    // The third element of PKCS #8 is the key itself.
    let (_, outer) = parse_der(key.serialized_der()).map_err(|_| NO_KEY)?;
    let inner = outer.as_sequence().ok().and_then(|elements| elements.get(2)?.as_slice().ok());
    Ok(to_pem("RSA PRIVATE KEY", inner.ok_or(NO_KEY)?))
}

fn to_pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(&pem::Pem::new(label, der), pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}
