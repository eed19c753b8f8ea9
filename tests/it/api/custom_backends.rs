//! Backends of a program that embeds the server get what their descriptions ask for.

use holdfast::extension::{
    Backend, Call, Description, Effect, Endpoint, Error, ExtraBackend, Field, FieldKind, Operation, register_backends,
    serve, update,
};
use serde_json::json;

use crate::support::LocalNode;

/// An auth method that refuses each login. The value says whether it has roles and lockouts.
struct Door(bool);

impl Backend for Door {
    fn about(&self) -> &'static str {
        "Refuses logins."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        const ENDPOINTS: &[Endpoint] = &[Endpoint {
            path: "login",
            about: "A login.",
            fields: &[Field::new("role", FieldKind::Text, "Role of the login.")],
            verbs: &[update("Fails.", serve!(refuse)).without_authentication()],
        }];
        ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description { has_roles: self.0, locks_out_users: self.0, ..Description::PLAIN }
    }
}

async fn refuse(call: Call<'_>) -> Result<Effect, Error> {
    Ok(Effect::Refuse { name: call.request.text("role")?.unwrap_or_default(), error: Error::invalid("wrong") })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_auth_method_has_role_quotas_and_tuned_lockouts() {
    register_backends(&[ExtraBackend { kind: "plain-door", is_auth: true, backend: &Door(false) }]);
    register_backends(&[ExtraBackend { kind: "door", is_auth: true, backend: &Door(true) }]);
    let node = LocalNode::start().await;
    for (kind, is_accepted) in [("plain-door", false), ("door", true)] {
        node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
        let quota = json!({ "path": format!("auth/{kind}/"), "role": "slow", "rate": 1, "interval": "1h" });
        let lockout = json!({ "user_lockout_config": { "lockout_threshold": "2" } });
        for (path, data) in
            [(format!("sys/quotas/rate-limit/{kind}"), quota), (format!("sys/auth/{kind}/tune"), lockout)]
        {
            let answer = node.call(Operation::Update, &path, &node.root, data).await;
            assert_eq!(answer.is_ok(), is_accepted, "{path}: {answer:?}");
        }
    }
    let log_in = async |role: &str| {
        let error = node.call(Operation::Update, "auth/door/login", "", json!({ "role": role })).await.unwrap_err();
        error.to_string()
    };
    assert!(log_in("slow").await.contains("wrong"));
    assert!(log_in("slow").await.contains("rate limit"));
    assert!(log_in("fast").await.contains("wrong") && log_in("fast").await.contains("wrong"));
    assert!(log_in("fast").await.contains("permission denied"));
}
