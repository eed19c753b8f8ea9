//! The result of a login, and the trait of the auth methods that check renewals or have roles.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{BoxResult, Call, TokenParams};

/// The questions of the core about logins. Without this trait, each token may be renewed.
pub trait Logins: Sync {
    /// Returns whether the token of an earlier login may be renewed, with the limits that apply now. `remembered` is
    /// [`Login::remembered`]. A method that needs another service for this returns [`RenewalLimits::with_question`].
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits>;

    /// Returns the role that a login request names, if the method has roles. Rate limits can apply to one role.
    fn role_of_login<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Option<String>> {
        Box::pin(std::future::ready(call.request.text("role")))
    }
}

/// A caller who has logged in, and the settings of the new token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Login {
    /// Alias of the caller's entity at this mount; `None` if the method has no aliases.
    pub alias: Option<Alias>,
    /// User name in the request, if it differs from the alias. Failed logins are counted for this name, and it may be
    /// locked out.
    pub tried: Option<String>,
    /// Name of the token for display and for the audit log. The core adds the mount's path as a prefix.
    pub display_name: String,
    /// Policies of the token in addition to [`TokenParams::policies`].
    pub policies: Vec<String>,
    /// Metadata of the token, which is also in the audit log.
    pub metadata: BTreeMap<String, String>,
    /// Groups of the caller, as reported by the auth method.
    pub groups: Vec<String>,
    pub token: TokenParams,
    /// Values that the method needs for a renewal of the token, such as the name of the role.
    pub remembered: BTreeMap<String, String>,
    /// Warnings that clients show to the user.
    pub warnings: Vec<String>,
    /// Whether the token cannot be renewed.
    #[serde(default)]
    pub refuses_renewal: bool,
}

/// Name of a caller at one mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// Name that the auth method uses, such as a user name or a role id.
    pub name: String,
    /// Metadata that is stored with the alias. Templated policies can use it.
    pub metadata: BTreeMap<String, String>,
}

/// Limits of an auth method for the renewal of a token; 0 for no limit.
#[derive(Clone, Debug, Default)]
pub struct RenewalLimits {
    /// TTL after each renewal.
    pub ttl: Duration,
    /// Maximum TTL since the login.
    pub max_ttl: Duration,
    /// TTL after each renewal of a token that can be renewed forever.
    pub period: Duration,
    /// Result that a new login would have now, if the method has checked the caller again. The token is not renewed if
    /// its policies would change.
    pub login: Option<Box<Login>>,
    /// Question to another service that must be answered first. The core calls [`crate::Backend::ask`], and then asks
    /// for the renewal again with the answer in [`Call::told`].
    pub question: Option<Value>,
}

impl RenewalLimits {
    /// Returns a question that another service must answer before the renewal.
    pub fn with_question(question: Value) -> RenewalLimits {
        RenewalLimits { question: Some(question), ..RenewalLimits::default() }
    }
}
