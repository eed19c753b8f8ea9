//! Whether the changes of a run may have taken acknowledged writes back.

use crate::check::{Evidence, NEW_CLUSTER};

fn has_change(evidence: &Evidence, words: &[&str]) -> bool {
    let mut changes = evidence.events.iter().filter(|event| event.kind == "world").skip(1);
    changes.any(|event| words.iter().any(|word| event.text.contains(word)))
}

/// Returns whether disks or a cluster were replaced by older or other ones. Unlike a restore, no server need notice that.
pub fn is_rewound(evidence: &Evidence) -> bool {
    has_change(evidence, &["recover", "roll", NEW_CLUSTER])
}

/// Returns false if two nodes may have had different histories.
pub fn has_one_history(evidence: &Evidence) -> bool {
    !evidence.sites.is_multi_site() && !is_rewound(evidence) && !has_change(evidence, &["restore", "rehearse", "undo"])
}
