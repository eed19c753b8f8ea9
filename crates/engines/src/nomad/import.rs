//! Imports the settings, the roles and the leases of a `nomad` mount. It does not call Nomad.

use serde_json::{Value, json};

use super::Nomad;
use super::settings::{ACCESS, ROLES};
use super::token::LeasedToken;
use crate::rest::LEASE_CONFIG;
use holdfast_backend::import::kinds::{Kind, Transfer, named, single};
use holdfast_backend::import::{ForeignLease, Import, ImportError, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no token: write config/access, with a token of its own"),
        ..single(ACCESS)
    },
    single(LEASE_CONFIG),
    named("role", "roles"),
];

impl Importer for Nomad {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        for key in [ACCESS, LEASE_CONFIG] {
            import.with_object(key, key, |import, stored| import.write(&Nomad, key, stored))?;
        }
        import.for_each_object(ROLES, ROLES, "roles", |import, name, stored| {
            import.write(&Nomad, &format!("{ROLES}{name}"), stored)
        })?;
        import.leave_out_unknown(&[ACCESS, LEASE_CONFIG, ROLES])
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        match lease.internal_data.text("accessor_id")? {
            accessor if accessor.is_empty() => Err(ImportError::unusable("the lease names no token")),
            accessor => Ok(json!(LeasedToken { accessor, ..LeasedToken::default() })),
        }
    }
}
