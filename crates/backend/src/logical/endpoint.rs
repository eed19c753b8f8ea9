//! A row in a table of endpoints: a path, its operations, and the functions that serve them.
//!
//! The functions of the server's own endpoints and those of the backends have different types, so the type is a
//! parameter of the row. Help, the OpenAPI document, forwarding and audit read [`EndpointInfo`] and [`OperationSpec`], which do not
//! depend on this type.

use std::ops::Deref;

use holdfast_base::telemetry::Metric;

use super::contract::EndpointContract;
use super::pattern::{self, Params};
use super::route::{AccessRule, AuditMode, Field, OperationSpec, ResponseFormat, ServingNode, WrappingUse};
use super::{Operation, Request, Response};

#[derive(Clone, Copy)]
pub struct Endpoint<F: 'static> {
    /// Path relative to the mount; see [`pattern`].
    pub path: &'static str,
    /// Purpose of the path, in one or more sentences.
    pub about: &'static str,
    /// Fields that requests may have in the body or the query. The function sees no others. The name `*` stands
    /// for any field.
    pub fields: &'static [Field],
    /// Operations that the path supports.
    pub verbs: &'static [OperationHandler<F>],
}

/// An operation on a path, with the function that serves it.
#[derive(Clone, Copy)]
pub struct OperationHandler<F> {
    pub verb: OperationSpec,
    /// Function that serves the operation.
    pub serve: F,
}

/// An endpoint without its functions.
#[derive(Clone, Debug)]
pub struct EndpointInfo {
    /// See [`Endpoint::path`].
    pub path: &'static str,
    /// See [`Endpoint::about`].
    pub about: &'static str,
    /// See [`Endpoint::fields`].
    pub fields: &'static [Field],
    pub verbs: Vec<&'static OperationSpec>,
}

impl<F> Deref for OperationHandler<F> {
    type Target = OperationSpec;

    fn deref(&self) -> &OperationSpec {
        &self.verb
    }
}

impl<F: Copy> OperationHandler<F> {
    /// Returns an operation that needs a policy, is served by the active node, and returns no data.
    pub const fn new(operation: Operation, about: &'static str, serve: F) -> OperationHandler<F> {
        OperationHandler { verb: OperationSpec::new(operation, about), serve }
    }

    /// Refuses a field that the row does not declare. Use it where a misspelled restriction would let more callers in.
    pub const fn refusing_unknown_fields(mut self) -> Self {
        self.verb.refuses_unknown_fields = true;
        self
    }

    /// Gives the function the fields that the row does not declare, because a plugin defines them.
    pub const fn taking_other_fields(mut self) -> Self {
        self.verb.takes_other_fields = true;
        self
    }

    /// Sets the fields of the answer's `data`. The name `*` stands for any field.
    pub const fn with_response_fields(mut self, answer: &'static [Field]) -> OperationHandler<F> {
        self.verb.answer = answer;
        self
    }

    /// Allows all callers, with or without a token.
    pub const fn without_authentication(mut self) -> OperationHandler<F> {
        self.verb.access = AccessRule::Open;
        self
    }

    /// The policies of the caller must grant `sudo` on the path. This is for engines, whose paths depend on the mount; the
    /// list of the server's own paths is `policy::root_paths`, since the command line needs it too.
    pub const fn sudo(mut self) -> OperationHandler<F> {
        self.verb.access = AccessRule::Sudo;
        self
    }

    /// Marks an operation that ends a wrapping token.
    pub const fn ends_wrapping(mut self, wrapping: WrappingUse) -> OperationHandler<F> {
        self.verb.wrapping = wrapping;
        self
    }

    /// Makes policies distinguish `create` and `update` on this path.
    pub const fn distinguishes_create(mut self) -> OperationHandler<F> {
        self.verb.creates = true;
        self
    }

    /// Allows all callers with a valid token.
    pub const fn any_token(mut self) -> OperationHandler<F> {
        self.verb.access = AccessRule::AnyToken;
        self
    }

    /// Leaves the check of the policies to the function: see [`AccessRule::PerObject`].
    pub const fn checks_each_object(mut self) -> OperationHandler<F> {
        self.verb.access = AccessRule::PerObject;
        self
    }

    /// Makes the answer's data also appear at the top level.
    pub const fn with_top_level_data(mut self) -> OperationHandler<F> {
        self.verb.shape = ResponseFormat::Flat;
        self
    }

    /// Returns the data without the envelope.
    pub const fn without_envelope(mut self) -> OperationHandler<F> {
        self.verb.shape = ResponseFormat::Bare;
        self
    }

    /// Returns a file with this media type.
    pub const fn with_file_response(mut self, media: &'static str) -> OperationHandler<F> {
        self.verb.shape = ResponseFormat::File(media);
        self
    }

    /// Lets the node that gets the request serve it.
    pub const fn this_node(mut self) -> OperationHandler<F> {
        self.verb.node = ServingNode::This;
        self
    }

    /// Lets any unsealed node serve the operation.
    pub const fn any_node(mut self) -> OperationHandler<F> {
        self.verb.node = ServingNode::Any;
        self
    }

    /// Lets a node answer with its own view while the cluster has no quorum. The answer must say so, and must contain
    /// nothing that `sys/health` hides: the node cannot know whether the token was revoked.
    pub const fn without_quorum(mut self) -> OperationHandler<F> {
        self.verb.without_quorum = true;
        self
    }

    /// Lets a DR secondary serve the operation. There it can write only records of the site.
    pub const fn on_secondary(mut self) -> OperationHandler<F> {
        self.verb.on_secondary = true;
        self
    }

    /// Lets a DR secondary serve the operation to the holder of a DR operation token.
    pub const fn for_dr_operators(mut self) -> OperationHandler<F> {
        self.verb.needs_operation_token = true;
        self.on_secondary()
    }

    /// Marks an operation whose work continues after the answer: the status is 202.
    pub const fn runs_in_background(mut self) -> OperationHandler<F> {
        self.verb.runs_in_background = true;
        self
    }

    /// Marks an operation whose answer can be empty: the status is then 204.
    pub const fn may_be_empty(mut self) -> OperationHandler<F> {
        self.verb.may_be_empty = true;
        self
    }

    /// Accepts a stream of any length as the request's body.
    pub const fn with_streamed_body(mut self) -> OperationHandler<F> {
        self.verb.has_streamed_body = true;
        self
    }

    /// Raises the limit for the body of an open operation, because it has PGP keys or certificates.
    pub const fn allows_large_body(mut self) -> OperationHandler<F> {
        self.verb.allows_large_body = true;
        self
    }

    /// Allows the operation to use the reserved disk space, because it deletes data or must not wait.
    pub const fn frees_space(mut self) -> OperationHandler<F> {
        self.verb.frees_space = true;
        self
    }

    /// Marks an operation that returns a renewed token or lease instead of a new one.
    pub const fn renews(mut self) -> OperationHandler<F> {
        self.verb.renews = true;
        self
    }

    /// Sets how the operation is audited; the default is [`AuditMode::Strict`].
    pub const fn with_audit_mode(mut self, audit: AuditMode) -> OperationHandler<F> {
        self.verb.audit = audit;
        self
    }

    /// Sets the metrics that count the operation's duration.
    pub const fn with_duration_metrics(mut self, metrics: &'static [Metric]) -> OperationHandler<F> {
        self.verb.duration_metrics = metrics;
        self
    }

    /// Gives the operation a place on the mount's page in the console. The title of a list is a noun (`Roles`), and that
    /// of an action is a command (`Issue a certificate`).
    pub const fn daily(mut self, title: &'static str) -> OperationHandler<F> {
        self.verb.daily = Some(title);
        self
    }

    /// Makes the console ask first, with a sentence about the consequence. It asks before every delete anyway.
    pub const fn risky(mut self, consequence: &'static str) -> OperationHandler<F> {
        self.verb.risk = Some(consequence);
        self
    }

    /// Marks a write that resets the fields that it leaves out.
    pub const fn replaces_object(mut self) -> OperationHandler<F> {
        self.verb.replaces = true;
        self
    }

    /// Sets the row that serves the names of a list, such as `issuer/{issuer_ref}` for `issuers`.
    pub const fn with_item_path(mut self, path: &'static str) -> OperationHandler<F> {
        self.verb.item_path = Some(path);
        self
    }
}

impl EndpointInfo {
    /// Returns the operation, or `None` if the path does not support it. A create is an update.
    pub fn find_operation(&self, operation: Operation) -> Option<&'static OperationSpec> {
        let asked = if operation == Operation::Create { Operation::Update } else { operation };
        self.verbs.iter().copied().find(|verb| verb.operation == asked)
    }

    /// Returns whether `path` matches this row.
    pub fn matches_path(&self, path: &str) -> bool {
        pattern::match_params(self.path, self.find_operation(Operation::List).is_some(), path).is_some()
    }
}

impl<F> Endpoint<F> {
    /// Returns the row for the help and the OpenAPI document.
    pub fn to_info(&'static self) -> EndpointInfo {
        let verbs = self.verbs.iter().map(|served| &served.verb).collect();
        EndpointInfo { path: self.path, about: self.about, fields: self.fields, verbs }
    }

    /// Returns the operation, or `None` if the path does not support it. A create is an update.
    pub fn find_handler(&'static self, operation: Operation) -> Option<&'static OperationHandler<F>> {
        let asked = if operation == Operation::Create { Operation::Update } else { operation };
        self.verbs.iter().find(|served| served.operation == asked)
    }

    /// Returns the parameters of `path`, or `None` if `path` does not match this endpoint.
    pub fn params<'a>(&self, path: &'a str) -> Option<Params<'a>> {
        let lists = self.verbs.iter().any(|served| served.operation == Operation::List);
        pattern::matches_prefix(self.path, path).then(|| pattern::match_params(self.path, lists, path)).flatten()
    }

    pub fn contract(&self) -> EndpointContract {
        EndpointContract { path: self.path, fields: self.fields }
    }

    /// Returns the first endpoint that matches `path`.
    pub fn find<'a>(
        mut endpoints: impl Iterator<Item = &'static Endpoint<F>>,
        path: &'a str,
    ) -> Option<(&'static Endpoint<F>, Params<'a>)> {
        endpoints.find_map(|endpoint| Some((endpoint, endpoint.params(path)?)))
    }

    /// Adds the warnings about the request's fields.
    pub fn with_field_warnings(&self, request: &Request, response: Response) -> Response {
        super::route::add_field_warnings(self.contract(), request, response)
    }
}

/// Returns a read operation (GET).
pub const fn read<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::Read, about, serve)
}

/// Returns a list operation (LIST, or GET with `list=true`).
pub const fn list<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::List, about, serve)
}

/// Returns a scan operation (SCAN, or GET with `scan=true`). The row must also have a list.
pub const fn scan<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::Scan, about, serve)
}

/// Returns a create or update operation (POST or PUT).
pub const fn update<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::Update, about, serve)
}

/// Returns a patch operation (PATCH).
pub const fn patch<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::Patch, about, serve)
}

/// Returns a delete operation (DELETE).
pub const fn delete<F: Copy>(about: &'static str, serve: F) -> OperationHandler<F> {
    OperationHandler::new(Operation::Delete, about, serve)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn endpoint(path: &'static str) -> Endpoint<()> {
        Endpoint { path, about: "", fields: &[], verbs: &[] }
    }

    static ENDPOINTS: [Endpoint<()>; 6] = [
        Endpoint { verbs: &[list("", ())], ..endpoint("roles") },
        endpoint("roles/{name}"),
        endpoint("roles/{name}/id"),
        endpoint("data/{path...}"),
        endpoint("mounts/{path...}/tune"),
        endpoint("mounts/{path...}"),
    ];

    #[test]
    fn the_first_endpoint_that_fits_is_taken() {
        let found = |path| Endpoint::find(ENDPOINTS.iter(), path).map(|(found, params)| (found.path, params.concat()));
        assert_eq!(found("roles"), Some(("roles", String::new())));
        assert_eq!(found("roles/"), Some(("roles", String::new())));
        assert_eq!(found("roles/a"), Some(("roles/{name}", "a".into())));
        assert_eq!(found("roles/a/id"), Some(("roles/{name}/id", "a".into())));
        assert_eq!(found("data/a/b/"), Some(("data/{path...}", "a/b/".into())));
        assert_eq!(found("data/"), Some(("data/{path...}", String::new())));
        assert_eq!(found("mounts/a/b/tune"), Some(("mounts/{path...}/tune", "a/b".into())));
        assert_eq!(found("mounts/tune"), Some(("mounts/{path...}", "tune".into())));
        assert_eq!(found("mounts/a/"), Some(("mounts/{path...}", "a/".into())));
        for lost in ["", "role", "roles/a/", "roles/a/id/", "roles/a/b", "roles//id", "data"] {
            assert_eq!(found(lost), None, "{lost}");
        }
    }
}
