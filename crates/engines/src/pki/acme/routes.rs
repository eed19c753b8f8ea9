//! API paths of ACME. Each directory has the same paths.

use super::{AccountOperation, DirectoryOperation, account, binding};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind};

/// Paths outside of the directories.
const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "eab",
        about: "Unused secrets for external account binding.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the unused secrets by id.", serve!(binding::list)).with_response_fields(&[
            KEYS,
            Field::new("key_info", FieldKind::Any, "Type, directory and creation time of each secret."),
        ])],
    },
    Endpoint {
        path: "eab/{key_id}",
        about: "An unused secret for external account binding.",
        fields: &[],
        verbs: &[delete("Deletes the secret, so that no ACME client can use it.", serve!(binding::delete, param(0)))],
    },
    Endpoint {
        path: "acme/mgmt/account/keyid",
        about: "The ACME accounts of all directories.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the ids of the accounts.", serve!(account::list)).with_response_fields(&[KEYS])],
    },
    Endpoint {
        path: "acme/mgmt/account/keyid/{keyid}",
        about: "An ACME account.",
        fields: &[Field::new("status", FieldKind::Text, "`revoked` refuses all requests of the account.")
            .one_of(&["valid", "revoked"])
            .required()],
        verbs: &[
            read("Returns the account and its orders.", serve!(account::read, param(0))).with_response_fields(ACCOUNT),
            update("Changes the status. The account's certificates stay valid.", serve!(account::set_status, param(0)))
                .with_response_fields(ACCOUNT),
        ],
    },
];

const ACCOUNT: &[Field] = &[
    Field::new("key_id", FieldKind::Text, "Id of the account."),
    Field::new("status", FieldKind::Text, "`valid`, `deactivated` by the client, or `revoked` by an operator."),
    Field::new("contacts", FieldKind::List, "Addresses that the client has given."),
    Field::new("directory", FieldKind::Text, "ACME directory in which the account is valid."),
    Field::new("created_time", FieldKind::Text, "Creation time."),
    Field::new("revoked_time", FieldKind::Text, "Time of the revocation; empty if the account is not revoked."),
    Field::new("eab", FieldKind::Any, "The secret with which the account was bound, if any."),
    Field::new("orders", FieldKind::Any, "Up to 100 orders of the last two days; only in a read."),
];

/// Number of paths per directory.
const PATHS: usize = 13;

/// An endpoint for signed requests.
macro_rules! signed {
    ($about:literal, $front:literal, $path:literal, $step:expr) => {
        Endpoint {
            path: concat!($front, "acme/", $path),
            about: ABOUT,
            fields: JWS,
            verbs: &[update($about, serve!(super::serve, value($front), value($step), params()))
                .with_response_fields(ANY)
                .without_authentication()
                .without_envelope()],
        }
    };
}

/// All endpoints of a directory.
macro_rules! directory {
    ($front:literal) => {
        [
            Endpoint {
                path: concat!($front, "acme/directory"),
                about: ABOUT,
                fields: &[],
                verbs: &[read(
                    "Returns the URLs that an ACME client needs.",
                    serve!(super::serve, value($front), value(DirectoryOperation::Directory), params()),
                )
                .with_response_fields(ANY)
                .without_authentication()
                .without_envelope()],
            },
            Endpoint {
                path: concat!($front, "acme/new-nonce"),
                about: ABOUT,
                fields: &[],
                verbs: &[read(
                    "Returns a new nonce in the header `Replay-Nonce`.",
                    serve!(super::serve, value($front), value(DirectoryOperation::NewNonce), params()),
                )
                .without_authentication()
                .without_envelope()
                .may_be_empty()],
            },
            signed!(
                "Creates an account for the client's key, or returns the existing one.",
                $front,
                "new-account",
                DirectoryOperation::NewAccount
            ),
            signed!(
                "Creates an order for a certificate.",
                $front,
                "new-order",
                DirectoryOperation::OfAccount(AccountOperation::NewOrder)
            ),
            signed!(
                "Lists the account's orders.",
                $front,
                "orders",
                DirectoryOperation::OfAccount(AccountOperation::ListOrders)
            ),
            Endpoint {
                path: concat!($front, "acme/revoke-cert"),
                about: ABOUT,
                fields: JWS,
                verbs: &[update(
                    "Revokes a certificate.",
                    serve!(super::serve, value($front), value(DirectoryOperation::RevokeCertificate), params()),
                )
                .with_response_fields(ANY)
                .without_authentication()
                .without_envelope()
                .frees_space()],
            },
            signed!(
                "Returns, changes or deactivates the account.",
                $front,
                "account/{kid}",
                DirectoryOperation::OfAccount(AccountOperation::Update)
            ),
            signed!(
                "Returns an order.",
                $front,
                "order/{order_id}",
                DirectoryOperation::OfAccount(AccountOperation::ReadOrder)
            ),
            signed!(
                "Issues the certificate of an order.",
                $front,
                "order/{order_id}/finalize",
                DirectoryOperation::OfAccount(AccountOperation::Finalize)
            ),
            signed!(
                "Returns the certificate of an order, with its chain.",
                $front,
                "order/{order_id}/cert",
                DirectoryOperation::OfAccount(AccountOperation::Certificate)
            ),
            signed!(
                "Returns or deactivates an authorization.",
                $front,
                "authorization/{auth_id}",
                DirectoryOperation::OfAccount(AccountOperation::Authorization)
            ),
            signed!(
                "Returns a challenge, or checks it if the client is ready.",
                $front,
                "challenge/{auth_id}/{challenge_type}",
                DirectoryOperation::OfAccount(AccountOperation::Challenge)
            ),
            Endpoint {
                path: concat!($front, "acme/new-eab"),
                about: "A secret for external account binding in this directory.",
                fields: &[],
                verbs: &[update(
                    "Creates a secret. It is not shown again.",
                    serve!(super::create_account_binding, value($front), params()),
                )
                .with_response_fields(BINDING)],
            },
        ]
    };
}

const DIRECTORIES: [[Endpoint; PATHS]; 4] = [
    directory!(""),
    directory!("issuer/{issuer_ref}/"),
    directory!("roles/{role}/"),
    directory!("issuer/{issuer_ref}/roles/{role}/"),
];

/// Returns `own` followed by the endpoints of all directories.
pub(in super::super) const fn with_directory_endpoints<const ALL: usize>(own: &[Endpoint]) -> [Endpoint; ALL] {
    let mut all = [own[0]; ALL];
    let mut at = 0;
    while at < ALL {
        all[at] = if at < own.len() {
            own[at]
        } else if at < own.len() + ENDPOINTS.len() {
            ENDPOINTS[at - own.len()]
        } else {
            let of_directory = at - own.len() - ENDPOINTS.len();
            DIRECTORIES[of_directory / PATHS][of_directory % PATHS]
        };
        at += 1;
    }
    all
}

/// Number of ACME endpoints.
pub(in super::super) const COUNT: usize = ENDPOINTS.len() + DIRECTORIES.len() * PATHS;

const ANY: &[Field] = &[Field::new("*", FieldKind::Any, "Fields of the resource, as in RFC 8555.")];
const ABOUT: &str =
    "ACME (RFC 8555): issues certificates to clients that prove control of a name. Used by ACME clients.";
const JWS: &[Field] = &[
    Field::new("protected", FieldKind::Text, "Protected header of the signed request (JWS), base64url.")
        .required()
        .checked_by_function(),
    Field::new("payload", FieldKind::Text, "Payload of the request, base64url; empty to read.")
        .required()
        .checked_by_function(),
    Field::new("signature", FieldKind::Text, "Signature, base64url.").required().checked_by_function(),
];
const BINDING: &[Field] = &[
    Field::new("id", FieldKind::Text, "Id of the secret; ACME clients call it the key id."),
    Field::new("key", FieldKind::Text, "The secret, base64url."),
    Field::new("key_type", FieldKind::Text, "`hs`: a key for HMACs."),
    Field::new("acme_directory", FieldKind::Text, "ACME directory in which the secret is valid."),
    Field::new("created_on", FieldKind::Text, "Creation time."),
];
