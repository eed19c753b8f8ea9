//! Imports the settings, the roles and the leases of a `rabbitmq` mount. It does not call RabbitMQ.

use serde_json::{Value, json};

use super::RabbitMq;
use super::config::CONNECTION;
use super::user::LeasedUser;
use crate::rest::LEASE_CONFIG;
use holdfast_backend::import::kinds::{Kind, Transfer, named, single};
use holdfast_backend::import::{ForeignLease, Import, ImportError, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[
    single("config/lease"),
    Kind {
        transfer: Transfer::CopyWithout("the API does not show config/connection: write it, with a user of its own"),
        ..named("roles", "roles")
    },
];

impl Importer for RabbitMq {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        for key in [CONNECTION, LEASE_CONFIG] {
            import.with_object(key, key, |import, stored| import.write(&RabbitMq, key, stored))?;
        }
        import.for_each_object("role/", "roles/", "roles", |import, name, stored| {
            import.write(&RabbitMq, &format!("roles/{name}"), stored)
        })?;
        import.leave_out_unknown(&[CONNECTION, LEASE_CONFIG, "role/"])
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        match lease.internal_data.text("username")? {
            username if username.is_empty() => Err(ImportError::unusable("the lease names no user")),
            username => Ok(json!(LeasedUser { username, url: String::new() })),
        }
    }
}
