//! A tenant fills each row to the small limits, and must not cost more than the meter and the quotas allow. So these tests
//! find a costly endpoint or job that nobody has thought of. The files `row-costs.toml` list the accepted costs.
//!
//! They do not flake: bytes are equal in each run, and a time counts only if it is too long in three runs.

mod fillers;
mod gauge;
mod growth;
mod records;
mod requests;

use std::collections::BTreeSet;

use holdfast_backend::logical::{Error, Operation, Request, Response};
use holdfast_base::runtime::shares::TenantId;
use holdfast_node::namespace::Namespace;
use serde_json::Value;

use self::fillers::{Filling, Shape};
use self::gauge::with_server;
use super::rights::ALL;
use super::{MountedEndpoint, Scope, Server, assert_none, fixture, lists};

/// A child of the root with a mount of each type.
struct Tenant {
    name: &'static str,
    id: TenantId,
    /// A token that may do everything there.
    admin: String,
}

impl Tenant {
    async fn create(server: &mut Server, name: &'static str) -> Tenant {
        server.enter_new_namespace(name).await;
        let admin = server.token(&[("*", ALL)]).await;
        server.namespace = "";
        let core = server.node.core();
        let unsealed = core.node.require_unsealed().await.expect("the keys");
        let namespace = core.mounts.namespaces.child(&unsealed, &Namespace::ROOT, name).await.expect("the registry");
        Tenant { name, id: TenantId(namespace.expect("the namespace").id().number()), admin }
    }

    fn request(&self, server: &Server, operation: Operation, path: &str, body: Value) -> Request {
        let mut request = server.request(operation, path, &self.admin, body);
        request.headers.insert(holdfast_backend::logical::namespace::HEADER.into(), self.name.into());
        request.client.address = "127.0.0.1".into();
        request
    }

    async fn send(&self, server: &Server, operation: Operation, path: &str, body: Value) -> Result<Response, Error> {
        holdfast_core::request::pipeline::process_request(
            server.node.core(),
            &self.request(server, operation, path, body),
        )
        .await
    }
}

/// Returns the rows of a child with their fillings. Objects come before the rows that use them.
fn fill_rows(shape: Shape) -> Vec<(MountedEndpoint, Filling)> {
    with_server(async |mut server| {
        let (tenant, exceptions) = (Tenant::create(&mut server, "trials").await, fixture("row-costs.toml"));
        let mut places = Scope::Child.endpoints();
        places.retain(|place| !lists(&server.samples["not_called"], &place.pattern()));
        places.retain(|place| exceptions["skipped"].get(place.pattern()).is_none());
        places.sort_by_key(|place| !lists(&server.samples["written_first"], &place.pattern()) && !place.is_object());
        places.sort_by_key(|place| exceptions["last"].get(place.pattern()).is_some());
        let mut rows = Vec::new();
        for place in places {
            let filling = Filling::find(&server, &tenant, &place, shape).await;
            rows.push((place, filling));
        }
        rows
    })
}

/// The faults of one test. The fixture has a table of accepted rows for each check.
#[derive(Default)]
struct Faults(Vec<(&'static str, String, String)>);

impl Faults {
    fn add(&mut self, check: &'static str, row: &str, details: String) {
        self.0.push((check, row.to_string(), details));
    }

    fn has_unaccepted(&self, checks: &[&str]) -> bool {
        let accepted = fixture("row-costs.toml");
        self.0.iter().any(|(check, row, _)| checks.contains(check) && accepted[check].get(row).is_none())
    }

    fn retain_repeated(&mut self, again: &Faults) {
        self.0.retain(|fault| again.0.iter().any(|other| (other.0, &other.1) == (fault.0, &fault.1)));
    }

    /// Fails if the fixture lacks a fault, or if it has a line for one of the `complete` checks that is no fault any more.
    /// Whether a time is long enough for a fault depends on the machine, so such lines only need an existing row.
    fn assert_accepted(self, complete: &[&str]) {
        let (accepted, mut lines) = (fixture("row-costs.toml"), Vec::new());
        let rows: BTreeSet<String> = Scope::Child.endpoints().iter().map(MountedEndpoint::pattern).collect();
        for (check, row, details) in &self.0 {
            if accepted[check].get(row).is_none() {
                lines.push(format!("[{check}] {row}: {details}"));
            }
        }
        for (check, table) in accepted.as_object().expect("tables") {
            for row in table.as_object().expect("a table").keys() {
                let is_found = self.0.iter().any(|(own, own_row, _)| own == check && own_row == row);
                if !rows.contains(row) || complete.contains(&check.as_str()) && !is_found {
                    lines.push(format!("[{check}] {row}: remove this line of row-costs.toml"));
                }
            }
        }
        assert_none(&lines);
    }
}
