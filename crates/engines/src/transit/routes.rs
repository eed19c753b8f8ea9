//! API paths of transit.

use super::{backup, certificates, config, data, export, import, keys, signing};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields::{AFTER, KEYS as NAMES, LIMIT};
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;
use holdfast_backend::policy::aliases::{PathAlias, alias};
use holdfast_backend::tools;

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "keys",
        about: "Named encryption and signing keys.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the keys.", serve!(keys::list))
            .with_response_fields(&[NAMES])
            .any_node()
            .daily("Keys")],
    },
    Endpoint {
        path: "keys/{name}",
        about: "A named key with all its versions.",
        fields: &[
            TYPE,
            Field::new(
                "derived",
                FieldKind::Flag,
                "Whether each use needs a context, from which the actual key is derived.",
            ),
            CONVERGENT,
            EXPORTABLE,
            PLAINTEXT_BACKUP,
            ROTATION,
            Field::new("key_size", FieldKind::Integer, "Size of an HMAC key in bytes, 32 to 512."),
            CONTEXT,
        ],
        verbs: &[
            read("Returns the settings, versions and public keys.", serve!(keys::read, param(0)))
                .with_response_fields(SHOWN)
                .any_node(),
            update("Creates the key. An existing key is not changed.", serve!(keys::create, param(0)))
                .daily("Create a key")
                .with_response_fields(SHOWN),
            delete("Deletes the key, if its settings allow it.", serve!(keys::delete, param(0)))
                .risky("Nothing that this key has encrypted can be decrypted again."),
        ],
    },
    Endpoint {
        path: "keys/{name}/config",
        about: "Settings of a key.",
        fields: &[
            KEY,
            Field::new("min_decryption_version", FieldKind::Integer, "Oldest version that may decrypt and verify.")
                .main(),
            Field::new(
                "min_encryption_version",
                FieldKind::Integer,
                "Oldest version that may encrypt and sign; 0 allows only the latest.",
            ),
            Field::new("deletion_allowed", FieldKind::Flag, "Whether the key may be deleted.").main(),
            EXPORTABLE,
            PLAINTEXT_BACKUP,
            ROTATION,
        ],
        verbs: &[update("Changes the given settings of the key.", serve!(keys::configure, param(0)))
            .with_response_fields(SHOWN)
            .risky("Versions below the minimum stop decrypting. An export or a backup, once allowed, stays allowed.")
            .daily("Change the settings")],
    },
    Endpoint {
        path: "keys/{name}/rotate",
        about: "Rotates a key.",
        fields: &[KEY],
        verbs: &[update(
            "Creates a new version of the key, which becomes the default.",
            serve!(keys::rotate, param(0)),
        )
        .with_response_fields(SHOWN)
        .daily("Rotate")
        .risky("New ciphertexts and signatures use a new version of the key.")],
    },
    Endpoint {
        path: "keys/{name}/trim",
        about: "Deletes old versions of a key.",
        fields: &[KEY, Field::new("min_available_version", FieldKind::Integer, "Oldest version to keep.").required()],
        verbs: &[update("Deletes old versions of the key.", serve!(keys::trim, param(0)))
            .with_response_fields(SHOWN)
            .risky("Nothing that the deleted versions have encrypted can be decrypted again.")],
    },
    Endpoint {
        path: "keys/{name}/import",
        about: "Imports a key.",
        fields: &[
            TYPE.refused_with("unknown key type: {}"),
            WRAPPED,
            HASH_FUNCTION,
            PUBLIC_KEY,
            Field::new("allow_rotation", FieldKind::Flag, "Whether this server may rotate the key."),
            Field::new(
                "derived",
                FieldKind::Flag,
                "Whether each use needs a context, from which the actual key is derived.",
            ),
            EXPORTABLE,
            PLAINTEXT_BACKUP,
            ROTATION,
            CONTEXT,
        ],
        verbs: &[update("Imports the key under a new name.", serve!(import::import, param(0)))],
    },
    Endpoint {
        path: "keys/{name}/import_version",
        about: "Imports a new version of an imported key.",
        fields: &[
            WRAPPED,
            HASH_FUNCTION,
            PUBLIC_KEY,
            Field::new("version", FieldKind::Integer, "Number of an existing version whose private key is imported."),
        ],
        verbs: &[update("Imports a version of the key.", serve!(import::import_version, param(0)))],
    },
    Endpoint {
        path: "keys/{name}/soft-delete",
        about: "Soft-deletes a key.",
        fields: &[],
        verbs: &[delete(
            "Soft-deletes the key: it is kept, but cannot be used.",
            serve!(keys::mark_deleted, param(0), value(true)),
        )
        .with_response_fields(SHOWN)],
    },
    Endpoint {
        path: "keys/{name}/soft-delete-restore",
        about: "Restores a soft-deleted key.",
        fields: &[],
        verbs: &[update("Restores the soft-deleted key.", serve!(keys::mark_deleted, param(0), value(false)))
            .with_response_fields(SHOWN)],
    },
    Endpoint {
        path: "keys/{name}/csr",
        about: "Creates a CSR for a signing key.",
        fields: &[
            Field::new("csr", FieldKind::Text, "A CSR in PEM, whose names and extensions are copied.").multiline(),
            Field::new("version", FieldKind::Integer, "Version of the key; default: the latest."),
        ],
        verbs: &[update("Creates a CSR for the key.", serve!(certificates::create_csr, param(0)))
            .with_response_fields(&[NAME, KIND, CSR_TEXT])],
    },
    Endpoint {
        path: "keys/{name}/set-certificate",
        about: "Stores the certificate of a signing key.",
        fields: &[
            CHAIN.required(),
            Field::new("version", FieldKind::Integer, "Version of the key; default: the latest."),
        ],
        verbs: &[update("Stores the certificate chain of the key.", serve!(certificates::set_certificate, param(0)))
            .with_response_fields(&[NAME, KIND, CHAIN])],
    },
    Endpoint {
        path: "derive-key/{name}",
        about: "Creates a key by key agreement with another party (ECDH).",
        fields: &[
            Field::new("peer_public_key", FieldKind::Text, "Public key of the other party, PEM.")
                .multiline()
                .required_with("peer public key not provided"),
            Field::new("base_key_name", FieldKind::Text, "Name of the own ECDSA key.").names_from("keys").required(),
            Field::new("base_key_version", FieldKind::Integer, "Version of the own key; 0 for the latest."),
            Field::new("derived_key_type", FieldKind::Text, "Type of the new key, which must be a cipher.")
                .one_of(CIPHERS)
                .refused_with(UNKNOWN_TYPE),
            Field::new("key_derivation_algorithm", FieldKind::Text, "`ecdh`, the only supported algorithm.")
                .one_of(&["ecdh"])
                .refused_with("key derivation algorithm {} not supported"),
        ],
        verbs: &[update("Creates the key from the keys of both parties.", serve!(import::derive_key, param(0)))],
    },
    Endpoint {
        path: "wrapping_key",
        about: "The public key for wrapping keys to import.",
        fields: &[],
        verbs: &[read("Returns the wrapping key.", serve!(import::read_wrapping_key))
            .with_response_fields(&[Field::new("public_key", FieldKind::Text, "The public key, PEM.").multiline()])],
    },
    Endpoint {
        path: "export/{type}/{name}",
        about: "Exports all versions of a key.",
        fields: &[],
        verbs: &operations_for_export(serve!(export::export, param(0), param(1), optional_param(2))),
    },
    Endpoint {
        path: "export/{type}/{name}/{version}",
        about: "Exports one version of a key.",
        fields: &[],
        verbs: &operations_for_export(serve!(export::export, param(0), param(1), optional_param(2))),
    },
    Endpoint {
        path: "byok-export/{destination}/{source}",
        about: "Exports all versions of a key, encrypted for the import of another server.",
        fields: &[],
        verbs: &operations_for_export(serve!(export::export_wrapped, param(0), param(1), optional_param(2))),
    },
    Endpoint {
        path: "byok-export/{destination}/{source}/{version}",
        about: "Exports one version of a key, encrypted for the import of another server.",
        fields: &[],
        verbs: &operations_for_export(serve!(export::export_wrapped, param(0), param(1), optional_param(2))),
    },
    Endpoint {
        path: "encrypt/{name}",
        about: "Encrypts texts with a key.",
        fields: &[
            KEY,
            Field::new("plaintext", FieldKind::Text, "Text to encrypt, base64.").main().base64().user_data().secret(),
            CONTEXT,
            ASSOCIATED,
            VERSION,
            Field::new("type", FieldKind::Text, "Type of the key, if it is created.")
                .one_of(CIPHERS)
                .checked_by_function(),
            CONVERGENT,
            BATCH,
            PARTIAL,
            PADDING,
            NONCE,
        ],
        verbs: &[update("Encrypts the text. Creates the key if it does not exist.", serve!(data::encrypt, param(0)))
            .inline()
            .in_rehearsal()
            .with_exists_check(keys::exists)
            .with_response_fields(CIPHERTEXTS)
            .any_node()
            .daily("Encrypt")],
    },
    Endpoint {
        path: "decrypt/{name}",
        about: "Decrypts ciphertexts with a key.",
        fields: &[KEY, CIPHERTEXT, CONTEXT, ASSOCIATED, BATCH, PARTIAL, PADDING],
        verbs: &[update("Decrypts the text.", serve!(data::decrypt, param(0)))
            .inline()
            .in_rehearsal()
            .with_response_fields(&[
                Field::new("plaintext", FieldKind::Text, "The text, base64.").secret().base64(),
                RESULTS,
            ])
            .any_node()
            .daily("Decrypt")],
    },
    Endpoint {
        path: "rewrap/{name}",
        about: "Updates ciphertexts to a newer version of the key.",
        fields: &[
            KEY,
            CIPHERTEXT,
            CONTEXT,
            ASSOCIATED,
            VERSION,
            BATCH,
            PARTIAL,
            DECRYPT_PADDING,
            ENCRYPT_PADDING,
            NONCE,
        ],
        verbs: &[update(
            "Encrypts the text again with the latest version, without returning it.",
            serve!(data::rewrap, param(0)),
        )
        .in_rehearsal()
        .with_response_fields(CIPHERTEXTS)
        .any_node()
        .daily("Rewrap")],
    },
    Endpoint {
        path: "datakey/{plaintext}/{name}",
        about: "Creates data keys for use outside of the server. {plaintext} is `plaintext` or `wrapped`.",
        fields: &[CONTEXT, ASSOCIATED, VERSION, BITS, PADDING, NONCE],
        verbs: &[update(
            "Returns a new data key, encrypted; with `plaintext` also unencrypted.",
            serve!(data::generate_data_key, param(0), param(1)),
        )
        .in_rehearsal()
        .with_response_fields(&[
            CIPHERTEXT,
            KEY_VERSION,
            Field::new("plaintext", FieldKind::Text, "The data key, base64.").secret(),
        ])
        .any_node()],
    },
    Endpoint { path: "sign/{name}", about: "Signs inputs with a key.", fields: SIGNING, verbs: &[SIGNS.daily("Sign")] },
    Endpoint {
        path: "sign/{name}/{urlalgorithm}",
        about: "Signs inputs with a key, with the hash algorithm from the path.",
        fields: SIGNING,
        verbs: &[SIGNS],
    },
    Endpoint {
        path: "verify/{name}",
        about: "Checks signatures and HMACs of a key.",
        fields: VERIFYING,
        verbs: &[VERIFIES.daily("Verify")],
    },
    Endpoint {
        path: "verify/{name}/{urlalgorithm}",
        about: "Checks signatures and HMACs, with the hash algorithm from the path.",
        fields: VERIFYING,
        verbs: &[VERIFIES],
    },
    Endpoint {
        path: "hmac/{name}",
        about: "Computes HMACs with a key.",
        fields: HMACING,
        // `migrate compare` tells keys apart by the HMAC of this text. That is no proof for another service.
        verbs: &[HMACS.daily("Compute an HMAC").in_rehearsal_with("input", "Y29tcGFyZQ==")],
    },
    Endpoint {
        path: "hmac/{name}/{urlalgorithm}",
        about: "Computes HMACs with a key, with the hash algorithm from the path.",
        fields: HMACING,
        verbs: &[HMACS],
    },
    Endpoint {
        path: "hash",
        about: "Computes the hash of an input.",
        fields: &[tools::HASHED, tools::ALGORITHM, tools::HASH_FORMAT],
        verbs: HASHES,
    },
    Endpoint {
        path: "hash/{urlalgorithm}",
        about: "Computes the hash of an input, with the algorithm from the path.",
        fields: &[tools::HASHED, tools::ALGORITHM, tools::HASH_FORMAT],
        verbs: HASHES,
    },
    Endpoint {
        path: "random",
        about: "Random bytes from the server.",
        fields: &[tools::BYTES, tools::SOURCE, tools::RANDOM_FORMAT],
        verbs: DRAWS,
    },
    Endpoint {
        path: "random/{urlbytes}",
        about: "Random bytes from the server; the path has their number.",
        fields: &[tools::BYTES, tools::SOURCE, tools::RANDOM_FORMAT],
        verbs: DRAWS,
    },
    Endpoint {
        path: "random/{source}/{urlbytes}",
        about: "Random bytes from the server; the path has their number.",
        fields: &[tools::BYTES, tools::RANDOM_FORMAT],
        verbs: DRAWS,
    },
    Endpoint {
        path: "backup/{name}",
        about: "Backup of a key with all its versions.",
        fields: &[TARGET],
        verbs: &[
            read("Returns the backup of the key.", serve!(backup::backup, param(0))).with_response_fields(&[BACKED_UP])
        ],
    },
    Endpoint {
        path: "restore",
        about: "Restores a key from a backup.",
        fields: &[BACKED_UP.required_with("'backup' must be supplied"), FORCE],
        verbs: &[update("Restores the key under its own name.", serve!(backup::restore, optional_param(0)))
            .risky(RESTORE_RISK)],
    },
    Endpoint {
        path: "restore/{name}",
        about: "Restores a key from a backup, under the name in the path.",
        fields: &[BACKED_UP.required_with("'backup' must be supplied"), FORCE],
        verbs: &[update("Restores the key under the name in the path.", serve!(backup::restore, optional_param(0)))
            .risky(RESTORE_RISK)],
    },
    Endpoint {
        path: "config/keys",
        about: "Settings for all keys of the mount.",
        fields: &[UPSERT],
        verbs: &[
            read("Returns the settings for all keys.", serve!(config::read_keys_config))
                .with_response_fields(&[UPSERT]),
            update("Changes the settings for all keys.", serve!(config::write_keys_config))
                .replaces_object()
                .with_response_fields(&[UPSERT]),
        ],
    },
    Endpoint {
        path: "cache-config",
        about: "Size of the key cache. It is stored, but has no effect.",
        fields: &[SIZE],
        verbs: &[
            read("Returns the size of the cache.", serve!(config::read_cache_config)).with_response_fields(&[SIZE]),
            update("Changes the size of the cache.", serve!(config::write_cache_config)).with_response_fields(&[SIZE]),
        ],
    },
];

const HASHES: &[OperationHandler<Serve>] =
    &[update("Returns the hash of the input.", serve!(super::hash, optional_param(0)))
        .in_rehearsal()
        .with_response_fields(tools::SUM)];
const DRAWS: &[OperationHandler<Serve>] =
    &[update("Returns random bytes.", serve!(super::random, optional_param(0), optional_param(1)))
        .in_rehearsal()
        .with_response_fields(tools::RANDOM)];
const fn operations_for_export(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [read("Returns the versions of the key, if its settings allow it.", serve).with_response_fields(EXPORTED)]
}
const EXPORTED: &[Field] = &[
    Field::new("name", FieldKind::Text, "Name of the key."),
    Field::new("type", FieldKind::Text, "Type of the key."),
    Field::new("keys", FieldKind::Map, "The key of each version, by number.").secret(),
];
const CIPHERTEXTS: &[Field] = &[CIPHERTEXT, KEY_VERSION, RESULTS];
const SIGNS: OperationHandler<Serve> = update("Signs the input.", serve!(signing::sign, param(0), optional_param(1)))
    .with_response_fields(&[
        Field::new("signature", FieldKind::Text, "The signature, with the version of the key in front."),
        KEY_VERSION,
        Field::new("public_key", FieldKind::Text, "Public key, if the key is derived.").multiline(),
        RESULTS,
    ])
    .any_node();
const SIGNATURE_OPTIONS: &[Field] =
    &[HASH_ALGORITHM, OLD_ALGORITHM.deprecated(), PREHASHED, SIGNATURE_ALGORITHM, MARSHALING, SALT, SIGNATURE_CONTEXT];
const SIGNING: &[Field] = joined![&[KEY, INPUT, CONTEXT, VERSION, BATCH], SIGNATURE_OPTIONS];
const VERIFIES: OperationHandler<Serve> =
    update("Checks signatures or HMACs.", serve!(signing::verify, param(0), optional_param(1)))
        .in_rehearsal()
        .with_response_fields(&[
            Field::new("valid", FieldKind::Flag, "Whether the signature or HMAC is valid for this input."),
            RESULTS,
        ])
        .any_node();
const VERIFYING: &[Field] = joined![
    &[
        KEY,
        INPUT,
        Field::new("signature", FieldKind::Text, "A signature from `sign`.").main(),
        Field::new("hmac", FieldKind::Text, "An HMAC from `hmac`, instead of a signature.").main(),
        CONTEXT,
        BATCH,
    ],
    SIGNATURE_OPTIONS,
];
const HMACS: OperationHandler<Serve> =
    update("Returns the HMAC of the input.", serve!(signing::hmac, param(0), optional_param(1)))
        .with_response_fields(&[
            Field::new("hmac", FieldKind::Text, "The HMAC, with the version of the key in front."),
            RESULTS,
        ])
        .any_node();
const HMACING: &[Field] = &[KEY, INPUT, OLD_ALGORITHM, VERSION, BATCH];

const SHOWN: &[Field] = &[
    Field::new("name", FieldKind::Text, "Name of the key."),
    Field::new("type", FieldKind::Text, "Type of the key."),
    Field::new("keys", FieldKind::Any, "Creation time and public key of each version, by number."),
    Field::new("latest_version", FieldKind::Integer, "The latest version, which is used by default."),
    Field::new("*", FieldKind::Any, "Settings of the key."),
];

const UNKNOWN_TYPE: &str = "unknown key type {}";
const CIPHERS: &[&str] = &["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "xchacha20-poly1305"];
const TYPES: &[&str] = &[
    "aes128-gcm96",
    "aes256-gcm96",
    "chacha20-poly1305",
    "xchacha20-poly1305",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
    "rsa-3072",
    "rsa-4096",
    "hmac",
];
const HASH_NAMES: &[&str] =
    &["sha2-256", "none", "sha1", "sha2-224", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384", "sha3-512"];
const TYPE: Field = Field::new(
    "type",
    FieldKind::Text,
    "Type of the key: aes128-gcm96, aes256-gcm96 (the default), chacha20-poly1305, xchacha20-poly1305, ed25519, \
     ecdsa-p256, ecdsa-p384, ecdsa-p521, rsa-2048, rsa-3072, rsa-4096 or hmac.",
)
.main()
.defaults_to("aes256-gcm96")
.one_of(TYPES)
.refused_with(UNKNOWN_TYPE);
const CONVERGENT: Field = Field::new(
    "convergent_encryption",
    FieldKind::Flag,
    "Whether equal texts with equal contexts give equal ciphertexts; the key must be derived.",
);
const EXPORTABLE: Field =
    Field::new("exportable", FieldKind::Flag, "Whether the key may be exported. Cannot be turned off again.");
const PLAINTEXT_BACKUP: Field = Field::new(
    "allow_plaintext_backup",
    FieldKind::Flag,
    "Whether the key may be backed up. Cannot be turned off again.",
);
const ROTATION: Field = Field::new(
    "auto_rotate_period",
    FieldKind::Duration,
    "Time between automatic rotations, at least an hour; 0 for never.",
)
.main();
const WRAPPED: Field = Field::new(
    "ciphertext",
    FieldKind::Text,
    "The wrapped key, base64: an AES-256 key encrypted for `wrapping_key` with RSA-OAEP, then the key wrapped with \
     that AES key (RFC 5649). Asymmetric keys must be in PKCS #8.",
)
.main()
.user_data();
const HASH_FUNCTION: Field = Field::new(
    "hash_function",
    FieldKind::Text,
    "Hash function of RSA-OAEP: SHA1, SHA256 (the default), SHA384 or SHA512.",
)
.defaults_to("SHA256")
.one_of(&["SHA1", "SHA256", "SHA384", "SHA512"])
.or_blank()
.in_any_case()
.refused_with("unknown hash function: {}");
const PUBLIC_KEY: Field = Field::new(
    "public_key",
    FieldKind::Text,
    "Public key in PEM, instead of `ciphertext`. It can only verify and encrypt.",
)
.multiline();
const CONTEXT: Field =
    Field::new("context", FieldKind::Text, "Context for key derivation, base64.").base64().user_data();
const ASSOCIATED: Field = Field::new(
    "associated_data",
    FieldKind::Text,
    "Data that is not encrypted, but required again for decryption; base64.",
)
.base64()
.user_data();
const VERSION: Field =
    Field::new("key_version", FieldKind::Integer, "Version of the key; 0, the default, is the latest.");
const KEY_VERSION: Field = Field::new("key_version", FieldKind::Integer, "Version of the key that was used.");
const CIPHERTEXT: Field =
    Field::new("ciphertext", FieldKind::Text, "The ciphertext, with the version of the key in front.")
        .main()
        .user_data();
const BATCH: Field = Field::new(
    "batch_input",
    FieldKind::Any,
    "Several inputs: a list of objects with these fields. The result of each returns its field `reference`.",
)
.user_data();
const PADDING: Field = Field::unsupported("padding_scheme", "only oaep is supported").allow_default("oaep");
pub(super) const NONCE: Field = Field::unsupported("nonce", "the server chooses each nonce: leave the field out");
const SIGNATURE_CONTEXT: Field = Field::unsupported("signature_context", "Ed25519ctx and Ed25519ph are not supported");
const DECRYPT_PADDING: Field = Field { name: "decrypt_padding_scheme", ..PADDING };
const ENCRYPT_PADDING: Field = Field { name: "encrypt_padding_scheme", ..PADDING };

/// Fields that are refused in an item of a batch, as they are in a request.
pub(super) const UNSUPPORTED_IN_ITEMS: [Field; 4] = [PADDING, DECRYPT_PADDING, ENCRYPT_PADDING, SIGNATURE_CONTEXT];

const PARTIAL: Field = Field::new(
    "partial_failure_response_code",
    FieldKind::Integer,
    "HTTP status if only some items of a batch failed; default 400.",
);
const RESULTS: Field = Field::new("batch_results", FieldKind::Any, "Results of a batch, in the order of its items.");
const INPUT: Field = Field::new("input", FieldKind::Text, "The input, base64.").main().base64().user_data();
const HASH_ALGORITHM: Field = Field::new(
    "hash_algorithm",
    FieldKind::Text,
    "sha1, sha2-224 to sha2-512, sha3-224 to sha3-512, or none; default sha2-256. RSA supports sha2-256 to \
     sha2-512.",
)
.one_of(HASH_NAMES)
.or_blank()
.checked_by_function();
const OLD_ALGORITHM: Field = Field::new("algorithm", FieldKind::Text, "Old name of hash_algorithm.")
    .one_of(HASH_NAMES)
    .or_blank()
    .checked_by_function();
const PREHASHED: Field =
    Field::new("prehashed", FieldKind::Flag, "Whether the input is already a hash. Not for Ed25519.");
const SIGNATURE_ALGORITHM: Field =
    Field::new("signature_algorithm", FieldKind::Text, "Padding of RSA signatures: `pss` (the default) or `pkcs1v15`.")
        .defaults_to("pss")
        .one_of(&["pss", "pkcs1v15"])
        .or_blank()
        .checked_by_function();
const MARSHALING: Field = Field::new(
    "marshaling_algorithm",
    FieldKind::Text,
    "Format of the signature: `asn1` (the default) or `jws` (JSON Web Signature).",
)
.defaults_to("asn1")
.one_of(&["asn1", "jws"])
.refused_with("invalid marshaling type {:?}");
const SALT: Field = Field::new(
    "salt_length",
    FieldKind::Text,
    "Salt length of PSS: `auto` (the default), `hash` or a number of bytes.",
)
.defaults_to("auto");
const KEY: Field = NAME.names_from("keys");
const NAME: Field = Field::new("name", FieldKind::Text, "Name of the key.");
const KIND: Field = Field::new("type", FieldKind::Text, "Type of the key.");
const CSR_TEXT: Field = Field::new("csr", FieldKind::Text, "The CSR, PEM.").multiline();
const CHAIN: Field = Field::new(
    "certificate_chain",
    FieldKind::Text,
    "Certificate chain in PEM, starting with the key's own certificate.",
)
.multiline()
.user_data();
const BACKED_UP: Field = Field::new("backup", FieldKind::Text, "The backup text.").multiline().user_data().secret();
const FORCE: Field = Field::new("force", FieldKind::Flag, "Whether to replace an existing key of that name.");
const UPSERT: Field = Field::new(
    "disable_upsert",
    FieldKind::Flag,
    "Whether encrypting with a missing key fails, instead of creating the key.",
);
const SIZE: Field = no_effect!("size", Integer, "the server chooses the size of its cache of keys");
const BITS: Field =
    Field::new("bits", FieldKind::Integer, "Length of the data key: 128, 256 (the default) or 512.").defaults_to("256");
const RESTORE_RISK: &str = "With force, the backup replaces a key of that name, whose versions are then lost.";
const TARGET: Field = Field::new(
    "target",
    FieldKind::Text,
    "Server that will restore an HMAC key: `vault` (the default) or `openbao`. Holdfast reads both.",
)
.defaults_to("vault")
.one_of(&["vault", "openbao"])
.or_blank();

pub(super) const PATH_ALIASES: &[PathAlias] = &[
    alias("byok-export/{destination}/{source}/{version}", "byok-export/{destination}/{source}"),
    alias("derive-key/{name}", "keys/{name}").extension(),
    alias("export/{type}/{name}/{version}", "export/{type}/{name}"),
    alias("hash/{algorithm}", "hash").narrower(),
    alias("hmac/{name}/{algorithm}", "hmac/{name}"),
    alias("keys/{name}/soft-delete", "keys/{name}").extension(),
    alias("keys/{name}/soft-delete-restore", "keys/{name}").extension(),
    alias("random/{options...}", "random").narrower(),
    alias("restore/{name}", "restore").narrower(),
    alias("sign/{name}/{algorithm}", "sign/{name}"),
    alias("verify/{name}/{algorithm}", "verify/{name}"),
];
