//! The rotation of many static roles.

use futures_util::future::join_all;
use holdfast_backend::logical::Operation;
use holdfast_base::limits::Limits;
use serde_json::json;

use super::Postgres;
use crate::support::local::LocalNode;
use crate::support::wait_until;

/// The keys of all roles do not fit into one of these entries, as those of 7,000 roles do not fit into the usual one.
const ENTRY_BYTES: u64 = 48 << 10;

const ROLES: usize = 400;

#[tokio::test(flavor = "multi_thread")]
async fn all_roles_rotate_although_the_first_are_due_again() {
    needs!("postgresql");
    let server = Postgres::start();
    let small_entries = |config: &mut holdfast_config::Config, _: &mut _| config.storage.max_entry_size = ENTRY_BYTES;
    let node = LocalNode::start_with(None, &[], Limits::PRODUCTION, small_entries).await;
    let names: Vec<String> =
        (0..ROLES).map(|number| format!("service_account_of_the_team_number_{number:05}")).collect();
    let users: String = names.iter().map(|name| format!("CREATE ROLE {name} LOGIN;")).collect();
    server.sql("root", "first", &users).expect("the users");
    // The default hash of passwords takes most of the database's time.
    let url = format!("postgresql://root:first@127.0.0.1:{}/postgres", server.port);
    let statement = r#"SET LOCAL password_encryption = 'md5'; ALTER ROLE "{{name}}" PASSWORD '{{password}}'"#;
    node.write("sys/mounts/db", json!({ "type": "database" })).await;
    let config = json!({ "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*" });
    node.write("db/config/main", config).await;
    for name in &names {
        let role =
            json!({ "db_name": "main", "username": name, "rotation_period": "5s", "rotation_statements": statement });
        node.write(&format!("db/static-roles/{name}"), role).await;
    }
    let read = async |name: &String| {
        let response = node.call(Operation::Read, &format!("db/static-creds/{name}"), &node.root, json!({})).await;
        Some(response.ok()?.data?["password"].clone())
    };
    let first = join_all(names.iter().map(read)).await;
    let have_rotated = async || {
        let present = join_all(names.iter().map(read)).await;
        present.iter().zip(&first).all(|(present, first)| present.is_some() && present != first)
    };
    wait_until("each role has a new password", have_rotated).await;
}
