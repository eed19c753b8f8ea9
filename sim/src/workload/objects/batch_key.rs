//! The rotations of the key of batch tokens. One round sends them, but they also end the batch tokens of all other rounds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::lock;

pub(super) const ROTATION_PATH: &str = "sys/rotate/batch-token-key";

/// The start and the end of each rotation, as places in the order of all calls. Clones share them.
#[derive(Clone, Default)]
pub(super) struct BatchKeyRotations(Arc<Mutex<BTreeMap<u64, u64>>>);

impl BatchKeyRotations {
    /// Notes a rotation before it is sent, because another round may see its effect before its answer arrives.
    pub fn begin(&self, start: u64) {
        lock(&self.0).insert(start, u64::MAX);
    }

    /// Notes the end of a rotation. `None` means that it had no effect.
    pub fn finish(&self, start: u64, end: Option<u64>) {
        match end {
            Some(end) => lock(&self.0).insert(start, end),
            None => lock(&self.0).remove(&start),
        };
    }

    /// Returns whether a rotation may have taken effect between these places.
    pub fn may_be_between(&self, from: u64, to: u64) -> bool {
        lock(&self.0).range(..to).any(|(_, end)| *end > from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rotation_between_creation_and_use_ends_a_token() {
        let rotations = BatchKeyRotations::default();
        let ended = || [(1, 9), (1, 11), (19, 30), (21, 30)].map(|(from, to)| rotations.may_be_between(from, to));
        rotations.begin(10);
        assert_eq!(ended(), [false, true, true, true]);
        rotations.finish(10, Some(20));
        assert_eq!(ended(), [false, true, true, false]);
        rotations.finish(10, None);
        assert_eq!(ended(), [false; 4]);
    }
}
