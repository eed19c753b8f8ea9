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

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;
    use crate::api::{identity, sys, token};
    use holdfast_backend::logical::route::{AccessRule, ServingNode};

    /// The snapshot lists the access rule and the marks of each row, so a reviewer sees each change of them.
    #[test]
    fn the_marks_of_all_rows_are_as_reviewed() {
        let mut table = String::new();
        let rows = sys::rows().map(|row| ("sys/", row));
        let rows = rows.chain(token::rows().map(|row| ("auth/token/", row)));
        for (mount, row) in rows.chain(identity::rows().map(|row| ("identity/", row))) {
            for served in row.verbs {
                let words = [
                    (served.access != AccessRule::Policy).then(|| format!("access={:?}", served.access)),
                    (served.node != ServingNode::Active).then(|| format!("node={:?}", served.node)),
                    (served.scope != RowScope::Root).then(|| format!("scope={:?}", served.scope)),
                    served.subject.map(|subject| format!("acts_on={subject:?}")),
                    served.recovery.map(|object| format!("recovers={object:?}")),
                ];
                let flags = [
                    (served.is_read_only, "read_only"),
                    (served.is_urgent, "urgent"),
                    (served.is_inline, "inline"),
                    (served.is_journaled, "journaled"),
                    (served.in_rehearsal, "in_rehearsal"),
                    (served.issues_credential, "issues_credential"),
                    (served.while_locked, "while_locked"),
                    (served.reads_snapshots, "reads_snapshots"),
                    (served.uses_lockouts, "uses_lockouts"),
                    (served.on_secondary, "on_secondary"),
                ];
                let flags = flags.map(|(is_set, name)| is_set.then(|| name.to_string()));
                let words: String = words.into_iter().chain(flags).flatten().map(|word| format!(" {word}")).collect();
                writeln!(table, "{mount}{} {:?}{words}", row.path, served.operation).unwrap();
            }
        }
        insta::assert_snapshot!("rows", table);
    }

    #[test]
    fn the_operations_of_a_row_have_one_scope() {
        for row in sys::rows() {
            assert!(row.verbs.iter().all(|served| served.scope == RowScope::of(row)), "{}", row.path);
        }
    }

    /// A listener finds uploads by the whole path.
    #[test]
    fn uploads_are_for_the_root() {
        for row in sys::rows().filter(|row| row.verbs.iter().any(|verb| verb.has_streamed_body)) {
            assert_eq!(RowScope::of(row), RowScope::Root, "{}", row.path);
        }
    }
}
