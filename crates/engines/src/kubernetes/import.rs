//! Imports the connection, the roles and the leases of a `kubernetes` mount. It does not call Kubernetes.

use serde_json::{Value, json};

use super::api::{Object, ObjectKind};
use super::creds::LeasedObjects;
use super::role::ROLES;
use super::{KubernetesEngine, config};
use holdfast_backend::import::kinds::{Kind, Transfer, named, single};
use holdfast_backend::import::{ForeignLease, Import, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyWithout("the API gives no service_account_jwt: write it, if the old mount had one"),
        ..single(config::KEY)
    },
    named("roles", "roles"),
];

impl Importer for KubernetesEngine {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object(config::KEY, config::KEY, |import, stored| {
            import.write(&KubernetesEngine, config::KEY, stored)
        })?;
        import.for_each_object(ROLES, ROLES, "roles", |import, name, stored| {
            import.write(&KubernetesEngine, &format!("{ROLES}{name}"), stored)
        })?;
        import.leave_out_unknown(&[config::KEY, ROLES])
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let (own, mut objects) = (lease.internal_data, Vec::new());
        let role =
            if own.text("created_role_type")? == "ClusterRole" { ObjectKind::ClusterRole } else { ObjectKind::Role };
        let binding =
            if own.flag("cluster_role_binding")? { ObjectKind::ClusterRoleBinding } else { ObjectKind::RoleBinding };
        for (kind, field) in [
            (ObjectKind::ServiceAccount, "created_service_account"),
            (role, "created_role"),
            (binding, "created_role_binding"),
        ] {
            if own.is_set(field) {
                objects.push(Object { kind, name: own.text(field)?, uid: String::new() });
            }
        }
        Ok(json!(LeasedObjects { namespace: own.text("service_account_namespace")?, objects, url: String::new() }))
    }
}
