//! API paths of PKI.

use super::authority::USAGES;
use super::crl::CrlKind;
use super::request_fields::{
    AUTHORITY, BASE, BUNDLE, CRL_URLS, DELTA_URLS, EXPORTED, ISSUER_IN_PATH, ISSUER_REF, ISSUING, ISSUING_URLS,
    KEY_BITS, KEY_IN_PATH, KEY_NAME, KEY_TYPE, LIST_FORMAT, NEXT, NEXT_ISSUER, NUMBER, OCSP_URLS, ROLE_IN_PATH,
    SIGNING, SIGNING_AUTHORITY, SIGNING_ROOT,
};
use super::{acme, ca_certificates, config, cross_sign, fetch, issue, issuers, keys, setting_fields, store, tidy};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields::{AFTER, KEYS as NAMES, LIMIT};
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, patch, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::policy::aliases::{PathAlias, alias};

pub(super) static ENDPOINTS: &[Endpoint] = &acme::with_endpoints::<{ OWN.len() + acme::COUNT }>(OWN);

/// The endpoint of one group of the mount's settings.
macro_rules! settings {
    ($what:literal, $about:literal, $fields:expr) => {
        Endpoint {
            path: concat!("config/", $what),
            about: $about,
            fields: $fields,
            verbs: &[
                read("Returns the settings.", serve!(super::serve_settings, value($what))).with_response_fields(ANY),
                update("Changes the given settings.", serve!(super::serve_settings, value($what)))
                    .with_response_fields(ANY),
            ],
        }
    };
}

/// All endpoints except ACME's. Paths with a fixed last part come before those with a placeholder.
const OWN: &[Endpoint] = &[
    Endpoint {
        path: "root/generate/{exported}",
        about: ROOT,
        fields: joined![&[EXPORTED], AUTHORITY],
        verbs: &[operations_for_update(
            "Creates a CA that signs itself. A mount needs a CA first.",
            serve!(ca_certificates::generate_root, param(0)),
        )[0]
        .daily("Create a root CA")],
    },
    Endpoint {
        path: "root/rotate/{exported}",
        about: ROOT,
        fields: AUTHORITY,
        verbs: &operations_for_update("Creates a root CA.", serve!(ca_certificates::rotate_root, param(0))),
    },
    Endpoint {
        path: "issuers/generate/root/{exported}",
        about: ROOT,
        fields: AUTHORITY,
        verbs: &operations_for_update("Creates a root CA.", serve!(ca_certificates::generate_root, param(0))),
    },
    Endpoint {
        path: "intermediate/generate/{exported}",
        about: INTERMEDIATE,
        fields: joined![&[EXPORTED], AUTHORITY],
        verbs: &[operations_for_update(
            "Creates a key and a CSR for an intermediate CA.",
            serve!(ca_certificates::generate_intermediate, param(0)),
        )[0]
        .daily("Request an intermediate CA")],
    },
    Endpoint {
        path: "issuers/generate/intermediate/{exported}",
        about: INTERMEDIATE,
        fields: AUTHORITY,
        verbs: &operations_for_update(
            "Creates a key and a CSR for an intermediate CA.",
            serve!(ca_certificates::generate_intermediate, param(0)),
        ),
    },
    Endpoint {
        path: "intermediate/set-signed",
        about: "Imports the certificate that another CA signed for an intermediate CA.",
        fields: &[Field::new("certificate", FieldKind::Text, "The certificate and its chain, PEM.")
            .multiline()
            .required()
            .user_data()],
        verbs: &[operations_for_update(
            "Imports the CA certificates.",
            serve!(super::import, value("certificate"), value(false)),
        )[0]
        .daily("Import a signed intermediate CA")],
    },
    Endpoint {
        path: "issuers/import/cert",
        about: "Imports CA certificates.",
        fields: &[BUNDLE],
        verbs: &operations_for_update(
            "Imports the CA certificates.",
            serve!(super::import, value("pem_bundle"), value(false)),
        ),
    },
    Endpoint {
        path: "issuers/import/bundle",
        about: "Imports CA certificates with their private keys.",
        fields: &[BUNDLE],
        verbs: &operations_for_update(
            "Imports the CA certificates and private keys.",
            serve!(super::import, value("pem_bundle"), value(true)),
        ),
    },
    Endpoint {
        path: "config/ca",
        about: "Imports CA certificates with their private keys.",
        fields: &[BUNDLE],
        verbs: &operations_for_update(
            "Imports the CA certificates and private keys.",
            serve!(super::import, value("pem_bundle"), value(true)),
        ),
    },
    Endpoint {
        path: "root/sign-intermediate",
        about: SIGNS_AUTHORITY,
        fields: joined![SIGNING_AUTHORITY, &[ISSUER_REF]],
        verbs: &[operations_for_update(
            "Issues the certificate of an intermediate CA.",
            serve!(ca_certificates::sign_intermediate_at_root),
        )[0]
        .daily("Sign an intermediate CA")],
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign-intermediate",
        about: SIGNS_AUTHORITY,
        fields: SIGNING_AUTHORITY,
        verbs: &operations_for_update(
            "Issues the certificate of an intermediate CA.",
            serve!(ca_certificates::sign_intermediate, param(0)),
        ),
    },
    Endpoint {
        path: "root/sign-self-issued",
        about: SIGNS_ROOT,
        fields: joined![SIGNING_ROOT, &[ISSUER_REF]],
        verbs: &[operations_for_update(
            "Cross-signs a root certificate.",
            serve!(cross_sign::sign_self_issued_at_root),
        )[0]
        .sudo()],
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign-self-issued",
        about: SIGNS_ROOT,
        fields: SIGNING_ROOT,
        verbs: &[operations_for_update(
            "Cross-signs a root certificate.",
            serve!(cross_sign::sign_self_issued, param(0)),
        )[0]
        .sudo()],
    },
    Endpoint {
        path: "intermediate/cross-sign",
        about: CROSS,
        fields: AUTHORITY,
        verbs: &operations_for_update(
            "Creates a CSR for an existing key.",
            serve!(ca_certificates::generate_intermediate, value("existing")),
        ),
    },
    Endpoint {
        path: "root",
        about: "Deletes all issuers and keys.",
        fields: &[],
        verbs: &[delete("Deletes all issuers and keys.", serve!(issuers::delete_all))
            .sudo()
            .risky("All CAs of this mount and their private keys are lost.")],
    },
    Endpoint {
        path: "root/replace",
        about: "Changes the default issuer.",
        fields: &[NEXT_ISSUER],
        verbs: &[update("Sets the default issuer.", serve!(config::replace_default_issuer))
            .risky("Roles that name no issuer then sign with the new one.")
            .with_response_fields(ANY)],
    },
    Endpoint {
        path: "issuers",
        about: "The CAs of this mount, which sign its certificates.",
        fields: &[],
        verbs: &[list("Lists the issuers.", serve!(issuers::list))
            .with_response_fields(&[NAMES, INFO])
            .daily("Issuers")
            .with_item_path("issuer/{issuer_ref}")],
    },
    Endpoint {
        path: "keys",
        about: "Private keys of the issuers.",
        fields: &[],
        verbs: &[list("Lists the keys.", serve!(keys::list_keys))
            .with_response_fields(&[NAMES, INFO])
            .with_item_path("key/{key_ref}")],
    },
    Endpoint {
        path: "keys/generate/internal",
        about: "Creates a private key without an issuer.",
        fields: &[KEY_NAME, KEY_TYPE, KEY_BITS],
        verbs: &operations_for_update(
            "Creates a key and keeps its private part secret.",
            serve!(keys::generate_key, value(false)),
        ),
    },
    Endpoint {
        path: "keys/generate/exported",
        about: "Creates a private key without an issuer, and returns it.",
        fields: &[KEY_NAME, KEY_TYPE, KEY_BITS],
        verbs: &operations_for_update(
            "Creates a key and returns its private part. It is not shown again.",
            serve!(keys::generate_key, value(true)),
        ),
    },
    Endpoint {
        path: "keys/import",
        about: "Imports a private key without a certificate.",
        fields: &[BUNDLE, KEY_NAME],
        verbs: &operations_for_update("Imports the private key.", serve!(keys::import_key)),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/revoke",
        about: "Revokes an issuer, so that it issues no more certificates.",
        fields: &[],
        verbs: &[update("Revokes the issuer.", serve!(issuers::revoke, param(0)))
            .frees_space()
            .with_response_fields(ANY)
            .risky("The issuer can never issue a certificate again.")],
    },
    Endpoint {
        path: "issuer/{issuer_ref}/json",
        about: "The certificate of an issuer.",
        fields: &[],
        verbs: &[read("Returns the certificate and its chain.", serve!(fetch::read_issuer, param(0)))
            .with_response_fields(&[
                Field::new("certificate", FieldKind::Text, "The certificate, PEM.").multiline(),
                Field::new("ca_chain", FieldKind::List, "The certificate and its chain, PEM.").multiline(),
                Field::new("issuer_id", FieldKind::Text, "Id of the issuer."),
                Field::new("issuer_name", FieldKind::Text, "Name of the issuer.").main(),
            ])
            .without_authentication()],
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl",
        about: REVOKED,
        fields: &[],
        verbs: &operations_for_crl_read(serve!(fetch::read_crl, param(0), value(CrlKind::Complete))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl/delta",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &operations_for_crl_read(serve!(fetch::read_crl, param(0), value(CrlKind::Delta))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl/delta/der",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_DER,
            serve!(fetch::read_crl_file, param(0), value(CrlKind::Delta), value(false)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl/delta/pem",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &crl_file_operations(CRL_PEM, serve!(fetch::read_issuer_crl_pem, param(0), value(CrlKind::Delta))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/resign-crls",
        about: "Merges several CRLs of this issuer, which other servers made, into one.",
        fields: &[
            Field::new("crls", FieldKind::List, "The CRLs, each in PEM.").multiline().user_data(),
            NUMBER,
            BASE,
            NEXT,
            LIST_FORMAT,
        ],
        verbs: &operations_for_crl_signing(serve!(cross_sign::resign_crls, param(0))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign-revocation-list",
        about: "Signs a CRL with the given revocations.",
        fields: &[
            Field::new(
                "revoked_certs",
                FieldKind::Any,
                "Objects with serial_number, revocation_time and optional extensions.",
            )
            .user_data(),
            Field::new("extensions", FieldKind::Any, "Objects with id, critical, and value in base64."),
            NUMBER,
            BASE,
            NEXT,
            LIST_FORMAT,
        ],
        verbs: &operations_for_crl_signing(serve!(cross_sign::sign_requested_crl, param(0))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/issue/{role}",
        about: ISSUE,
        fields: ISSUING,
        verbs: &operations_for_update(
            "Creates a key and issues its certificate.",
            serve!(issue::issue, param(1), optional_param(0)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign/{role}",
        about: SIGN,
        fields: SIGNING,
        verbs: &operations_for_update(
            "Issues a certificate for a CSR.",
            serve!(issue::sign, param(1), optional_param(0)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign-verbatim",
        about: VERBATIM,
        fields: SIGNING,
        verbs: &operations_for_update(
            "Issues a certificate for a CSR, with all its names.",
            serve!(issue::sign_verbatim, optional_param(1), optional_param(0)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/sign-verbatim/{role}",
        about: VERBATIM,
        fields: SIGNING,
        verbs: &operations_for_update(
            "Issues a certificate for a CSR, with all its names.",
            serve!(issue::sign_verbatim, optional_param(1), optional_param(0)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/der",
        about: "The certificate of an issuer.",
        fields: &[],
        verbs: &certificate_file_operations(DER, serve!(fetch::read_issuer_file, param(0), value(false))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/pem",
        about: "The certificate of an issuer.",
        fields: &[],
        verbs: &certificate_file_operations(PEM, serve!(fetch::read_issuer_file, param(0), value(true))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl/der",
        about: REVOKED,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_DER,
            serve!(fetch::read_crl_file, param(0), value(CrlKind::Complete), value(false)),
        ),
    },
    Endpoint {
        path: "issuer/{issuer_ref}/crl/pem",
        about: REVOKED,
        fields: &[],
        verbs: &crl_file_operations(CRL_PEM, serve!(fetch::read_issuer_crl_pem, param(0), value(CrlKind::Complete))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}",
        about: "An issuer, by its id, by its name, or as `default`.",
        fields: &[
            ISSUER_IN_PATH,
            Field::new("issuer_name", FieldKind::Text, "Name of the issuer."),
            Field::new(
                "leaf_not_after_behavior",
                FieldKind::Text,
                "Action for a certificate that would outlive the issuer: err, truncate, permit, or \
                 always_enforce_err, which also refuses CAs and ACME orders.",
            )
            .main()
            .one_of(&["err", "truncate", "permit", "always_enforce_err"])
            .refused_with("unknown value for field `leaf_not_after_behavior`: {}"),
            Field::new(
                "usage",
                FieldKind::List,
                "Allowed uses: read-only, issuing-certificates, crl-signing, ocsp-signing.",
            )
            .main()
            .one_of(&USAGES)
            .refused_with("unable to parse specified usages: unknown usage {}"),
            Field::new(
                "manual_chain",
                FieldKind::List,
                "Issuers in the returned CA chain, starting with this one; by default found automatically.",
            ),
            Field::new(
                "revocation_signature_algorithm",
                FieldKind::Text,
                "Signature algorithm for CRLs. RSA keys have a choice, such as SHA512WithRSAPSS.",
            ),
            Field::new(
                "enable_aia_url_templating",
                FieldKind::Flag,
                "Whether the URLs contain placeholders such as {{issuer_id}}.",
            ),
            ISSUING_URLS,
            CRL_URLS,
            DELTA_URLS,
            OCSP_URLS,
        ],
        verbs: &[
            read("Returns the certificate and settings of the issuer.", serve!(issuers::read, param(0)))
                .with_response_fields(ANY),
            update(
                "Changes the issuer. Missing fields are reset to their defaults.",
                serve!(issuers::update, param(0), value(false)),
            )
            .replaces_object()
            .with_response_fields(ANY),
            patch("Changes the given fields of the issuer.", serve!(issuers::update, param(0), value(true)))
                .with_response_fields(ANY),
            delete("Deletes the issuer. Its key is kept.", serve!(issuers::delete, param(0)))
                .risky("This mount can no longer issue or revoke certificates with this CA."),
        ],
    },
    Endpoint {
        path: "key/{key_ref}",
        about: "A private key, by its id, by its name, or as `default`.",
        fields: &[KEY_IN_PATH, KEY_NAME],
        verbs: &[
            read("Returns the name and type of the key.", serve!(keys::read_key, param(0))).with_response_fields(ANY),
            update("Changes the name of the key.", serve!(keys::update_key, param(0))).with_response_fields(ANY),
            delete("Deletes the key, unless an issuer uses it.", serve!(keys::delete_key, param(0))),
        ],
    },
    settings!("issuers", "The default issuer.", setting_fields::ISSUERS),
    settings!("keys", "The default key.", setting_fields::KEYS),
    settings!(
        "urls",
        "URLs that new certificates contain.",
        &[ISSUING_URLS, CRL_URLS, DELTA_URLS, OCSP_URLS, setting_fields::TEMPLATING]
    ),
    settings!("crl", "Settings of the CRLs and of OCSP.", setting_fields::CRL),
    settings!("cluster", "URLs of this mount.", setting_fields::CLUSTER),
    settings!("acme", "Settings of all ACME directories of the mount.", setting_fields::ACME),
    settings!(
        "auto-tidy",
        "Periodic removal of expired certificates.",
        joined![setting_fields::TIDY, setting_fields::AUTO_TIDY]
    ),
    Endpoint {
        path: "roles",
        about: "Roles for issuing certificates.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the roles.", serve!(super::list_roles))
            .with_response_fields(&[NAMES])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: the names and lifetimes that its certificates may have.",
        fields: setting_fields::ROLE,
        verbs: &[
            read("Returns the role.", serve!(super::read_role, param(0))).with_response_fields(ANY),
            update("Creates or replaces the role.", serve!(super::write_role, param(0)))
                .replaces_object()
                .with_response_fields(ANY),
            patch("Changes the given fields of the role.", serve!(super::patch_role, param(0)))
                .with_response_fields(ANY),
            delete("Deletes the role.", serve!(super::delete_role, param(0))),
        ],
    },
    Endpoint {
        path: "issue/{role}",
        about: ISSUE,
        fields: joined![&[ROLE_IN_PATH], ISSUING],
        verbs: &[operations_for_update(
            "Creates a key and issues its certificate.",
            serve!(issue::issue, param(0), value(None)),
        )[0]
        .daily("Issue a certificate")],
    },
    Endpoint {
        path: "sign/{role}",
        about: SIGN,
        fields: joined![&[ROLE_IN_PATH], SIGNING],
        verbs: &[operations_for_update("Issues a certificate for a CSR.", serve!(issue::sign, param(0), value(None)))
            [0]
        .daily("Sign a CSR")],
    },
    Endpoint {
        path: "sign-verbatim",
        about: VERBATIM,
        fields: SIGNING,
        verbs: &operations_for_update(
            "Issues a certificate for a CSR, with all its names.",
            serve!(issue::sign_verbatim, optional_param(0), value(None)),
        ),
    },
    Endpoint {
        path: "sign-verbatim/{role}",
        about: VERBATIM,
        fields: SIGNING,
        verbs: &operations_for_update(
            "Issues a certificate for a CSR, with all its names.",
            serve!(issue::sign_verbatim, optional_param(0), value(None)),
        ),
    },
    Endpoint {
        path: "certs",
        about: "Issued certificates.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the serial numbers of issued certificates.", serve!(store::list))
            .with_response_fields(&[NAMES])
            .with_item_path("cert/{serial}")],
    },
    Endpoint {
        path: "certs/detailed",
        about: "Issued certificates with details.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists issued certificates with names, keys and validity.", serve!(store::list_detailed))
            .with_response_fields(&[NAMES, INFO])
            .daily("Certificates")
            .with_item_path("cert/{serial}")],
    },
    Endpoint {
        path: "certs/revoked",
        about: REVOKED,
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the serial numbers of revoked certificates.", serve!(store::list_revoked))
            .with_response_fields(&[NAMES])
            .with_item_path("cert/{serial}")],
    },
    Endpoint {
        path: "cert/{serial}",
        about: "A certificate by its serial number, or `ca`, `ca_chain` or `crl`.",
        fields: &[],
        verbs: &[read("Returns the certificate.", serve!(fetch::read_certificate, param(0)))
            .with_response_fields(&[
                Field::new("certificate", FieldKind::Text, "The certificate, PEM.").multiline(),
                Field::new("ca_chain", FieldKind::Text, "The chain, PEM; only for `ca_chain`.").multiline(),
                Field::new(
                    "revocation_time",
                    FieldKind::Integer,
                    "Revocation time, in seconds since 1970; 0 if not revoked.",
                ),
                Field::new("revocation_time_rfc3339", FieldKind::Text, "Revocation time (RFC 3339)."),
                Field::new("issuer_id", FieldKind::Text, "Id of the issuer, if the certificate is revoked."),
                Field::new("authority_key_id", FieldKind::Text, "Id of the issuer's key, in hexadecimal digits."),
            ])
            .without_authentication()],
    },
    Endpoint {
        path: "cert/{serial}/raw",
        about: "A certificate by its serial number.",
        fields: &[],
        verbs: &certificate_file_operations(DER, serve!(fetch::read_certificate_file, param(0), value(false))),
    },
    Endpoint {
        path: "cert/{serial}/raw/pem",
        about: "A certificate by its serial number.",
        fields: &[],
        verbs: &certificate_file_operations(PEM, serve!(fetch::read_certificate_file, param(0), value(true))),
    },
    Endpoint {
        path: "ca",
        about: "The certificate of the default issuer.",
        fields: &[],
        verbs: &certificate_file_operations(DER, serve!(fetch::read_default_issuer_file, value(false))),
    },
    Endpoint {
        path: "ca/pem",
        about: "The certificate of the default issuer.",
        fields: &[],
        verbs: &certificate_file_operations(PEM, serve!(fetch::read_default_issuer_file, value(true))),
    },
    Endpoint {
        path: "ca_chain",
        about: "The certificate of the default issuer, with its chain.",
        fields: &[],
        verbs: &certificate_file_operations(PEM, serve!(fetch::read_chain_file)),
    },
    Endpoint {
        path: "crl",
        about: REVOKED,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_DER,
            serve!(fetch::read_crl_file, value("default"), value(CrlKind::Complete), value(false)),
        ),
    },
    Endpoint {
        path: "crl/pem",
        about: REVOKED,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_PEM,
            serve!(fetch::read_crl_file, value("default"), value(CrlKind::Complete), value(true)),
        ),
    },
    Endpoint {
        path: "crl/delta",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_DER,
            serve!(fetch::read_crl_file, value("default"), value(CrlKind::Delta), value(false)),
        ),
    },
    Endpoint {
        path: "crl/delta/pem",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &crl_file_operations(
            CRL_PEM,
            serve!(fetch::read_crl_file, value("default"), value(CrlKind::Delta), value(true)),
        ),
    },
    Endpoint {
        path: "crl/rotate",
        about: REVOKED,
        fields: &[],
        verbs: &operations_for_crl_rotation(serve!(fetch::rotate_crls, value(CrlKind::Complete))),
    },
    Endpoint {
        path: "crl/rotate-delta",
        about: REVOKED_SINCE,
        fields: &[],
        verbs: &operations_for_crl_rotation(serve!(fetch::rotate_crls, value(CrlKind::Delta))),
    },
    Endpoint {
        path: "revoke",
        about: "Revokes a certificate.",
        fields: &[
            Field::new("serial_number", FieldKind::Text, "Serial number of the certificate.")
                .main()
                .names_from("certs"),
            Field::new("certificate", FieldKind::Text, "The certificate in PEM, instead of the serial number.")
                .multiline(),
        ],
        verbs: &[operations_for_revocation(serve!(store::revoke, value(false)))[0].daily("Revoke a certificate")],
    },
    Endpoint {
        path: "revoke-with-key",
        about: "Revokes a certificate, if the client has its private key.",
        fields: &[
            Field::new("serial_number", FieldKind::Text, "Serial number of the certificate."),
            Field::new("certificate", FieldKind::Text, "The certificate in PEM, instead of the serial number.")
                .multiline(),
            Field::new("private_key", FieldKind::Text, "Private key of the certificate, PEM.")
                .multiline()
                .required()
                .checked_by_function()
                .secret(),
        ],
        verbs: &operations_for_revocation(serve!(store::revoke, value(true))),
    },
    Endpoint {
        path: "ocsp",
        about: OCSP,
        fields: &[Field::new("req", FieldKind::Text, "The OCSP request in base64, if the body is JSON.")],
        verbs: &[update(
            "Answers an OCSP request in DER, sent as application/ocsp-request.",
            serve!(super::serve_ocsp),
        )
        .without_authentication()
        .with_file_response(OCSP_ANSWER)],
    },
    Endpoint {
        path: "ocsp/{req...}",
        about: OCSP,
        fields: &[],
        verbs: &[read("Answers an OCSP request in base64.", serve!(super::serve_ocsp_in_path, param(0)))
            .issues_credential()
            .without_authentication()
            .with_file_response(OCSP_ANSWER)],
    },
    Endpoint {
        path: "tidy",
        about: "Removes expired certificates and revocations.",
        fields: joined![
            setting_fields::TIDY,
            &[Field::new("tidy_revocation_list", FieldKind::Flag, "Old name of tidy_revoked_certs.").deprecated()]
        ],
        verbs: &[update("Starts to remove expired certificates in the background.", serve!(tidy::begin))
            .risky("The chosen kinds of expired records are removed for good.")
            .frees_space()
            .runs_in_background()],
    },
    Endpoint {
        path: "tidy-status",
        about: "State of the last tidy operation.",
        fields: &[],
        verbs: &[read("Returns the state of the last tidy operation.", serve!(tidy::status)).with_response_fields(ANY)],
    },
    Endpoint {
        path: "tidy-cancel",
        about: "Cancels the running tidy operation.",
        fields: &[],
        verbs: &[update("Cancels the running tidy operation.", serve!(tidy::cancel)).with_response_fields(ANY)],
    },
];

const fn certificate_file_operations(media: &'static str, serve: Serve) -> [OperationHandler<Serve>; 1] {
    // Without an issuer, the answer is empty.
    [read("Returns the certificate as a file.", serve)
        .without_authentication()
        .with_file_response(media)
        .may_be_empty()]
}
const fn crl_file_operations(media: &'static str, serve: Serve) -> [OperationHandler<Serve>; 1] {
    [read("Returns the CRL as a file.", serve).without_authentication().with_file_response(media).may_be_empty()]
}
const DER: &str = "application/pkix-cert";
const PEM: &str = "application/pem-certificate-chain";
const CRL_DER: &str = "application/pkix-crl";
const CRL_PEM: &str = "application/x-pem-file";

const fn operations_for_update(about: &'static str, serve: Serve) -> [OperationHandler<Serve>; 1] {
    [update(about, serve).with_response_fields(CREATED)]
}

const ROOT: &str =
    "Creates a root CA. {exported} is `internal`, `exported`, which returns the private key once, or `existing`.";
const INTERMEDIATE: &str = "Creates a CSR for an intermediate CA. {exported} is `internal`, `exported`, which returns \
                            the private key once, or `existing`.";
const SIGNS_AUTHORITY: &str = "Issues certificates for intermediate CAs.";
const ISSUE: &str = "Issues a certificate with a new key, by the rules of a role.";
const SIGN: &str = "Issues a certificate for a CSR, by the rules of a role.";
const VERBATIM: &str = "Issues a certificate with all names and extensions of a CSR, but never for a CA.";
const OCSP: &str = "Revocation status of a certificate, by OCSP (RFC 6960).";
const OCSP_ANSWER: &str = "application/ocsp-response";
const REVOKED: &str = "Revoked certificates (CRL).";
const CROSS: &str = "Creates a CSR for an existing key, so that another CA can cross-sign it.";
const REVOKED_SINCE: &str = "Certificates that were revoked since the last complete CRL (delta CRL).";
const SIGNS_ROOT: &str =
    "Cross-signs the root certificate of another CA, so that clients that trust this issuer also trust that root.";

const ANY: &[Field] = &[Field::new("*", FieldKind::Any, "All fields of the result.")];
const CREATED: &[Field] = &[
    Field::new("certificate", FieldKind::Text, "The certificate, if one was issued.").multiline(),
    Field::new("csr", FieldKind::Text, "The CSR, if one was created.").multiline(),
    Field::new("private_key", FieldKind::Text, "The private key, if it is new and may leave the server.")
        .secret()
        .multiline(),
    field_named(ANY, "*"),
];

const fn operations_for_crl_read(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [read("Returns the CRL.", serve).with_response_fields(CRL).without_authentication()]
}
const CRL: &[Field] = &[Field::new("crl", FieldKind::Text, "The CRL, PEM.").multiline()];
const fn operations_for_crl_signing(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [update("Signs the CRL and returns it. It is not stored.", serve).with_response_fields(SIGNED_LIST)]
}
const SIGNED_LIST: &[Field] = &[Field::new("crl", FieldKind::Text, "The signed CRL.").multiline()];
const fn operations_for_crl_rotation(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [read("Rebuilds the CRLs of all issuers.", serve).with_response_fields(ROTATED)]
}
const ROTATED: &[Field] = &[Field::new("success", FieldKind::Flag, "Always true.")];
const fn operations_for_revocation(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [update("Puts the certificate on the revocation list.", serve)
        .risky("Clients that check revocations refuse the certificate. This cannot be undone.")
        .with_response_fields(REVOCATION)
        .frees_space()]
}
const REVOCATION: &[Field] = &[
    Field::new("revocation_time", FieldKind::Integer, "Revocation time, in seconds since 1970."),
    Field::new("revocation_time_rfc3339", FieldKind::Text, "Revocation time (RFC 3339)."),
    Field::new("state", FieldKind::Text, "Always `revoked`."),
];

const INFO: Field = Field::new("key_info", FieldKind::Any, "Details of each entry.");

pub(super) const PATH_ALIASES: &[PathAlias] = &[
    alias("certs/detailed", "certs/").extension(),
    alias("intermediate/cross-sign", "intermediate/generate/existing").narrower(),
    alias("issuer/{issuer}/acme/new-eab", "acme/new-eab").narrower(),
    alias("issuer/{issuer}/issue/{role}", "issue/{role}"),
    alias("issuer/{issuer}/roles/{role}/acme/new-eab", "roles/{role}/acme/new-eab"),
    alias("issuer/{issuer}/sign/{role}", "sign/{role}"),
    alias("issuer/{issuer}/sign-intermediate", "root/sign-intermediate"),
    alias("issuer/{issuer}/sign-self-issued", "root/sign-self-issued"),
    alias("issuer/{issuer}/sign-verbatim", "sign-verbatim"),
    alias("issuer/{issuer}/sign-verbatim/{role}", "sign-verbatim/{role}"),
    alias("issuer/{issuer}/sign-verbatim/{role}", "issuer/{issuer}/sign-verbatim").narrower(),
    alias("issuer/{issuer}/sign-verbatim/{role}", "sign-verbatim").narrower(),
    alias("issuers/generate/intermediate/{exported}", "intermediate/generate/{exported}"),
    alias("issuers/generate/root/{exported}", "root/generate/{exported}"),
    alias("issuers/import/bundle", "config/ca"),
    alias("issuers/import/cert", "intermediate/set-signed"),
    alias("root/replace", "config/issuers"),
    alias("root/rotate/{exported}", "root/generate/{exported}"),
    alias("sign-verbatim/{role}", "sign-verbatim").narrower(),
];
