//! Imports the connection, the roles and the leases of a `consul` mount. It does not call Consul.

use serde_json::{Value, json};

use super::Consul;
use super::settings::ACCESS;
use super::token::LeasedToken;
use holdfast_backend::import::kinds::{Kind, Transfer, named, single};
use holdfast_backend::import::{ForeignLease, Import, ImportError, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no token: write config/access, with a token of its own"),
        ..single(ACCESS)
    },
    named("roles", "roles"),
];

impl Importer for Consul {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object(ACCESS, ACCESS, |import, stored| import.write(&Consul, ACCESS, stored))?;
        import.for_each_object("policy/", "roles/", "roles", |import, name, stored| {
            import.write(&Consul, &format!("roles/{name}"), stored)
        })?;
        import.leave_out_unknown(&[ACCESS, "policy/"])
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let (own, shown) = (lease.internal_data, lease.data);
        if !own.is_set("token") || !own.is_set("version") {
            return Err(ImportError::unusable("the lease names no token, or one of Consul's legacy ACLs"));
        }
        let (namespace, partition) = (shown.text("consul_namespace")?, shown.text("partition")?);
        Ok(json!(LeasedToken { accessor: own.text("token")?, namespace, partition, url: String::new() }))
    }
}
