//! `sys/policies/explain` and `sys/policies/who`: questions about the effect of policies.
//!
//! An answer is computed only from the policies, tokens, entities, groups and roles that its caller may read.
//! `viewer.rs` loads these records and leaves out all others, so no field of an answer can depend on them.

mod access;
mod explain;
mod holders;
mod viewer;
mod who;

pub use access::{Access, Inquiry};
pub use holders::policies_of_logins;
pub use viewer::{Subject, Viewer};
pub use who::{Grantee, GranteePage, PAGE_OBJECTS, find_grantees};

use crate::api::endpoint::{Endpoint, serve, update};
use crate::api::path_target::PathTarget;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_backend::policy::explanation::Explanation;
use holdfast_backend::policy::{self, Acl, AclRequest, Capability};

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "policies/explain",
        about: "The decision of the policies about a request, with its reason. Without `token`, `accessor`, `entity_id`, \
                `policies` and `draft` it is about the caller's token.",
        fields: &[
            PATH,
            Field::new(
                "operation",
                FieldKind::Text,
                "A capability such as read (the default), or write: create or update, by whether the object exists.",
            ),
            Field::new("parameters", FieldKind::Map, "The fields of the request."),
            Field::new("wrap_ttl", FieldKind::Duration, "The wrapping TTL of the request."),
            Field::new("token", FieldKind::Text, "The token of the request.").secret().trimmed(),
            Field::new("accessor", FieldKind::Text, "The accessor of the request's token.").trimmed(),
            Field::new("entity_id", FieldKind::Text, "The entity of the request's token.").trimmed(),
            Field::new("policies", FieldKind::List, "The policies of the request's token; `default` is not added."),
            Field::new("draft", FieldKind::Text, "The text of one more policy of that token. It is not stored.")
                .multiline()
                .user_data(),
        ],
        verbs: &[update("Explains the decision. The request is not carried out.", serve!(explain::explain))
            .in_namespaces()
            .read_only()
            .with_response_fields(&[
                Field::new("allowed", FieldKind::Any, "The decision; null if it depends on objects that are hidden."),
                COMPLETE,
                Field::new(
                    "conditional",
                    FieldKind::Flag,
                    "Whether the deciding rule restricts parameters or wrapping.",
                ),
                Field::new("path", FieldKind::Text, "The path as the policies see it."),
                Field::new("operation", FieldKind::Text, "The operation as the policies see it."),
                Field::new("reason", FieldKind::Text, "The reason as a word, such as no_rule."),
                Field::new("message", FieldKind::Text, "The reason as a sentence."),
                Field::new(
                    "rules",
                    FieldKind::Any,
                    "The rules that decided, with their policies and the sources of those.",
                ),
                Field::new("close_rules", FieldKind::Any, "Rules that almost allow a denied request, with the reason."),
            ])],
    },
    Endpoint {
        path: "policies/who",
        about: "The policies, roles, groups and entities that may use a path, also those of the namespaces above.",
        fields: &[
            Field {
                about: "The path, without /v1/. A `*` at its end stands for all paths that begin like it.",
                ..PATH
            },
            Field::new(
                "operations",
                FieldKind::List,
                "Capabilities such as read, or write; by default all operations.",
            ),
            Field::new("after", FieldKind::Text, "The field `next` of the previous page."),
            Field::new("limit", FieldKind::Integer, "Number of objects to examine, at most and by default 500."),
        ],
        verbs: &[update("Examines one page of objects, and returns those with access.", serve!(who::who))
            .in_namespaces()
            .read_only()
            .with_response_fields(&[
                Field::new("holders", FieldKind::Any, "The objects with their operations and the granting policies."),
                Field::new("next", FieldKind::Text, "The `after` of the next page; empty on the last page."),
                COMPLETE,
            ])],
    },
];

const PATH: Field = Field::new("path", FieldKind::Text, "The path, without /v1/.").required();
const COMPLETE: Field =
    Field::new("complete", FieldKind::Flag, "False if objects were left out because the caller may not read them.");

/// A kind of request that policies decide on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Action {
    operation: Operation,
    capability: Capability,
}

const CREATE: Action = Action { operation: Operation::Create, capability: Capability::Create };
const UPDATE: Action = Action { operation: Operation::Update, capability: Capability::Update };
const RECOVER: Action = Action { operation: Operation::Update, capability: Capability::Recover };

const ACTIONS: &[Action] = &[
    Action { operation: Operation::Read, capability: Capability::Read },
    Action { operation: Operation::List, capability: Capability::List },
    Action { operation: Operation::Scan, capability: Capability::Scan },
    CREATE,
    UPDATE,
    Action { operation: Operation::Patch, capability: Capability::Patch },
    Action { operation: Operation::Delete, capability: Capability::Delete },
    RECOVER,
];

/// The name for a create or an update, whichever applies.
const WRITE: &str = "write";

impl Action {
    fn parse(field: &str, name: &str) -> Result<Action> {
        ACTIONS.iter().copied().find(|action| action.name() == name).ok_or_else(|| {
            let names: Vec<&str> = ACTIONS.iter().copied().map(Action::name).collect();
            Error::field(field, &format!("expected {} or {WRITE}", names.join(", ")))
        })
    }

    fn name(self) -> &'static str {
        self.capability.name()
    }

    fn explain(self, acl: &Acl, request: &AclRequest<'_>, target: &PathTarget) -> Explanation {
        let terms = target.terms(self.operation);
        match self {
            RECOVER => acl.explain_recovery(request, &terms, target.recovery_needs_sudo(), target.aliases),
            _ => acl.explain_with_fields(request, &terms, target.fields(), target.aliases),
        }
    }
}

/// Returns the field `path` as a request with this operation would have it.
fn requested_path(request: &Request, operation: Operation) -> Result<String> {
    let given = request.text("path")?.unwrap_or_default();
    match policy::path::canonicalize(&given).map_err(|error| Error::field("path", &error.to_string()))? {
        path if path.is_empty() => Err(Error::field("path", "must not be empty")),
        path if operation.lists() => Ok(policy::path::with_trailing_slash(path)),
        path => Ok(path),
    }
}
