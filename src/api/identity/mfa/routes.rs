//! Endpoints of second factors.

use crate::api::endpoint::{Endpoint, Serve, delete, list, read, serve, update};
use crate::api::identity::mfa::{
    delete_enforcement, delete_method, destroy_secret, generate_for, generate_own, list_enforcements, list_methods,
    read_enforcement, read_method, write_enforcement, write_method,
};
use crate::backend::fields;
use crate::logical::endpoint::Served;
use crate::logical::route::{Field, Kind};

const METHOD_FIELDS: &[Field] = &[
    Field::new("method_name", Kind::Text, "Name of the method, in addition to its id."),
    Field::new("issuer", Kind::Text, "Name that authenticator apps show with the codes."),
    Field::new("period", Kind::Duration, "Time until a code expires; 30 seconds by default."),
    Field::new("key_size", Kind::Integer, "Length of a secret in bytes; 20 by default."),
    Field::new("qr_size", Kind::Integer, "Width and height of the QR code in pixels; 0 for no QR code."),
    Field::new(
        "algorithm",
        Kind::Text,
        "Hash algorithm: SHA1 (the default; many apps support no other), SHA256 or SHA512.",
    )
    .one_of(&["SHA1", "SHA256", "SHA512"]),
    Field::new("digits", Kind::Integer, "Number of digits in a code: 6 or 8."),
    Field::new("skew", Kind::Integer, "1 to accept also the codes before and after the current one, else 0."),
    Field::new(
        "max_validation_attempts",
        Kind::Integer,
        "Number of wrong codes in a row before all codes are refused for a while.",
    ),
];
const METHOD_SHOWN: &[Field] = &[
    METHOD_FIELDS[1],
    METHOD_FIELDS[2],
    METHOD_FIELDS[3],
    METHOD_FIELDS[4],
    METHOD_FIELDS[5],
    METHOD_FIELDS[6],
    METHOD_FIELDS[7],
    METHOD_FIELDS[8],
    Field::new("id", Kind::Text, "Id of the method or rule."),
    Field::new("name", Kind::Text, "Name of the method, in addition to its id."),
    Field::new("type", Kind::Text, "Always `totp`."),
    NAMESPACE_ID,
    NAMESPACE_PATH,
];
const NAMESPACE_ID: Field = Field::new("namespace_id", Kind::Text, "Always `root`.");
const NAMESPACE_PATH: Field = Field::new("namespace_path", Kind::Text, "Always empty.");
const METHOD_ID: Field = Field::new("method_id", Kind::Text, "Id of the method.");
const ENTITY_ID: Field = Field::new("entity_id", Kind::Text, "Id of the entity.");
const SECRET: &[Field] = &[
    Field::new("url", Kind::Text, "URL with the secret for authenticator apps."),
    Field::new("barcode", Kind::Text, "The URL as a QR code: PNG in base64."),
];
const ENFORCEMENT_FIELDS: &[Field] = &[
    Field::new("mfa_method_ids", Kind::List, "Ids of the methods. A login needs one of them."),
    Field::new("auth_method_accessors", Kind::List, "Accessors of auth mounts whose logins need a second factor."),
    Field::new("auth_method_types", Kind::List, "Types of auth methods whose logins need a second factor."),
    Field::new("identity_group_ids", Kind::List, "Ids of groups whose members need a second factor."),
    Field::new("identity_entity_ids", Kind::List, "Ids of entities that need a second factor."),
];

const ENFORCEMENT_SHOWN: &[Field] = &[
    ENFORCEMENT_FIELDS[0],
    ENFORCEMENT_FIELDS[1],
    ENFORCEMENT_FIELDS[2],
    ENFORCEMENT_FIELDS[3],
    ENFORCEMENT_FIELDS[4],
    Field::new("id", Kind::Text, "Id of the method or rule."),
    Field::new("name", Kind::Text, "Name of the rule."),
    NAMESPACE_ID,
    NAMESPACE_PATH,
];

const INFO: Field = Field::new("key_info", Kind::Any, "Details of each entry by its key.");
const LIST: Served<Serve> = list("Lists the methods.", serve!(list_methods)).answers(&[fields::KEYS, INFO]);

const fn generate(serve: Serve) -> [Served<Serve>; 1] {
    [update("Creates a secret, unless the entity already has one.", serve).answers(SECRET)]
}

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint { path: "mfa/method", about: "All methods for second factors.", fields: &[], verbs: &[LIST] },
    Endpoint {
        path: "mfa/method/totp",
        about: "Methods with time-based one-time passwords (TOTP).",
        fields: METHOD_FIELDS,
        verbs: &[LIST, update("Creates a method.", serve!(write_method)).answers(&[METHOD_ID])],
    },
    Endpoint {
        path: "mfa/method/totp/generate",
        about: "Secret of the caller's entity.",
        fields: &[METHOD_ID.required()],
        verbs: &generate(serve!(generate_own)),
    },
    Endpoint {
        path: "mfa/method/totp/admin-generate",
        about: "Secret of any entity.",
        fields: &[METHOD_ID.required(), ENTITY_ID.required()],
        verbs: &generate(serve!(generate_for)),
    },
    Endpoint {
        path: "mfa/method/totp/admin-destroy",
        about: "Deletion of an entity's secret, so that a new one can be created.",
        fields: &[METHOD_ID.required(), ENTITY_ID.required()],
        verbs: &[update("Deletes the secret.", serve!(destroy_secret))],
    },
    Endpoint {
        path: "mfa/method/totp/{method_id}",
        about: "A method with time-based one-time passwords (TOTP).",
        fields: METHOD_FIELDS,
        verbs: &[
            read("Returns the method.", serve!(read_method)).answers(METHOD_SHOWN),
            update("Changes the given fields of the method. Existing secrets do not change.", serve!(write_method))
                .answers(&[METHOD_ID]),
            delete("Deletes the method.", serve!(delete_method)),
        ],
    },
    Endpoint {
        path: "mfa/method/{method_id}",
        about: "A method of any type.",
        fields: &[],
        verbs: &[read("Returns the method.", serve!(read_method)).answers(METHOD_SHOWN)],
    },
    Endpoint {
        path: "mfa/login-enforcement",
        about: "All rules for which logins need a second factor.",
        fields: &[],
        verbs: &[list("Lists the rules.", serve!(list_enforcements)).answers(&[fields::KEYS, INFO])],
    },
    Endpoint {
        path: "mfa/login-enforcement/{name}",
        about: "A rule for which logins need a second factor.",
        fields: ENFORCEMENT_FIELDS,
        verbs: &[
            read("Returns the rule.", serve!(read_enforcement)).answers(ENFORCEMENT_SHOWN),
            update("Creates the rule, or changes its given fields.", serve!(write_enforcement)),
            delete("Deletes the rule.", serve!(delete_enforcement)),
        ],
    },
];
