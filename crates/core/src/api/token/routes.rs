//! All paths of the token mount, with their fields and answers.

use crate::api::endpoint::{Endpoint, Subject, delete, list, read, serve, update};
use crate::api::token::{create, lookup, renew, revoke, roles, tidy};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_base::telemetry::Metric;

const TOKEN: Field = Field::new("token", FieldKind::Text, "The token.").secret().trimmed();

const ACCESSOR: Field = Field::new("accessor", FieldKind::Text, "Accessor of the token.")
    .trimmed()
    .required_with("1 error occurred:\n\t* missing accessor\n\n");

const ROLE_NAME: Field = Field::new("role_name", FieldKind::Text, "Name of the role.").names_from("roles");

const INCREMENT: Field =
    Field::new("increment", FieldKind::Duration, "Requested TTL from now on; by default the same as the last time.");

const CREATE: &[Field] = &[
    Field::new("policies", FieldKind::List, "Policies of the new token; by default those of the caller's token.")
        .main()
        .names_from("/sys/policies/acl"),
    Field::new("no_default_policy", FieldKind::Flag, "Whether to omit the policy `default`."),
    Field::new("ttl", FieldKind::Duration, "TTL of the token until its first renewal; by default that of the mount.")
        .main(),
    Field::new("lease", FieldKind::Duration, "Older name of `ttl`.").deprecated(),
    Field::new("explicit_max_ttl", FieldKind::Duration, "Maximum TTL of the token, including all renewals."),
    Field::new(
        "period",
        FieldKind::Duration,
        "TTL after each renewal. A token with a period can be renewed forever. Needs sudo.",
    ),
    RENEWABLE,
    Field::new(
        "num_uses",
        FieldKind::Integer,
        "Number of requests that the token allows; 0, the default, for no limit.",
    ),
    Field::new("type", FieldKind::Text, "Type of the token: service or batch.")
        .one_of(&["service", "batch"])
        .or_blank()
        .refused_with("invalid 'token_type' value"),
    Field::new("display_name", FieldKind::Text, "Name of the token for display.").main(),
    Field::new("meta", FieldKind::Map, "Metadata of the token, which is also in the audit log."),
    Field::new(
        "no_parent",
        FieldKind::Flag,
        "Whether the token stays valid after the end of the caller's token. Needs sudo.",
    ),
    Field::new("id", FieldKind::Text, "The token itself, instead of a random one. Needs sudo.").secret().trimmed(),
    Field::new(
        "entity_alias",
        FieldKind::Text,
        "Alias of the entity that the token gets; only with a role that allows it.",
    ),
];

const SHOWN: &[Field] = &[
    Field::new("accessor", FieldKind::Text, "Accessor of the token; empty for a batch token."),
    Field::new(
        "bound_cidrs",
        FieldKind::List,
        "Address blocks from which the token can be used; missing if there is no limit.",
    ),
    Field::new("creation_time", FieldKind::Integer, "When the token was created, in seconds since 1970."),
    Field::new("creation_ttl", FieldKind::Integer, "TTL of the token when it was created, in seconds; 0 for no end."),
    Field::new("display_name", FieldKind::Text, "Name of the token for display."),
    Field::new("entity_id", FieldKind::Text, "Id of the token's entity."),
    Field::new("expire_time", FieldKind::Moment, "When the token expires (RFC 3339); null for never."),
    Field::new(
        "explicit_max_ttl",
        FieldKind::Integer,
        "Maximum TTL of the token in seconds; 0 if it has no maximum of its own.",
    ),
    Field::new("id", FieldKind::Text, "The token; empty in a lookup by accessor."),
    Field::new(
        "external_namespace_policies",
        FieldKind::Any,
        "Policies through the groups of namespaces below, by the id of the namespace; missing if there are none.",
    ),
    Field::new("namespace_path", FieldKind::Text, "Path of the token's namespace; missing for the root."),
    Field::new(
        "identity_policies",
        FieldKind::List,
        "Policies that the token has through its entity and groups; missing if there are none.",
    ),
    Field::new("issue_time", FieldKind::Text, "When the token was created (RFC 3339)."),
    Field::new("last_renewal", FieldKind::Text, "When the token was last renewed (RFC 3339); missing if it never was."),
    Field::new("last_renewal_time", FieldKind::Integer, "When the token was last renewed, in seconds since 1970."),
    Field::new("meta", FieldKind::Map, "Metadata of the token; null if there is none."),
    Field::new("num_uses", FieldKind::Integer, "Number of requests left; 0 for no limit, -1 during the last one."),
    Field::new("orphan", FieldKind::Flag, "Whether the token has no parent."),
    Field::new("path", FieldKind::Text, "Path of the request that created the token."),
    Field::new("period", FieldKind::Integer, "Period of the token in seconds; missing if it has none of its own."),
    Field::new("policies", FieldKind::List, "Policies of the token."),
    Field::new("renewable", FieldKind::Flag, "Whether the token can be renewed."),
    Field::new("role", FieldKind::Text, "Role that created the token; missing if there was none."),
    Field::new("ttl", FieldKind::Integer, "Seconds until the token expires; 0 for never."),
    Field::new("type", FieldKind::Text, "Type of the token: service or batch."),
];

const ROLE: &[Field] = &[
    Field::new("allowed_policies", FieldKind::List, "Policies that tokens may have, instead of those of the caller.")
        .main()
        .names_from("/sys/policies/acl"),
    Field::new(
        "allowed_policies_glob",
        FieldKind::List,
        "Patterns of policies that tokens may have; `*` matches any text.",
    ),
    Field::new("disallowed_policies", FieldKind::List, "Policies that tokens must not have.")
        .names_from("/sys/policies/acl"),
    Field::new(
        "disallowed_policies_glob",
        FieldKind::List,
        "Patterns of policies that tokens must not have; `*` matches any text.",
    ),
    Field::new("orphan", FieldKind::Flag, "Whether tokens have no parent; false by default.").main(),
    Field::new("renewable", FieldKind::Flag, "Whether tokens can be renewed; true by default.").defaults_to("true"),
    Field::new("path_suffix", FieldKind::Text, "Suffix for the `path` of tokens."),
    Field::new("allowed_entity_aliases", FieldKind::List, "Patterns of entity aliases that tokens can be created for."),
    Field::new(
        "token_bound_cidrs",
        FieldKind::List,
        "Address blocks from which tokens can be used; empty for no limit.",
    ),
    Field::new(
        "token_explicit_max_ttl",
        FieldKind::Duration,
        "Maximum TTL of tokens, including all renewals; 0 for no maximum.",
    ),
    Field::new(
        "token_period",
        FieldKind::Duration,
        "TTL after each renewal. Tokens with a period can be renewed forever. 0 for no period.",
    )
    .main(),
    Field::new("token_num_uses", FieldKind::Integer, "Number of requests that each token allows; 0 for no limit."),
    Field::new(
        "token_no_default_policy",
        FieldKind::Flag,
        "Whether tokens get the policy `default` only if a request names it.",
    ),
    Field::new("token_type", FieldKind::Text, "Type of the tokens: service, batch, default-service or default-batch.")
        .defaults_to("default-service")
        .one_of(&["service", "batch", "default-service", "default-batch"])
        .refused_with("invalid 'token_type' value {:?}"),
    Field::new("bound_cidrs", FieldKind::List, "Older name of `token_bound_cidrs`.").deprecated(),
    Field::new("explicit_max_ttl", FieldKind::Duration, "Older name of `token_explicit_max_ttl`.").deprecated(),
    Field::new("period", FieldKind::Duration, "Older name of `token_period`.").deprecated(),
];

const ROLE_SHOWN: &[Field] = &[
    Field::new("name", FieldKind::Text, "Name of the role."),
    Field::new("allowed_policies", FieldKind::List, "Policies that tokens may have."),
    Field::new("allowed_policies_glob", FieldKind::List, "Patterns of policies that tokens may have."),
    Field::new("disallowed_policies", FieldKind::List, "Policies that tokens must not have."),
    Field::new("disallowed_policies_glob", FieldKind::List, "Patterns of policies that tokens must not have."),
    Field::new("orphan", FieldKind::Flag, "Whether tokens have no parent."),
    Field::new("renewable", FieldKind::Flag, "Whether tokens can be renewed."),
    Field::new("path_suffix", FieldKind::Text, "Suffix for the `path` of tokens."),
    Field::new(
        "allowed_entity_aliases",
        FieldKind::Any,
        "Patterns of entity aliases that tokens can be created for; null if never set.",
    ),
    Field::new(
        "token_bound_cidrs",
        FieldKind::List,
        "Address blocks from which tokens can be used; missing if there is no limit.",
    ),
    Field::new("token_explicit_max_ttl", FieldKind::Integer, "Maximum TTL of tokens in seconds."),
    Field::new("token_period", FieldKind::Integer, "Period of tokens in seconds."),
    Field::new(
        "token_num_uses",
        FieldKind::Integer,
        "Number of requests that each token allows; missing if there is no limit.",
    ),
    Field::new(
        "token_no_default_policy",
        FieldKind::Flag,
        "Whether tokens get the policy `default` only if a request names it.",
    ),
    Field::new("token_type", FieldKind::Text, "Type of the tokens."),
    Field::new(
        "bound_cidrs",
        FieldKind::List,
        "Same as `token_bound_cidrs` if it was set by this older name; otherwise missing.",
    ),
    Field::new(
        "explicit_max_ttl",
        FieldKind::Integer,
        "Same as `token_explicit_max_ttl` if it was set by this older name, else 0.",
    ),
    Field::new("period", FieldKind::Integer, "Same as `token_period` if it was set by this older name, else 0."),
];

const ENDS_TREE: &str = "The token, the tokens that it has created, and their leases end at once.";
const ENDS_TOKEN: &str = "The token and its leases end at once.";

const LOOKUP: &[Metric] = &[Metric::TokenLookup, Metric::LeaseFetchByToken];
const REVOKE: &[Metric] = &[Metric::TokenRevokeTree, Metric::LeaseRevokeByToken];
const REVOKE_ORPHAN: &[Metric] = &[Metric::TokenRevoke, Metric::LeaseRevokeByToken];
const KEYS: &[Field] = &[Field::new("keys", FieldKind::List, "The names or accessors.")];

/// Requests that create or renew a token return `auth` instead of `data`.
pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "create",
        about: "Creation of a token that is a child of the caller's token.",
        fields: CREATE,
        verbs: &[update("Creates a child of the caller's token.", serve!(create::create, value(false)))
            .in_rehearsal()
            .inline()
            .daily("Create a token")],
    },
    Endpoint {
        path: "create-orphan",
        about: "Creation of a token without a parent, which stays valid after the end of the caller's token.",
        fields: CREATE,
        verbs: &[update("Creates a token without a parent.", serve!(create::create, value(true)))
            .in_rehearsal()
            .inline()],
    },
    Endpoint {
        path: "create/{role_name}",
        about: "Creation of a token with the properties of a role.",
        fields: joined![&[ROLE_NAME], CREATE],
        verbs: &[update("Creates a token with the role.", serve!(create::create, value(false)))
            .in_rehearsal()
            .daily("Create a token with a role")],
    },
    Endpoint {
        path: "lookup",
        about: "Properties of a token; by default of the caller's token.",
        fields: &[TOKEN],
        verbs: &[
            read("Returns the properties of the token.", serve!(lookup::lookup))
                .acts_on(Subject::Token)
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
            update("Returns the properties of the token.", serve!(lookup::lookup))
                .acts_on(Subject::Token)
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
        ],
    },
    Endpoint {
        path: "lookup/{token}",
        about: "Like `lookup`, but with the token in the path, which other systems may log.",
        fields: &[],
        verbs: &[
            read("Returns the properties of the token.", serve!(lookup::lookup))
                .acts_on(Subject::Token)
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
            update("Returns the properties of the token.", serve!(lookup::lookup))
                .acts_on(Subject::Token)
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
        ],
    },
    Endpoint {
        path: "lookup-self",
        about: "Properties of the caller's token.",
        fields: &[TOKEN],
        verbs: &[
            read("Returns the properties of the caller's token.", serve!(lookup::lookup_self))
                .acts_on(Subject::OwnToken)
                .inline()
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
            update("Returns the properties of the caller's token.", serve!(lookup::lookup_self))
                .acts_on(Subject::OwnToken)
                .with_response_fields(SHOWN)
                .with_duration_metrics(LOOKUP)
                .any_node(),
        ],
    },
    Endpoint {
        path: "lookup-accessor",
        about: "Properties of the token with an accessor, without the token itself.",
        fields: &[ACCESSOR],
        verbs: &[update("Returns the properties of the token with this accessor.", serve!(lookup::lookup_accessor))
            .with_response_fields(SHOWN)
            .with_duration_metrics(LOOKUP)
            .any_node()],
    },
    Endpoint {
        path: "lookup-accessor/{accessor}",
        about: "Like `lookup-accessor`, but with the accessor in the path.",
        fields: &[],
        verbs: &[update("Returns the properties of the token with this accessor.", serve!(lookup::lookup_accessor))
            .with_response_fields(SHOWN)
            .with_duration_metrics(LOOKUP)
            .any_node()],
    },
    Endpoint {
        path: "renew",
        about: "Renewal of a token.",
        fields: &[TOKEN.required_with(super::NO_TOKEN), INCREMENT],
        verbs: &[update("Renews the token.", serve!(renew::renew))
            .acts_on(Subject::Token)
            .renews()
            .with_duration_metrics(&[Metric::LeaseRenewToken])],
    },
    Endpoint {
        path: "renew/{token}",
        about: "Like `renew`, but with the token in the path, which other systems may log.",
        fields: &[INCREMENT],
        verbs: &[update("Renews the token.", serve!(renew::renew))
            .acts_on(Subject::Token)
            .renews()
            .with_duration_metrics(&[Metric::LeaseRenewToken])],
    },
    Endpoint {
        path: "renew-self",
        about: "Renewal of the caller's token.",
        fields: &[Field::new("token", FieldKind::Text, "Ignored."), INCREMENT],
        verbs: &[update("Renews the caller's token.", serve!(renew::renew_self))
            .in_rehearsal()
            .acts_on(Subject::OwnToken)
            .renews()
            .with_duration_metrics(&[Metric::LeaseRenewToken])],
    },
    Endpoint {
        path: "renew-accessor",
        about: "Renewal of the token with an accessor. The answer does not contain the token.",
        fields: &[ACCESSOR, INCREMENT],
        verbs: &[update("Renews the token with this accessor.", serve!(renew::renew_accessor))
            .renews()
            .with_duration_metrics(&[Metric::LeaseRenewToken])],
    },
    Endpoint {
        path: "revoke",
        about: "Revocation of a token and its descendants.",
        fields: &[TOKEN.required_with(super::NO_TOKEN)],
        verbs: &[update("Revokes the token and its descendants.", serve!(revoke::revoke))
            .acts_on(Subject::Token)
            .urgent()
            .risky(ENDS_TREE)
            .frees_space()
            .with_duration_metrics(REVOKE)],
    },
    Endpoint {
        path: "revoke/{token}",
        about: "Like `revoke`, but with the token in the path, which other systems may log.",
        fields: &[],
        verbs: &[update("Revokes the token and its descendants.", serve!(revoke::revoke))
            .acts_on(Subject::Token)
            .urgent()
            .risky(ENDS_TREE)
            .frees_space()
            .with_duration_metrics(REVOKE)],
    },
    Endpoint {
        path: "revoke-self",
        about: "Revocation of the caller's token and its descendants.",
        fields: &[],
        verbs: &[update("Revokes the caller's token and its descendants.", serve!(revoke::revoke_self))
            .in_rehearsal()
            .acts_on(Subject::OwnToken)
            .urgent()
            .risky(ENDS_TREE)
            .frees_space()
            .with_duration_metrics(REVOKE)],
    },
    Endpoint {
        path: "revoke-accessor",
        about: "Revocation of the token with an accessor, and its descendants.",
        fields: &[ACCESSOR],
        verbs: &[update("Revokes the token with this accessor, and its descendants.", serve!(revoke::revoke_accessor))
            .urgent()
            .risky(ENDS_TREE)
            .frees_space()
            .with_duration_metrics(REVOKE)],
    },
    Endpoint {
        path: "revoke-accessor/{accessor}",
        about: "Like `revoke-accessor`, but with the accessor in the path.",
        fields: &[],
        verbs: &[update("Revokes the token with this accessor, and its descendants.", serve!(revoke::revoke_accessor))
            .urgent()
            .risky(ENDS_TREE)
            .frees_space()
            .with_duration_metrics(REVOKE)],
    },
    Endpoint {
        path: "revoke-orphan",
        about: "Revocation of a token without its children, which become orphans. Needs sudo.",
        fields: &[TOKEN.required_with(super::NO_TOKEN)],
        verbs: &[update("Revokes the token without its children.", serve!(revoke::revoke_orphan))
            .acts_on(Subject::Token)
            .urgent()
            .risky(ENDS_TOKEN)
            .frees_space()
            .with_duration_metrics(REVOKE_ORPHAN)],
    },
    Endpoint {
        path: "revoke-orphan/{token}",
        about: "Like `revoke-orphan`, but with the token in the path, which other systems may log.",
        fields: &[],
        verbs: &[update("Revokes the token without its children.", serve!(revoke::revoke_orphan))
            .acts_on(Subject::Token)
            .urgent()
            .risky(ENDS_TOKEN)
            .frees_space()
            .with_duration_metrics(REVOKE_ORPHAN)],
    },
    Endpoint {
        path: "accessors",
        about: "Accessors of all tokens. Needs sudo.",
        fields: &[],
        verbs: &[list("Lists the accessors of all tokens.", serve!(lookup::list_accessors)).with_response_fields(KEYS)],
    },
    Endpoint {
        path: "list",
        about: "Service tokens with their properties, without their ids. The caller needs the rights to list \
                `accessors`, which needs sudo, and to call `lookup-accessor`.",
        fields: super::list::FIELDS,
        verbs: &[read("Returns the next tokens that match all given fields.", serve!(super::list::list_tokens))
            .checks_each_object()
            .with_response_fields(super::list::ANSWER)],
    },
    Endpoint {
        path: "roles",
        about: "Names of all token roles.",
        fields: &[],
        verbs: &[list("Lists the names of the roles.", serve!(roles::list_roles))
            .with_response_fields(KEYS)
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{role_name}",
        about: "A token role, which defines the properties of the tokens that it creates.",
        fields: ROLE,
        verbs: &[
            read("Returns the role.", serve!(roles::read_role)).with_response_fields(ROLE_SHOWN),
            update("Creates the role, or changes its given fields.", serve!(roles::write_role)).distinguishes_create(),
            delete("Deletes the role.", serve!(roles::delete_role)),
        ],
    },
    Endpoint {
        path: "tidy",
        about: "Cleanup of the indexes of tokens. Not needed in normal use.",
        fields: &[],
        verbs: &[update("Starts to remove unused entries from the indexes of tokens.", serve!(tidy::tidy))
            .frees_space()
            .runs_in_background()],
    },
];
const RENEWABLE: Field =
    Field::new("renewable", FieldKind::Flag, "Whether the token can be renewed; true by default.").defaults_to("true");
