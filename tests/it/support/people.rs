//! Tokens with entities, and the reports about them.

use holdfast_backend::logical::{Error, Operation};
use serde_json::{Value, json};

use super::LocalNode;

pub struct Person {
    pub token: String,
    pub entity: String,
}

impl LocalNode {
    /// Returns a token with these policies and no other, for the entity of this name. `namespace` is empty or ends with a slash.
    pub async fn person(&self, namespace: &str, name: &str, policies: &[&str]) -> Person {
        self.write(&format!("{namespace}auth/token/roles/people"), json!({ "allowed_entity_aliases": "*" })).await;
        // An empty list would stand for the policies of the root token.
        let policies = [policies, &["absent"]].concat();
        let body =
            json!({ "policies": policies, "no_default_policy": true, "entity_alias": name, "display_name": name });
        let made =
            self.call(Operation::Update, &format!("{namespace}auth/token/create/people"), &self.root, body).await;
        let auth = made.expect("an answer").auth.expect("a token");
        self.write(&format!("{namespace}identity/entity/id/{}", auth.entity_id), json!({ "name": name })).await;
        Person { token: auth.client_token, entity: auth.entity_id }
    }

    /// Replaces the members of a group. `path` is the group's path in the API.
    pub async fn set_members(&self, path: &str, members: &[&Person]) -> Value {
        self.write(path, json!({ "member_entity_ids": Vec::from_iter(members.iter().map(|it| &it.entity)) })).await
    }

    /// Sends a request, and returns the answer's data.
    pub async fn data(&self, operation: Operation, path: &str, token: &str, body: Value) -> Result<Value, Error> {
        Ok(self.call(operation, path, token, body).await?.data.map_or(Value::Null, Value::Object))
    }

    /// Returns the last page of a report with the rows of all pages. It is complete if all pages are.
    pub async fn report(&self, token: &str, path: &str, mut query: Value) -> Value {
        let (mut rows, mut is_complete) = (Vec::new(), true);
        loop {
            let mut page = self.data(Operation::Read, path, token, query.clone()).await.expect("a page");
            rows.append(page["rows"].as_array_mut().expect("rows"));
            is_complete &= page["complete"] == true;
            if page["next"] == "" {
                (page["rows"], page["complete"]) = (rows.into(), is_complete.into());
                return page;
            }
            query["after"] = page["next"].take();
        }
    }
}
