//! Endpoints of second factors.

use crate::api::endpoint::{Endpoint, HandlerFunctions, delete, list, read, serve, update};
use crate::api::identity::mfa::{
    delete_enforcement, delete_method, destroy_secret, generate_caller_secret, generate_entity_secret,
    list_enforcements, list_methods, read_enforcement, read_method, write_enforcement, write_method,
};
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::no_effect;

const METHOD_FIELDS: &[Field] = &[
    Field::new("method_name", FieldKind::Text, "Name of the method, in addition to its id.").main(),
    Field::new("issuer", FieldKind::Text, "Name that authenticator apps show with the codes.").main(),
    Field::new("period", FieldKind::Duration, "Time until a code expires; 30 seconds by default.").defaults_to("30s"),
    Field::new("key_size", FieldKind::Integer, "Length of a secret in bytes; 20 by default.").defaults_to("20"),
    Field::new("qr_size", FieldKind::Integer, "Width and height of the QR code in pixels; 0 for no QR code.")
        .defaults_to("200"),
    Field::new(
        "algorithm",
        FieldKind::Text,
        "Hash algorithm: SHA1 (the default; many apps support no other), SHA256 or SHA512.",
    )
    .defaults_to("SHA1")
    .one_of(&["SHA1", "SHA256", "SHA512"])
    .or_blank(),
    Field::new("digits", FieldKind::Integer, "Number of digits in a code: 6 or 8.").defaults_to("6"),
    Field::new("skew", FieldKind::Integer, "1 to accept also the codes before and after the current one, else 0.")
        .defaults_to("1"),
    Field::new(
        "max_validation_attempts",
        FieldKind::Integer,
        "Number of wrong codes in a row before all codes are refused for a while.",
    )
    .defaults_to("5"),
    no_effect!("enable_self_enrollment", Flag, "a user without a secret cannot log in, so generate one first"),
];
const METHOD_SHOWN: &[Field] = &[
    field_named(METHOD_FIELDS, "issuer"),
    field_named(METHOD_FIELDS, "period"),
    field_named(METHOD_FIELDS, "key_size"),
    field_named(METHOD_FIELDS, "qr_size"),
    field_named(METHOD_FIELDS, "algorithm"),
    field_named(METHOD_FIELDS, "digits"),
    field_named(METHOD_FIELDS, "skew"),
    field_named(METHOD_FIELDS, "max_validation_attempts"),
    Field::new("id", FieldKind::Text, "Id of the method or rule."),
    Field::new("name", FieldKind::Text, "Name of the method, in addition to its id."),
    Field::new("type", FieldKind::Text, "Always `totp`."),
    NAMESPACE_ID,
    NAMESPACE_PATH,
];
const NAMESPACE_ID: Field = Field::new("namespace_id", FieldKind::Text, "Id of the namespace.");
const NAMESPACE_PATH: Field =
    Field::new("namespace_path", FieldKind::Text, "Path of the namespace; empty for the root.");
const METHOD_ID: Field = Field::new("method_id", FieldKind::Text, "Id of the method.").trimmed();
const ENTITY_ID: Field = Field::new("entity_id", FieldKind::Text, "Id of the entity.").trimmed();
const SECRET: &[Field] = &[
    Field::new("url", FieldKind::Text, "URL with the secret for authenticator apps.").secret(),
    Field::new("barcode", FieldKind::Text, "The URL as a QR code: PNG in base64.").secret(),
];
const ENFORCEMENT_FIELDS: &[Field] = &[
    Field::new("mfa_method_ids", FieldKind::List, "Ids of the methods. A login needs one of them.")
        .names_from("mfa/method"),
    Field::new("auth_method_accessors", FieldKind::List, "Accessors of auth mounts whose logins need a second factor."),
    Field::new("auth_method_types", FieldKind::List, "Types of auth methods whose logins need a second factor."),
    Field::new("identity_group_ids", FieldKind::List, "Ids of groups whose members need a second factor."),
    Field::new("identity_entity_ids", FieldKind::List, "Ids of entities that need a second factor."),
];

const ENFORCEMENT_SHOWN: &[Field] = joined![
    ENFORCEMENT_FIELDS,
    &[
        Field::new("id", FieldKind::Text, "Id of the method or rule."),
        Field::new("name", FieldKind::Text, "Name of the rule."),
        NAMESPACE_ID,
        NAMESPACE_PATH,
    ]
];

const INFO: Field = Field::new("key_info", FieldKind::Any, "Details of each entry by its key.");
const LIST: OperationHandler<HandlerFunctions> =
    list("Lists the methods.", serve!(list_methods)).with_response_fields(&[fields::KEYS, INFO]);

const fn generate_secret_operations(serve: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [update("Creates a secret, unless the entity already has one.", serve).with_response_fields(SECRET)]
}

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint { path: "mfa/method", about: "All methods for second factors.", fields: &[], verbs: &[LIST] },
    Endpoint {
        path: "mfa/method/totp",
        about: "Methods with time-based one-time passwords (TOTP).",
        fields: METHOD_FIELDS,
        verbs: &[LIST, update("Creates a method.", serve!(write_method)).with_response_fields(&[METHOD_ID])],
    },
    Endpoint {
        path: "mfa/method/totp/generate",
        about: "Secret of the caller's entity.",
        fields: &[METHOD_ID.required()],
        verbs: &generate_secret_operations(serve!(generate_caller_secret)),
    },
    Endpoint {
        path: "mfa/method/totp/admin-generate",
        about: "Secret of any entity.",
        fields: &[METHOD_ID.required(), ENTITY_ID.required()],
        verbs: &generate_secret_operations(serve!(generate_entity_secret)),
    },
    Endpoint {
        path: "mfa/method/totp/admin-destroy",
        about: "Deletion of an entity's secret, so that a new one can be created.",
        fields: &[METHOD_ID.required(), ENTITY_ID.required()],
        verbs: &[update("Deletes the secret.", serve!(destroy_secret))
            .risky("The entity cannot pass this second factor until it has a new secret.")],
    },
    Endpoint {
        path: "mfa/method/totp/{method_id}",
        about: "A method with time-based one-time passwords (TOTP).",
        fields: METHOD_FIELDS,
        verbs: &[
            read("Returns the method.", serve!(read_method)).with_response_fields(METHOD_SHOWN),
            update("Changes the given fields of the method. Existing secrets do not change.", serve!(write_method))
                .with_response_fields(&[METHOD_ID]),
            delete("Deletes the method.", serve!(delete_method)),
        ],
    },
    Endpoint {
        path: "mfa/method/{method_id}",
        about: "A method of any type.",
        fields: &[],
        verbs: &[read("Returns the method.", serve!(read_method)).with_response_fields(METHOD_SHOWN)],
    },
    Endpoint {
        path: "mfa/login-enforcement",
        about: "All rules for which logins need a second factor.",
        fields: &[],
        verbs: &[list("Lists the rules.", serve!(list_enforcements)).with_response_fields(&[fields::KEYS, INFO])],
    },
    Endpoint {
        path: "mfa/login-enforcement/{name}",
        about: "A rule for which logins need a second factor.",
        fields: ENFORCEMENT_FIELDS,
        verbs: &[
            read("Returns the rule.", serve!(read_enforcement)).with_response_fields(ENFORCEMENT_SHOWN),
            update("Creates the rule, or changes its given fields.", serve!(write_enforcement)),
            delete("Deletes the rule.", serve!(delete_enforcement)),
        ],
    },
];
