//! Operations and fields of an endpoint as data. Dispatch, `?help=1`, the warnings about fields and the OpenAPI
//! document read the same row, so that they always agree.

use holdfast_base::telemetry::Metric;

use super::contract::EndpointContract;
use super::marks::{Recovery, RowScope, Subject};
use super::pattern;
use super::{Operation, Request, Response};

pub use super::pattern::Params;

/// An operation on a path. [`Operation::Update`] stands for both create and update.
#[derive(Clone, Copy, Debug)]
pub struct OperationSpec {
    pub operation: Operation,
    /// Summary of the operation, as the help and the OpenAPI document show it.
    pub about: &'static str,
    /// Fields of the answer's `data`. The name `*` stands for any field. Empty for an answer without a body.
    pub answer: &'static [Field],
    pub access: AccessRule,
    pub shape: ResponseFormat,
    pub node: ServingNode,
    /// Whether a node without a quorum answers with its own view. Otherwise nobody answers then.
    pub without_quorum: bool,
    /// Whether a DR secondary serves the operation. It refuses all others.
    pub on_secondary: bool,
    /// Whether the caller needs a DR operation token there, instead of an ordinary token.
    pub needs_operation_token: bool,
    /// Whether the work continues after the answer: the status is 202.
    pub runs_in_background: bool,
    /// Whether the answer can be empty: the status is then 204.
    pub may_be_empty: bool,
    /// Whether the request's body is a stream of any length instead of JSON.
    pub has_streamed_body: bool,
    /// Whether an open operation takes a larger body than the others, because it has PGP keys or certificates.
    pub allows_large_body: bool,
    /// Whether the operation may use the disk space that is reserved for emergencies.
    pub frees_space: bool,
    /// Whether the answer contains a renewed token or lease instead of a new one.
    pub renews: bool,
    pub wrapping: WrappingUse,
    pub creates: bool,
    pub audit: AuditMode,
    /// The setters in [`marks`](super::marks) explain the fields from here to `uses_lockouts`.
    pub scope: RowScope,
    pub subject: Option<Subject>,
    pub recovery: Option<Recovery>,
    pub rehearsal_field: Option<(&'static str, &'static str)>,
    pub is_read_only: bool,
    pub is_urgent: bool,
    pub is_inline: bool,
    pub is_journaled: bool,
    pub in_rehearsal: bool,
    pub issues_credential: bool,
    pub while_locked: bool,
    pub reads_snapshots: bool,
    pub uses_lockouts: bool,
    /// Metrics that count the duration of the operation.
    pub duration_metrics: &'static [Metric],
    /// Title in the console, if the operation is part of the daily work with its mount.
    pub daily: Option<&'static str>,
    /// Consequence that the console lets the user confirm.
    pub risk: Option<&'static str>,
    /// For a list, the path of the row that serves its names, if that is not the list's path with one more parameter.
    pub item_path: Option<&'static str>,
    /// Whether a write resets the fields that it leaves out, so that a form must send all fields.
    pub replaces: bool,
    /// Whether a secret engine or auth method refuses a field that its row does not declare, instead of ignoring it.
    pub refuses_unknown_fields: bool,
    /// Whether the function gets such fields by [`Request::other_fields`].
    pub takes_other_fields: bool,
}

/// How the requests and answers of an operation are audited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditMode {
    /// The operation starts after an audit device has accepted the request's entry. The answer is sent after a device
    /// has accepted the answer's entry.
    Strict,
    /// Like [`AuditMode::Strict`] if the caller's token is checked. Otherwise there are no entries: monitors, load
    /// balancers and other nodes send these requests all the time, and the answer contains only the node's state.
    Silent,
    /// Like [`AuditMode::Strict`], but the answer's entry goes to the devices that exist after the request, which changes
    /// them.
    Devices,
    /// Like [`AuditMode::Strict`], but the answer does not wait for its entry: it may contain the only copy of new unseal
    /// shares. Without them, nobody could unseal the cluster again.
    AnswerLater,
    /// Request and answer do not wait for the devices, and both are immediately in the server's own log. Sealing must
    /// work although an attacker has filled the audit disk. Unsealing reveals no secret, because all later requests
    /// need entries, and operators can only see what is wrong with the devices of an unsealed node.
    Later,
}

/// Who may call an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRule {
    /// Callers with a valid token whose policies allow the operation.
    Policy,
    /// Like [`AccessRule::Policy`], and the policies must grant `sudo` on the path.
    Sudo,
    /// Callers with any valid token. The request does not use up one of the token's uses. The answer contains only what
    /// the token's policies allow.
    AnyToken,
    /// All callers, with or without a token.
    Open,
    /// Callers with a valid token, unless a rule denies the path. The operation replaces many other requests, and its
    /// function checks the policies for each of them.
    PerObject,
}

/// What an operation does with a wrapping token. The wrapping token is the caller's token or the field `token`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrappingUse {
    /// The operation has nothing to do with wrapping tokens.
    None,
    /// Moves the wrapped answer to a new wrapping token.
    Rewraps,
    /// Returns the wrapped answer.
    Unwraps,
}

/// Format of an operation's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFormat {
    /// The data is in the envelope.
    Envelope,
    /// Like [`ResponseFormat::Envelope`], but the data also appears at the top level ([`Response::with_top_level_data`]).
    Flat,
    /// The data without the envelope.
    Bare,
    /// A file with this media type.
    File(&'static str),
}

/// The node that serves an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingNode {
    /// The active node.
    Active,
    /// The node that gets the request: the answer or the change is about this node.
    This,
    /// Any unsealed node: the operation writes nothing.
    Any,
}

/// A field of a request or an answer.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    pub name: &'static str,
    pub kind: FieldKind,
    /// Meaning of the field, with unit and default.
    pub about: &'static str,
    /// Whether each create or update needs the field. A field that only the first write needs is not required.
    pub required: bool,
    /// The refusal of a missing field, if that is not `missing NAME`.
    pub missing: Option<&'static str>,
    /// Whether the field is a secret, so that forms hide the input.
    pub secret: bool,
    /// The allowed values; empty if there is no fixed list.
    pub values: &'static [&'static str],
    /// The refusal of another value, if it does not name the allowed ones.
    pub refusal: Option<&'static str>,
    /// Whether the function gets an empty text, although the field has a list of values or is an option.
    pub takes_blank: bool,
    /// Whether `required` and `values` only describe the field.
    pub is_checked_by_function: bool,
    /// Whether upper and lower case are the same in the allowed values.
    pub takes_any_case: bool,
    /// Whether upper and lower case are the same in the parameter of the path that has this name.
    pub ignores_case: bool,
    /// Whether a delete obeys the option.
    pub selects_deletion: bool,
    /// See [`Field::trimmed`].
    pub is_trimmed: bool,
    /// Whether the field carries the user's data, so that the limit of its kind does not apply.
    pub user_data: bool,
    /// `Some` for a field of Vault that is not supported, with Vault's default. A write may only leave the field empty
    /// or give it this default. [`Field::about`] is then the message for other values.
    pub unsupported: Option<&'static str>,
    /// The reason why the field does nothing here: see [`no_effect!`](crate::no_effect).
    pub no_effect: Option<&'static str>,
    /// Whether the function splits a text at its commas, although the field's kind is not [`FieldKind::List`].
    pub splits_at_commas: bool,
    /// The value that applies if a request leaves the field out of a new object or an action, as a client would write it.
    pub default: Option<&'static str>,
    /// A typical value, for a field whose syntax is hard to guess.
    pub example: Option<&'static str>,
    pub prominence: Prominence,
    pub text_form: TextForm,
    /// Path of the list that has the names for this field: relative to the mount, or from the root with a first slash.
    pub names_from: Option<&'static str>,
}

/// Where a form shows a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prominence {
    /// At once.
    Main,
    /// Among the further options.
    Other,
    /// Nowhere: the field is an older name of another field, or has no effect.
    Deprecated,
}

/// How a form takes and shows the text of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextForm {
    Line,
    /// Several lines, such as PEM, SQL or a policy. Each entry of a list may contain commas.
    Multiline,
    /// The user's data in base64. A form encodes and decodes it.
    Base64,
}

/// Type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// A string.
    Text,
    /// A whole number.
    Integer,
    /// A boolean.
    Flag,
    /// Seconds as a number, or a string such as `1h30m`.
    Duration,
    /// Strings; in requests also one string with commas.
    List,
    /// An object of strings.
    Map,
    /// A time as a string (RFC 3339), or null.
    Moment,
    /// Any JSON value.
    Any,
}

impl OperationSpec {
    /// Stands for an operation that a path lacks, where only the marks count.
    pub const UNMARKED: OperationSpec = OperationSpec::new(Operation::Read, "");

    /// Returns an operation that needs a policy, is served by the active node, and returns no data.
    pub const fn new(operation: Operation, about: &'static str) -> OperationSpec {
        OperationSpec {
            operation,
            about,
            answer: &[],
            access: AccessRule::Policy,
            shape: ResponseFormat::Envelope,
            node: ServingNode::Active,
            without_quorum: false,
            on_secondary: false,
            needs_operation_token: false,
            runs_in_background: false,
            may_be_empty: false,
            has_streamed_body: false,
            allows_large_body: false,
            frees_space: matches!(operation, Operation::Delete),
            renews: false,
            wrapping: WrappingUse::None,
            creates: false,
            audit: AuditMode::Strict,
            scope: RowScope::Root,
            subject: None,
            recovery: None,
            rehearsal_field: None,
            is_read_only: false,
            is_urgent: false,
            is_inline: false,
            is_journaled: false,
            in_rehearsal: false,
            issues_credential: false,
            while_locked: false,
            reads_snapshots: false,
            uses_lockouts: false,
            duration_metrics: &[],
            daily: None,
            risk: None,
            item_path: None,
            replaces: false,
            refuses_unknown_fields: false,
            takes_other_fields: false,
        }
    }
}

impl Field {
    pub const fn new(name: &'static str, kind: FieldKind, about: &'static str) -> Field {
        Field {
            name,
            kind,
            about,
            required: false,
            missing: None,
            secret: false,
            values: &[],
            refusal: None,
            takes_blank: false,
            takes_any_case: false,
            is_checked_by_function: false,
            ignores_case: false,
            selects_deletion: false,
            is_trimmed: false,
            user_data: false,
            unsupported: None,
            no_effect: None,
            splits_at_commas: false,
            default: None,
            example: None,
            prominence: Prominence::Other,
            text_form: TextForm::Line,
            names_from: None,
        }
    }

    /// Returns a field of Vault that a write must not set, because ignoring it would drop a restriction or change a
    /// result. Help and the OpenAPI document leave it out.
    pub const fn unsupported(name: &'static str, message: &'static str) -> Field {
        Field { unsupported: Some(""), ..Field::new(name, FieldKind::Any, message) }
    }

    /// Lets a write give an unsupported field this value, which is Vault's default.
    pub const fn allow_default(mut self, default: &'static str) -> Field {
        self.unsupported = Some(default);
        self
    }

    /// Marks a field that carries the user's data. Only the limits of the body apply to it.
    pub const fn user_data(mut self) -> Field {
        self.user_data = true;
        self
    }

    /// Refuses each create or update that lacks the field, or gives it `null` or an empty value.
    pub const fn required(mut self) -> Field {
        self.required = true;
        self
    }

    /// Like [`Field::required`], with Vault's words for the refusal.
    pub const fn required_with(mut self, refusal: &'static str) -> Field {
        self.missing = Some(refusal);
        self.required()
    }

    /// Marks the field as a secret.
    pub const fn secret(mut self) -> Field {
        self.secret = true;
        self
    }

    /// Marks a parameter of the path that the function reads in lower case. Policies then ignore its case too.
    pub const fn ignores_case(mut self) -> Field {
        self.ignores_case = true;
        self
    }

    /// Marks the id of a credential or a lease, or a list of ids. The function and the policies get it without the blank space
    /// that a file leaves around it: otherwise a revocation would find nothing, and succeed. In a path, such space is refused.
    pub const fn trimmed(mut self) -> Field {
        self.is_trimmed = true;
        self
    }

    /// Marks a `version` that chooses what a delete removes. Other deletes refuse that option.
    pub const fn selects_deletion(mut self) -> Field {
        self.selects_deletion = true;
        self
    }

    /// Marks a text that the function splits at commas. A `*` in a policy's allowed value then matches no comma.
    pub const fn splits_at_commas(mut self) -> Field {
        self.splits_at_commas = true;
        self
    }

    /// Refuses all other values, including the empty text.
    pub const fn one_of(mut self, values: &'static [&'static str]) -> Field {
        self.values = values;
        self
    }

    /// Sets Vault's words for the refusal of a value that is not listed. `{}` stands for the value, and `{:?}` quotes it.
    pub const fn refused_with(mut self, refusal: &'static str) -> Field {
        self.refusal = Some(refusal);
        self
    }

    /// Also allows the empty text, which stock clients send for a field that their user has left out. Policies take it
    /// for the default, or else for the first listed value.
    pub const fn or_blank(mut self) -> Field {
        self.takes_blank = true;
        self
    }

    /// Also allows the listed values in another case. The function gets the client's spelling.
    pub const fn in_any_case(mut self) -> Field {
        self.takes_any_case = true;
        self
    }

    /// Leaves the checks to the function: a standard prescribes its refusal, or the rule depends on more than the field.
    pub const fn checked_by_function(mut self) -> Field {
        self.is_checked_by_function = true;
        self
    }

    /// Sets the default, such as `true`, `2048`, `72h` or, for a list, `a,b`. A default that is empty, false or 0 needs no
    /// statement. It applies to an action, and to a write that creates or replaces its object: see [`Request::defaults`].
    pub const fn defaults_to(mut self, value: &'static str) -> Field {
        self.default = Some(value);
        self
    }

    /// Sets a typical value. For a list it is one entry.
    pub const fn with_example(mut self, value: &'static str) -> Field {
        self.example = Some(value);
        self
    }

    /// Marks one of the few fields that a form shows at once. A required field needs no mark.
    pub const fn main(mut self) -> Field {
        self.prominence = Prominence::Main;
        self
    }

    /// Marks a field that only older clients need. Forms leave it out.
    pub const fn deprecated(mut self) -> Field {
        self.prominence = Prominence::Deprecated;
        self
    }

    /// See [`TextForm::Multiline`].
    pub const fn multiline(mut self) -> Field {
        self.text_form = TextForm::Multiline;
        self
    }

    /// See [`TextForm::Base64`].
    pub const fn base64(mut self) -> Field {
        self.text_form = TextForm::Base64;
        self
    }

    /// Names the list whose names a form suggests, such as `roles` or `/sys/policies/acl`. The console also offers a daily
    /// operation with this field on the page of each of these names.
    pub const fn names_from(mut self, list: &'static str) -> Field {
        self.names_from = Some(list);
        self
    }
}

/// Joins lists of fields into one list, at compile time.
#[macro_export]
macro_rules! joined {
    ($($fields:expr),+ $(,)?) => {{
        const LISTS: &[&[$crate::logical::route::Field]] = &[$($fields),+];
        const ALL: [$crate::logical::route::Field; $crate::logical::route::count_fields(LISTS)] =
            $crate::logical::route::join_fields(LISTS);
        &ALL
    }};
}
pub use joined;

/// Returns the field with this name. Call it in a constant, where a wrong name is an error of the compiler.
///
/// # Panics
/// If the list has no such field.
pub const fn field_named(mut fields: &[Field], name: &str) -> Field {
    while let [first, rest @ ..] = fields {
        if first.name.eq_ignore_ascii_case(name) {
            return *first;
        }
        fields = rest;
    }
    panic!("the list has no field with this name")
}

/// Returns the number of fields in all lists.
pub const fn count_fields(lists: &[&[Field]]) -> usize {
    match lists {
        [] => 0,
        [first, rest @ ..] => first.len() + count_fields(rest),
    }
}

/// Returns the fields of all lists. `N` is their [`count_fields`].
pub const fn join_fields<const N: usize>(lists: &[&[Field]]) -> [Field; N] {
    let mut all = [Field::new("", FieldKind::Any, ""); N];
    let (mut list, mut done) = (0, 0);
    while list < lists.len() {
        let mut at = 0;
        while at < lists[list].len() {
            all[done + at] = lists[list][at];
            at += 1;
        }
        (list, done) = (list + 1, done + at);
    }
    all
}

/// Adds the warnings about fields that the endpoint ignores, and about fields that the path replaces. An empty answer
/// gets no warnings.
pub(super) fn add_field_warnings(row: EndpointContract, request: &Request, mut response: Response) -> Response {
    let EndpointContract { path, fields } = row;
    let warned = response.warnings.iter().any(|warning| warning.starts_with("Endpoint "));
    if warned || is_empty_response(&response) {
        return response;
    }
    let replaced: Vec<&str> =
        field_names(request).filter(|name| pattern::param_names(path).any(|it| it == *name)).collect();
    let known = |name: &str| fields.iter().any(|field| [name, "*"].contains(&field.name));
    response = add_unknown_fields_warning(request, response, |name| replaced.contains(&name) || known(name));
    let is_ignored = |name: &&String| !request.data.contains_key(*name) && row.body_field(name).is_some();
    for name in request.misplaced.iter().filter(is_ignored) {
        response = response.warn(format!("Endpoint ignored {name} in the body: it belongs in the query"));
    }
    if !replaced.is_empty() {
        let text = "Endpoint replaced the value of these parameters with the values captured from the endpoint's path";
        response = response.warn(format!("{text}: [{}]", replaced.join(" ")));
    }
    response
}

/// Adds the warning about unknown fields. An empty answer gets no warnings.
pub fn add_unknown_fields_warning(request: &Request, response: Response, known: impl Fn(&str) -> bool) -> Response {
    let unknown: Vec<&str> = field_names(request).filter(|name| !known(name)).collect();
    match unknown.is_empty() || is_empty_response(&response) {
        true => response,
        false => response.warn(format!("Endpoint ignored these unrecognized parameters: [{}]", unknown.join(" "))),
    }
}

/// Returns whether the answer is empty: a warning would give it a body.
fn is_empty_response(response: &Response) -> bool {
    response.data.is_none() && response.auth.is_none() && response.warnings.is_empty()
}

/// Returns the names of the request's fields, except for the [`SELECTORS`].
fn field_names(request: &Request) -> impl Iterator<Item = &str> {
    request.data.keys().map(String::as_str).filter(|name| !SELECTORS.contains(name))
}

/// Parameters that select the operation or its data. No row declares them.
pub(super) const SELECTORS: [&str; 4] = ["list", "scan", "help", super::snapshot::READ_PARAMETER];
