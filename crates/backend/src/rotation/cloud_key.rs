//! The keys that a cloud lists for an account.

use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

/// The id and the creation time of a key.
pub type ListedKey = (String, Option<UnixTime>);

/// Returns the keys that an interrupted attempt may have created: those that are not `known`, and not younger than the last
/// effect of an attempt that `began` then. An operator may have created them too.
pub fn find_lost_keys(listed: impl IntoIterator<Item = ListedKey>, known: &[String], began: UnixTime) -> Vec<String> {
    let latest = began.plus(limits::OUTSIDE_EFFECT);
    let is_lost = |(id, created): &ListedKey| !known.contains(id) && created.is_some_and(|created| created <= latest);
    listed.into_iter().filter(is_lost).map(|(id, _)| id).collect()
}
