//! Applies the [marks](holdfast_backend::logical::marks) of the server's own rows to namespaces.

use crate::Core;
use holdfast_backend::logical::marks::RowScope;
use holdfast_node::namespace::Namespace;

pub(crate) fn is_in_scope(core: &Core, namespace: &Namespace, scope: RowScope) -> bool {
    match scope {
        RowScope::All => true,
        RowScope::Administrative => namespace.is_root() || core.is_administrative(namespace),
        // A listener hides fields of some answers by their paths, so no namespace may stand in front.
        RowScope::Root | RowScope::IgnoresNamespace => namespace.is_root(),
    }
}
