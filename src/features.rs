//! The features that the program adds to the core.

use holdfast_backup::Backups;
use holdfast_core::api::BuiltinRows;
use holdfast_core::feature::Feature;
use holdfast_events::Events;
use holdfast_reports::Reports;

/// Returns the features for one node.
pub fn all() -> Vec<Box<dyn Feature>> {
    vec![
        Box::new(Backups::default()),
        Box::new(Events::default()),
        #[cfg(not(madsim))]
        Box::new(holdfast_plugins::Plugins::default()),
        Box::new(Reports::default()),
    ]
}

/// Returns the rows that the server serves itself, for code that runs without a server.
pub fn builtin_rows() -> BuiltinRows {
    BuiltinRows::new(&all())
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;
    use holdfast_backend::logical::marks::RowScope;
    use holdfast_backend::logical::route::{AccessRule, ServingNode};

    /// The snapshot lists the access rule and the marks of each row, so a reviewer sees each change of them.
    #[test]
    fn the_marks_of_all_rows_are_as_reviewed() {
        let mut table = String::new();
        for (mount, rows) in builtin_rows().by_mount() {
            for (row, served) in rows.iter().flat_map(|row| row.verbs.iter().map(move |served| (row, served))) {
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
        for row in builtin_rows().system() {
            assert!(row.verbs.iter().all(|served| served.scope == RowScope::of(row)), "{}", row.path);
        }
    }

    /// A listener finds uploads by the whole path.
    #[test]
    fn uploads_are_for_the_root() {
        for row in builtin_rows().system().filter(|row| row.verbs.iter().any(|verb| verb.has_streamed_body)) {
            assert_eq!(RowScope::of(row), RowScope::Root, "{}", row.path);
        }
    }

    #[test]
    fn no_route_hides_another() {
        let rows = builtin_rows();
        for row in rows.system() {
            let path = row.path.replace("...}", "}").replace(['{', '}'], "");
            assert_eq!(rows.find_system(&path).map(|found| found.path), Some(row.path), "{path}");
            assert_eq!(rows.system().filter(|other| other.path == row.path).count(), 1, "{}", row.path);
        }
    }
}
