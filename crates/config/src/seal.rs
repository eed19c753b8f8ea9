//! `seal "TYPE" { ... }`: the seals that encrypt the root key, from files and the environment.

use crate::error::ConfigError;
use crate::options::{Options, Origin};
use crate::section::{ConfigWarnings, Environment, Section};

/// A seal. Without any stanza the seal is Shamir's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealStanza {
    pub kind: SealKind,
    /// `name`, or else the type, followed by `-disabled` for a disabled seal. Unique among the stanzas.
    pub name: String,
    /// The seal with the lowest priority is asked first to decrypt. Unique among the seals in use.
    pub priority: u32,
    /// A disabled seal still decrypts, but does not encrypt.
    pub disabled: bool,
    /// The options, including those from the environment. A value `env://NAME` is already replaced by that variable.
    /// `file://PATH` stays and is read when needed.
    pub options: Options,
}

/// The type of a seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SealKind {
    /// Shares of operators.
    Shamir,
    /// The transit engine of another server with this API.
    Transit,
    /// A key in the configuration itself.
    Static,
    AwsKms,
    AzureKeyVault,
    GcpCkms,
    /// A key in a hardware security module.
    Pkcs11,
}

impl SealKind {
    const ALL: [SealKind; 7] = [
        SealKind::Shamir,
        SealKind::Transit,
        SealKind::Static,
        SealKind::AwsKms,
        SealKind::AzureKeyVault,
        SealKind::GcpCkms,
        SealKind::Pkcs11,
    ];

    /// Returns the type in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            SealKind::Shamir => "shamir",
            SealKind::Transit => "transit",
            SealKind::Static => "static",
            SealKind::AwsKms => "awskms",
            SealKind::AzureKeyVault => "azurekeyvault",
            SealKind::GcpCkms => "gcpckms",
            SealKind::Pkcs11 => "pkcs11",
        }
    }

    fn parse(text: &str) -> Option<SealKind> {
        SealKind::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(text))
    }

    fn option_specs(self) -> &'static [OptionSpec] {
        match self {
            SealKind::Shamir => &[],
            SealKind::Transit => TRANSIT,
            SealKind::Static => STATIC,
            SealKind::AwsKms => AWSKMS,
            SealKind::AzureKeyVault => AZUREKEYVAULT,
            SealKind::GcpCkms => GCPCKMS,
            SealKind::Pkcs11 => PKCS11,
        }
    }
}

/// An option, the variables that override the files, and the variables that are used only if the files do not have the
/// option. A star at the start of a variable stands for the prefixes `HOLDFAST_`, `BAO_` and `VAULT_`.
type OptionSpec = (&'static str, &'static [&'static str], &'static [&'static str]);

/// Variables for the command line, such as `VAULT_ADDR`, usually name this server and not the one with the key. So they
/// never override the files.
const TRANSIT: &[OptionSpec] = &[
    ("address", &["*TRANSIT_SEAL_ADDR", "TRANSIT_WRAPPER_ADDR"], &["*ADDR"]),
    ("token", &["*TRANSIT_SEAL_TOKEN", "TRANSIT_WRAPPER_TOKEN"], &["*TOKEN"]),
    ("namespace", &["*NAMESPACE"], &[]),
    ("key_name", &["*TRANSIT_SEAL_KEY_NAME", "TRANSIT_WRAPPER_KEY_NAME"], &[]),
    ("mount_path", &["*TRANSIT_SEAL_MOUNT_PATH", "TRANSIT_WRAPPER_MOUNT_PATH"], &[]),
    ("disable_renewal", &["*TRANSIT_SEAL_DISABLE_RENEWAL", "TRANSIT_WRAPPER_DISABLE_RENEWAL"], &[]),
    ("key_id_prefix", &[], &[]),
    ("tls_ca_cert", &[], &["*CACERT"]),
    ("tls_ca_path", &[], &["*CAPATH"]),
    ("tls_client_cert", &[], &["*CLIENT_CERT"]),
    ("tls_client_key", &[], &["*CLIENT_KEY"]),
    ("tls_server_name", &[], &["*TLS_SERVER_NAME"]),
    ("tls_skip_verify", &[], &["*SKIP_VERIFY"]),
];

const STATIC: &[OptionSpec] = &[
    ("current_key_id", &["*STATIC_SEAL_CURRENT_KEY_ID"], &[]),
    ("current_key", &["*STATIC_SEAL_CURRENT_KEY"], &[]),
    ("previous_key_id", &["*STATIC_SEAL_PREVIOUS_KEY_ID"], &[]),
    ("previous_key", &["*STATIC_SEAL_PREVIOUS_KEY"], &[]),
];

/// EKS sets the variables of a role for the whole pod, and the key may need another role. So they never override the files.
const AWSKMS: &[OptionSpec] = &[
    ("region", &["AWS_REGION", "AWS_DEFAULT_REGION"], &[]),
    ("access_key", &["AWS_ACCESS_KEY_ID"], &[]),
    ("secret_key", &["AWS_SECRET_ACCESS_KEY"], &[]),
    ("session_token", &["AWS_SESSION_TOKEN"], &[]),
    ("kms_key_id", &["*AWSKMS_SEAL_KEY_ID", "AWSKMS_WRAPPER_KEY_ID"], &[]),
    ("endpoint", &["AWS_KMS_ENDPOINT", "AWSKMS_ENDPOINT"], &[]),
    ("shared_creds_filename", &["AWS_SHARED_CREDENTIALS_FILE"], &[]),
    ("shared_creds_profile", &["AWS_PROFILE"], &[]),
    ("role_arn", &[], &["AWS_ROLE_ARN"]),
    ("role_session_name", &[], &["AWS_ROLE_SESSION_NAME"]),
    ("web_identity_token_file", &[], &["AWS_WEB_IDENTITY_TOKEN_FILE"]),
];

const AZUREKEYVAULT: &[OptionSpec] = &[
    ("tenant_id", &["AZURE_TENANT_ID"], &[]),
    ("client_id", &["AZURE_CLIENT_ID"], &[]),
    ("client_secret", &["AZURE_CLIENT_SECRET"], &[]),
    ("environment", &["AZURE_ENVIRONMENT"], &[]),
    ("vault_name", &["*AZUREKEYVAULT_VAULT_NAME", "AZUREKEYVAULT_WRAPPER_VAULT_NAME"], &[]),
    ("key_name", &["*AZUREKEYVAULT_KEY_NAME", "AZUREKEYVAULT_WRAPPER_KEY_NAME"], &[]),
    ("resource", &["AZURE_AD_RESOURCE"], &[]),
];

const GCPCKMS: &[OptionSpec] = &[
    ("credentials", &["GOOGLE_CREDENTIALS", "GOOGLE_APPLICATION_CREDENTIALS"], &[]),
    ("project", &["GOOGLE_PROJECT"], &[]),
    ("region", &["GOOGLE_REGION"], &[]),
    ("key_ring", &["*GCPCKMS_SEAL_KEY_RING", "GCPCKMS_WRAPPER_KEY_RING"], &[]),
    ("crypto_key", &["*GCPCKMS_SEAL_CRYPTO_KEY", "GCPCKMS_WRAPPER_CRYPTO_KEY"], &[]),
    ("user_agent", &[], &[]),
];

const PKCS11: &[OptionSpec] = &[
    ("lib", &["*HSM_LIB"], &[]),
    ("slot", &["*HSM_SLOT"], &[]),
    ("token_label", &["*HSM_TOKEN_LABEL"], &[]),
    ("serial", &["*HSM_SERIAL"], &[]),
    ("pin", &["*HSM_PIN"], &[]),
    ("key_label", &["*HSM_KEY_LABEL"], &[]),
    ("key_id", &["*HSM_KEY_ID"], &[]),
    ("mechanism", &["*HSM_MECHANISM"], &[]),
    ("rsa_oaep_hash", &["*HSM_RSA_OAEP_HASH"], &[]),
    ("rsa_encrypt_local", &["*HSM_RSA_ENCRYPT_LOCAL"], &[]),
    ("disable_software_encryption", &["*HSM_DISABLE_SOFTWARE_ENCRYPTION"], &[]),
    ("generate_key", &["*HSM_GENERATE_KEY"], &[]),
    ("force_rw_session", &["*HSM_FORCE_RW_SESSION"], &[]),
    ("max_parallel", &["*HSM_MAX_PARALLEL"], &[]),
];

/// Known keys without an effect. Vault needs them for mechanisms without authentication, and for its oldest data.
const PKCS11_LATER: &[&str] =
    &["default_hmac_key_label", "default_key_label", "hmac_key_id", "hmac_key_label", "hmac_mechanism"];

/// Options of every type.
const COMMON: &[&str] = &[
    "health_check_enabled",
    "health_check_interval",
    "health_check_interval_unhealthy",
    "health_check_timeout",
    "purpose",
];

pub(crate) fn read(
    top: &Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Vec<SealStanza>, ConfigError> {
    let mut stanzas = top.labelled_blocks("seal")?;
    // The older name.
    stanzas.extend(top.labelled_blocks("kms")?);
    let from_environment = kind_from_environment(env)?;
    let mut seals = Vec::new();
    for (label, section) in stanzas {
        seals.push(read_stanza(label, section, from_environment.as_ref().map(|(_, kind)| *kind), notes)?);
    }
    match from_environment {
        Some((variable, kind)) if seals.is_empty() && kind != SealKind::Shamir => {
            let stanza = format!("seal {:?}", kind.name());
            let options = Options { stanza, origin: Origin::Variable(variable), ..Options::default() };
            seals.push(SealStanza { kind, name: kind.name().to_string(), priority: 0, disabled: false, options });
        }
        _ => {}
    }
    fill_from_environment(&mut seals, env)?;
    check(&mut seals)?;
    Ok(seals)
}

fn kind_from_environment(env: &Environment<'_>) -> Result<Option<(String, SealKind)>, ConfigError> {
    let Some((variable, text)) = env.get("SEAL_TYPE") else { return Ok(None) };
    match SealKind::parse(text) {
        Some(kind) => Ok(Some((variable, kind))),
        None => Err(ConfigError::Environment { variable, message: unknown_type_message(text) }),
    }
}

fn unknown_type_message(kind: &str) -> String {
    let known: Vec<&str> = SealKind::ALL.iter().map(|kind| kind.name()).collect();
    format!("seal type {kind:?} is not known: {}", known.join(", "))
}

fn read_stanza(
    label: &str,
    section: Section<'_>,
    from_environment: Option<SealKind>,
    notes: &mut ConfigWarnings,
) -> Result<SealStanza, ConfigError> {
    let disabled = section.flag("disabled")?.unwrap_or(false);
    let kind = match from_environment.filter(|_| !disabled) {
        Some(kind) => kind,
        None => SealKind::parse(label).ok_or_else(|| section.block_error(&unknown_type_message(label)))?,
    };
    let name = match section.text("name")? {
        Some(name) if name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_')) => name,
        Some(name) => {
            return Err(section.key_error("name", &format!("{name:?} must consist of letters, digits, - and _")));
        }
        None if disabled => format!("{}-disabled", kind.name()),
        None => kind.name().to_string(),
    };
    let priority = section.number("priority", 1, i64::from(u32::MAX))?.unwrap_or(0);
    let keys: Vec<&'static str> =
        kind.option_specs().iter().map(|(key, ..)| *key).chain(COMMON.iter().copied()).collect();
    let options = section.options(&keys)?;
    if kind == SealKind::Pkcs11 {
        section.ignore_keys(PKCS11_LATER);
    }
    section.finish(notes)?;
    Ok(SealStanza { kind, name, priority: u32::try_from(priority).unwrap_or(0), disabled, options })
}

/// Adds the variables to the options. A variable that ends with `_NAME` is for the seal with that name. One without a
/// name is for all seals, but if there are several seals of a type it overrides no option in a file, because each seal
/// has its own.
fn fill_from_environment(seals: &mut [SealStanza], env: &Environment<'_>) -> Result<(), ConfigError> {
    let kinds: Vec<SealKind> = seals.iter().map(|seal| seal.kind).collect();
    for seal in seals {
        let is_only = kinds.iter().filter(|kind| **kind == seal.kind).count() == 1;
        let has_tls = seal.options.settings.keys().any(|key| key.starts_with("tls_"));
        let mut given = Vec::new();
        for (key, over, under) in seal.kind.option_specs() {
            let own = over.iter().chain(*under).find_map(|name| env.get_by_full_name(&format!("{name}_{}", seal.name)));
            let is_absent = seal.options.text(key).is_none();
            let common = over.iter().filter(|_| is_only || is_absent).find_map(|name| env.get_by_full_name(name));
            let stand_in = under
                .iter()
                .filter(|_| is_absent && !(has_tls && key.starts_with("tls_")))
                .find_map(|name| env.get_by_full_name(name));
            given.extend(own.or(common).or(stand_in).map(|(variable, value)| (*key, variable, value.to_string())));
        }
        for (key, variable, value) in given {
            seal.options.set(key, value, Origin::Variable(variable));
        }
        let named: Vec<(String, String)> = seal
            .options
            .iter()
            .filter_map(|(key, setting)| Some((key.to_string(), setting.value.strip_prefix("env://")?.to_string())))
            .collect();
        for (key, variable) in named {
            let Some(value) = env.0.get(&variable) else {
                return Err(seal.options.option_error(&key, &format!("the environment has no variable {variable}")));
            };
            // Shells and secret mounts add a newline, which is not a part of any of these values.
            let value = value.strip_suffix('\n').map_or(value.as_str(), |value| value.trim_end_matches('\r'));
            seal.options.set(&key, value.to_string(), Origin::Variable(variable));
        }
    }
    Ok(())
}

fn check(seals: &mut [SealStanza]) -> Result<(), ConfigError> {
    for (i, seal) in seals.iter().enumerate() {
        if seals[..i].iter().any(|earlier| earlier.name == seal.name) {
            let message = format!("two seals have the name {:?}: give each a \"name\" of its own", seal.name);
            return Err(seal.options.stanza_error(&message));
        }
    }
    let in_use = seals.iter().filter(|seal| !seal.disabled).count();
    for i in 0..seals.len() {
        let seal = &seals[i];
        if seal.disabled {
            continue;
        }
        if in_use > 1 && seal.priority == 0 {
            return Err(seal.options.stanza_error("\"priority\" is missing: several seals need an order"));
        }
        if let Some(other) = seals[..i].iter().find(|other| !other.disabled && other.priority == seal.priority) {
            let message = format!("has the priority of {:?}: each needs its own", other.name);
            return Err(seal.options.stanza_error(&message));
        }
    }
    for seal in seals.iter_mut().filter(|seal| seal.priority == 0) {
        seal.priority = 1;
    }
    Ok(())
}
