//! Metrics about requests, under the names that dashboards for Vault read.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Core;
use crate::request::issued_token;
use holdfast_backend::logical::route::OperationSpec;
use holdfast_backend::logical::{Operation, Request, Response};
use holdfast_backend::policy::name;
use holdfast_base::records::schema::NAMESPACE_ROOT;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metric;
use holdfast_node::mounts::table::{Mount, MountClass};

/// Lifetimes by which the metrics count new tokens and leases: the upper limit in seconds, and the label.
const LIVES: &[(u64, &str)] = &[
    (60, "1m"),
    (600, "10m"),
    (1200, "20m"),
    (3600, "1h"),
    (7200, "2h"),
    (86_400, "1d"),
    (172_800, "2d"),
    (604_800, "7d"),
    (2_592_000, "30d"),
];

/// Child namespaces that the label `namespace` names.
pub(crate) const NAMED_NAMESPACES_MAX: usize = 200;

/// The label of all other namespaces, and of their mounts. No namespace can have this name.
pub(crate) const OTHERS_LABEL: &str = "*";

/// The namespaces that counters name: the largest ones at the last count, and further ones while there is room.
#[derive(Default)]
pub(crate) struct NamespaceLabels(Mutex<BTreeSet<String>>);

impl NamespaceLabels {
    pub(crate) fn replace(&self, labels: BTreeSet<String>) {
        *self.0.lock() = labels;
    }

    /// Returns the labels of a namespace and of its mount. The root needs none.
    fn get<'a>(&self, namespace: &'a str, mount: &'a str) -> (Option<&'a str>, &'a str) {
        let Some(label) = namespace.strip_suffix('/') else { return (None, mount) };
        let mut named = self.0.lock();
        match named.contains(label) || named.len() < NAMED_NAMESPACES_MAX && named.insert(label.to_string()) {
            true => (Some(label), mount),
            false => (Some(OTHERS_LABEL), OTHERS_LABEL),
        }
    }
}

impl Core {
    /// Counts a request that a mount has served in the time `took`.
    pub(crate) fn record_request_metrics(
        &self,
        request: &Request,
        verb: Option<&OperationSpec>,
        mount: &Mount,
        took: Duration,
        response: Option<&Response>,
    ) {
        let metrics = &self.metrics;
        // The mount is a part of this metric's name, which a tenant must not choose.
        let by_type = (mount.namespace != NAMESPACE_ROOT).then(|| format!("ns_{}/", mount.kind));
        let route = by_type.as_deref().unwrap_or(&mount.path);
        metrics.observe_with_labels(Metric::Route, &[operation_name(request.operation), route], took);
        let count = |figure: Metric, details: &[&str]| {
            let (namespace, path) = self.traffic.namespace_labels.get(request.namespace(), &mount.path);
            let mut labels = vec![mount.kind.as_str(), path];
            labels.extend_from_slice(details);
            labels.extend(namespace);
            metrics.add_with_labels(figure, &labels, 1);
        };
        verb.iter().flat_map(|verb| verb.duration_metrics).for_each(|figure| metrics.observe(*figure, took));
        let Some(response) = response else { return };
        if let Some(lease) = &response.lease {
            metrics.observe(Metric::LeaseRegister, took);
            count(Metric::LeaseCreation, &[ttl_label(lease.duration)]);
        }
        let Some(auth) = &response.auth else { return };
        if verb.is_some_and(|verb| verb.renews) {
            return;
        }
        if issued_token::has_new_entity(response) {
            count(Metric::EntityCreation, &[]);
        }
        if auth.token_policies.iter().any(|policy| policy == name::ROOT) {
            metrics.add(Metric::RootTokens, 1);
        }
        if mount.class == MountClass::Auth && mount.kind != "token" {
            metrics.observe(Metric::HandleLogin, took);
            metrics.observe(Metric::LeaseRegisterAuth, took);
        }
        for figure in [Metric::TokenCreate, Metric::TokenCreateAccessor, Metric::TokenStore] {
            metrics.observe(figure, took);
        }
        count(Metric::TokenCreation, &[ttl_label(auth.lease_duration), auth.token_type]);
    }
}

/// Returns the label from [`LIVES`] for a lifetime.
pub(crate) fn ttl_label(given: Duration) -> &'static str {
    LIVES.iter().find(|(most, _)| (1..=*most).contains(&given.as_secs())).map_or("+Inf", |(_, name)| name)
}

pub(crate) fn operation_name(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "create",
        Operation::Read => "read",
        Operation::Update => "update",
        Operation::Patch => "patch",
        Operation::Delete => "delete",
        Operation::List => "list",
        Operation::Help => "help",
        Operation::Scan => "scan",
    }
}
