//! Clients that ask for a write, approve it, deny it and unwrap it in random orders. Each round has its own people and secret.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::caller::{self, Load};
use crate::cluster::http::HttpResponse;
use crate::history::approvals::{Action, ApprovalCall, ApprovalRound, Outcome};

const SHORT_TTL: Duration = Duration::from_secs(2);
const CHILD: &str = "approvers/";

/// The configuration is the number of clients.
pub type ApprovalWorkload = Load<usize, Vec<ApprovalRound>>;

type Caller = caller::Caller<usize, Vec<ApprovalRound>>;

struct Person {
    token: String,
    entity: String,
}

impl ApprovalWorkload {
    pub fn start(&self) -> Vec<JoinHandle<()>> {
        let names = (0..self.config).map(|number| format!("requester-{number}"));
        names.map(|name| tokio::spawn(self.caller(&name).run_rounds(name))).collect()
    }
}

impl Caller {
    async fn run_rounds(self, name: String) {
        for round in (0..).take_while(|_| !self.load.is_stopped()) {
            self.pause().await;
            let namespace = if self.draw.one_in(3) { CHILD } else { "" };
            if !namespace.is_empty() {
                // An earlier round may have created these.
                self.write(&format!("sys/namespaces/{}", CHILD.trim_end_matches('/')), json!({})).await;
                self.write(&format!("{CHILD}sys/mounts/secret"), json!({ "type": "kv-v2" })).await;
            }
            self.run_round(namespace, &format!("{name}-{round}")).await;
        }
    }

    /// Returns the requester, two more members of the round's group, and an outsider.
    async fn set_up(&self, namespace: &str, name: &str, ttl: Duration) -> Option<[Person; 4]> {
        let factor = json!({ "leads": { "identity": { "group_names": [name], "approvals": 2 } } });
        let policy = json!({ "path": {
            "sys/control-group/authorize": { "capabilities": ["update"] },
            format!("secret/data/{name}"): {
                "capabilities": ["create", "update"],
                "control_group": { "ttl": ttl.as_secs(), "factor": factor },
            },
        } });
        self.write(&format!("{namespace}sys/policies/acl/{name}"), json!({ "policy": policy.to_string() })).await?;
        self.write(&format!("{namespace}auth/token/roles/people"), json!({ "allowed_entity_aliases": "*" })).await?;
        let mut people = Vec::new();
        for number in 0..4 {
            let body = json!({ "policies": [name], "ttl": "24h", "entity_alias": format!("{name}-{number}") });
            let made = self.write(&format!("{namespace}auth/token/create/people"), body).await?;
            let text = |field: &str| made["auth"][field].as_str().map(str::to_string);
            people.push(Person { token: text("client_token")?, entity: text("entity_id")? });
        }
        self.write(&format!("{namespace}identity/group/name/{name}"), members(&people[..3])).await?;
        people.try_into().ok()
    }

    async fn run_round(&self, namespace: &str, name: &str) -> Option<()> {
        let ttl = if self.draw.one_in(6) { SHORT_TTL } else { Duration::from_secs(24 * 3600) };
        let people = self.set_up(namespace, name, ttl).await?;
        let (secret, data) = (format!("{namespace}secret/data/{name}"), json!({ "round": name }));
        let asked = self.call_as(&people[0].token, &secret, Some(json!({ "data": data }))).await;
        let info = asked.map(|answer| answer.body["wrap_info"].clone()).unwrap_or_default();
        let expires_ns = (ttl == SHORT_TTL).then(|| self.load.now_ns() + ttl.as_nanos() as u64);
        let mut round = ApprovalRound { name: name.into(), expires_ns, calls: Vec::new() };
        let send = async |action, person: Option<usize>, path: &str, body: Value| {
            let (begin_ns, path) = (self.load.now_ns(), format!("{namespace}{path}"));
            let answer = match person {
                Some(person) => self.call_as(&people[person].token, &path, Some(body)).await,
                None => self.call(&path, Some(body)).await,
            };
            ApprovalCall { action, outcome: outcome_of(answer), begin_ns }
        };
        let (accessor, token) = (json!({ "accessor": info["accessor"] }), json!({ "token": info["token"] }));
        let approve = |action, person| send(action, Some(person), "sys/control-group/authorize", accessor.clone());
        for _ in (0..14).take_while(|_| info.is_object() && !self.load.is_stopped()) {
            self.pause().await;
            let call = match self.draw.index(32) {
                drawn @ 0..14 => approve(Action::Approve(drawn % 2), 1 + drawn % 2).await,
                drawn @ 14..18 => approve(Action::ApproveWithoutRight, 3 * (drawn % 2)).await,
                18 => send(Action::Stop, Some(self.draw.index(3)), "sys/control-group/deny", accessor.clone()).await,
                19 if self.draw.one_in(2) => {
                    send(Action::Stop, None, "auth/token/revoke", json!({ "token": people[0].token })).await
                }
                19 => send(Action::Stop, None, &format!("identity/group/name/{name}"), members(&people[..2])).await,
                20..23 => {
                    round.calls.extend(self.read(&secret, &data).await);
                    continue;
                }
                drawn => {
                    let unwrap = |_| send(Action::Unwrap, Some(0), "sys/wrapping/unwrap", token.clone());
                    round.calls.extend(join_all((0..1 + drawn % 3).map(unwrap)).await);
                    continue;
                }
            };
            round.calls.push(call);
        }
        round.calls.extend(self.read(&secret, &data).await);
        self.load.history().push(round);
        Some(())
    }

    async fn read(&self, secret: &str, expected: &Value) -> Option<ApprovalCall> {
        let begin_ns = self.load.now_ns();
        let found = self.call(secret, None).await?.body["data"].take();
        let action = Action::Read(found["metadata"]["version"].as_u64()?, found["data"] == *expected);
        Some(ApprovalCall { action, outcome: Outcome::Done, begin_ns })
    }
}

fn members(people: &[Person]) -> Value {
    json!({ "member_entity_ids": Vec::from_iter(people.iter().map(|person| &person.entity)) })
}

fn outcome_of(answer: Option<HttpResponse>) -> Outcome {
    let Some(answer) = answer else { return Outcome::Unknown };
    let errors = answer.body["errors"].to_string();
    match answer.status {
        200..300 => Outcome::Done,
        // The node has lost its leadership between the unwrap and the request.
        400 if errors.contains("has not run") => Outcome::Unknown,
        400 | 403 if errors.contains("is spent") => Outcome::Spent,
        400 | 403 => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}
