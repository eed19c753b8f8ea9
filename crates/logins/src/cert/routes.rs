//! The endpoints of `cert`.

use super::login::log_in;
use super::role::Role;
use super::{config, crl};
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::no_effect;
use holdfast_backend::token_params::{self, OLDER_FIELDS as OLDER};

const OWN: [Field; 18] = [
    Field::new(
        "certificate",
        FieldKind::Text,
        "In PEM: CAs whose certificates may log in, or single certificates that may log in. A new role needs this.",
    )
    .main()
    .multiline()
    .user_data(),
    Field::new("display_name", FieldKind::Text, "The display name of the tokens; by default the role's name."),
    Field::new(
        "allowed_names",
        FieldKind::List,
        "Allowed names; a common name, DNS name or e-mail address of the certificate must match. `*` is any text.",
    ),
    Field::new("allowed_common_names", FieldKind::List, "Allowed common names; `*` is any text.").main(),
    Field::new("allowed_dns_sans", FieldKind::List, "Allowed DNS names; one in the certificate must match."),
    Field::new("allowed_email_sans", FieldKind::List, "Allowed e-mail addresses; one in the certificate must match."),
    Field::new("allowed_uri_sans", FieldKind::List, "Allowed URIs; one in the certificate must match."),
    Field::new("allowed_organizational_units", FieldKind::List, "Allowed organizational units; one must match."),
    Field::new(
        "required_extensions",
        FieldKind::List,
        "Extensions that the certificate must have: `OID:value` or `hex:OID:value`.",
    ),
    Field::new("allowed_metadata_extensions", FieldKind::List, "OIDs of extensions that become metadata of the token."),
    Field::new(
        "ocsp_enabled",
        FieldKind::Flag,
        "Asks the CA's OCSP service at each login and renewal whether the certificate is revoked.",
    ),
    Field::new(
        "ocsp_ca_certificates",
        FieldKind::Text,
        "Further certificates that may sign answers of the OCSP service, in PEM or base64 of PEM.",
    )
    .multiline()
    .user_data(),
    Field::new(
        "ocsp_servers_override",
        FieldKind::List,
        "URLs of OCSP services to ask instead of those in the certificate.",
    ),
    Field::new("ocsp_fail_open", FieldKind::Flag, "Allows the login if no OCSP service gives an answer."),
    Field::new(
        "ocsp_query_all_servers",
        FieldKind::Flag,
        "Asks all OCSP services, and all must confirm the certificate.",
    ),
    Field::new(
        "ocsp_this_update_max_age",
        FieldKind::Duration,
        "Maximum age of an answer of the OCSP service; 0 is the age that the answer itself allows.",
    ),
    no_effect!("ocsp_max_retries", Integer, "each login asks an OCSP service once").defaults_to("4"),
    Field::new("allowed_organizations", FieldKind::List, "Allowed organizations; one must match."),
];
const ROLE_SHOWN: &[Field] = joined![&OWN, &token_params::FIELDS];
const ROLE_FIELDS: &[Field] = joined![
    &OWN,
    &[
        Field::new("lease", FieldKind::Duration, "The oldest name of token_ttl.").deprecated(),
        Field::new("policies", FieldKind::List, "The older name of token_policies.").deprecated(),
    ],
    &token_params::FIELDS
];
const CONFIG_FIELDS: &[Field] = &[
    Field::new("disable_binding", FieldKind::Flag, "Tokens can be renewed without the certificate of their login."),
    Field::new(
        "enable_identity_alias_metadata",
        FieldKind::Flag,
        "Names and extensions of the certificate become metadata of the caller's alias.",
    ),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs in the client of a TLS connection by its certificate.",
        fields: &[Field::new(
            "name",
            FieldKind::Text,
            "The name of the role; by default the first role that accepts the certificate.",
        )],
        verbs: &[update("Returns a token.", serve!(log_in)).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "Settings of the whole mount.",
        fields: joined![
            CONFIG_FIELDS,
            &[
                no_effect!("enable_metadata_on_failures", Flag, "a failed login returns no details of its certificate"),
                no_effect!("ocsp_cache_size", Integer, "the server chooses the sizes of its caches").defaults_to("100"),
                no_effect!("role_cache_size", Integer, "the server chooses the sizes of its caches").defaults_to("200"),
            ]
        ],
        verbs: &[
            read("Returns the settings.", serve!(config::read)).with_response_fields(CONFIG_FIELDS),
            update("Changes the given settings.", serve!(config::write)),
        ],
    },
    roles::list_endpoint::<Role>("certs"),
    Endpoint {
        path: "certs/{name}",
        about: "A role: which certificates may log in, and the settings of their tokens.",
        fields: joined![
            ROLE_FIELDS,
            &[
                roles::NAME,
                field_named(&OLDER, "bound_cidrs"),
                field_named(&OLDER, "max_ttl"),
                field_named(&OLDER, "num_uses"),
                field_named(&OLDER, "period"),
                field_named(&OLDER, "ttl")
            ]
        ],
        // As in Vault, policies know only `update` here, also for a new role.
        verbs: &{
            let [read, write, delete] = roles::role_operations::<Role>(ROLE_SHOWN);
            [read, update(write.verb.about, serve!(roles::write::<Role>, param(0))), delete]
        },
    },
    Endpoint {
        path: "crls",
        about: "All lists of revoked certificates.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the revocation lists.", serve!(crl::list))
            .with_response_fields(&[KEYS])
            .daily("CRLs")],
    },
    Endpoint {
        path: "crls/{name}",
        about: "A list of revoked certificates. It holds for the certificates of the CA that signed the list.",
        fields: &[
            roles::NAME,
            Field::new("crl", FieldKind::Text, "The list in PEM.").multiline().user_data(),
            Field::new(
                "url",
                FieldKind::Text,
                "The URL of the list, instead of the list itself. The server fetches the list again every day, and when \
                 it ends.",
            ),
        ],
        verbs: &[
            read("Returns the serial numbers of the revoked certificates.", serve!(crl::read, param(0)))
                .with_response_fields(&[
                    Field::new("serials", FieldKind::Any, "An object whose names are the serial numbers."),
                    Field::new(
                        "url",
                        FieldKind::Text,
                        "The URL from which the server fetches the list, if it has one.",
                    ),
                ]),
            update("Creates or replaces the list.", serve!(crl::write, param(0))).replaces_object(),
            delete("Deletes the list.", serve!(crl::delete, param(0))),
        ],
    },
];
