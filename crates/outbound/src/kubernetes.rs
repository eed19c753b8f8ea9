//! What the auth method and the secrets engine of Kubernetes share.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use holdfast_base::runtime::Runtime;

/// Files of a pod with its own token and the CA certificate of the API server.
const OWN_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const OWN_CA: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

/// Returns the CA certificate and the token for an API server. Where a setting is empty, it comes from the server's own pod, if
/// `uses_pod`.
pub async fn credentials(
    runtime: &Runtime,
    ca: &str,
    token: &str,
    uses_pod: bool,
) -> (Option<Vec<u8>>, Option<String>) {
    let disk = runtime.for_server_identity().disk;
    let choose = async |given: &str, own: &str| match given {
        "" if uses_pod => disk.read(Path::new(own)).await.ok().map(Vec::from),
        "" => None,
        given => Some(given.into()),
    };
    let token = choose(token, OWN_TOKEN).await.map(|token| String::from_utf8_lossy(&token).trim().to_string());
    (choose(ca, OWN_CA).await, token)
}

/// A label selector: kubernetes.io/docs/reference/kubernetes-api/common-definitions/label-selector.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct LabelSelector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<LabelExpression>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LabelExpression {
    key: String,
    operator: Operator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Debug, Deserialize)]
enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl LabelSelector {
    pub fn parse(text: &str) -> Result<LabelSelector, String> {
        let selector: LabelSelector = serde_yaml_ng::from_str(text).map_err(|error| error.to_string())?;
        let takes_values = |one: &LabelExpression| matches!(one.operator, Operator::In | Operator::NotIn);
        if let Some(one) = selector.match_expressions.iter().find(|one| takes_values(one) == one.values.is_empty()) {
            return Err(format!(
                "for the key {:?}: In and NotIn need values, and the other operators take none",
                one.key
            ));
        }
        match selector.match_labels.is_empty() && selector.match_expressions.is_empty() {
            true => Err("it selects all namespaces: use the namespace `*` for that".into()),
            false => Ok(selector),
        }
    }

    /// Whether the selector matches these labels, which are an object of strings or null.
    pub fn matches_labels(&self, labels: &Value) -> bool {
        let label = |key: &str| labels.get(key).and_then(Value::as_str);
        let holds = |expression: &LabelExpression| {
            let found = label(&expression.key);
            let is_listed = found.is_some_and(|found| expression.values.iter().any(|value| value == found));
            match expression.operator {
                Operator::In => is_listed,
                Operator::NotIn => !is_listed,
                Operator::Exists => found.is_some(),
                Operator::DoesNotExist => found.is_none(),
            }
        };
        // `null` are the labels of a namespace that could not be read: no selector matches them.
        labels.is_object()
            && self.match_labels.iter().all(|(key, value)| label(key) == Some(value))
            && self.match_expressions.iter().all(holds)
    }
}
