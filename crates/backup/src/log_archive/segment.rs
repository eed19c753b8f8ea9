//! The file of a segment: `HFLOGSEG`, one byte for the format, the BLAKE3 hash of the body, one byte with the length of
//! the sealed hash, the hash sealed by the keyring, and the body in postcard. Values stay encrypted as in the log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::inventory::SegmentName;
use super::point::RestorePoint;
use holdfast_base::limits::ENTRY_BYTES_CEILING;
use holdfast_base::runtime::Entropy;
use holdfast_raft::barrier::Keyring;
use holdfast_raft::log_steps::EntryEffects;

/// A segment ends with the entry that reaches this size.
pub(super) const FULL_BYTES: usize = 4 << 20;

/// Maximum size of a file: a full segment, the largest entry, and room for the header and the points.
pub(super) const FILE_BYTES_MAX: u64 = (2 * FULL_BYTES + ENTRY_BYTES_CEILING) as u64;

/// The cluster version from which a segment may end with a point for its own last entry, which no entry has committed.
pub(super) const CLOSING_POINT_VERSION: u32 = 8;

const MAGIC: &[u8] = b"HFLOGSEG";

const FORMAT: u8 = 1;

/// Context for the encryption of the hash.
const HASH_CONTEXT: &[u8] = b"log segment checksum";

/// The reason why a file is refused that the keyring has not sealed.
pub(super) const UNKNOWN_KEY: &str = "this cluster's keys did not seal its checksum";

/// A part of a timeline's log.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    pub(super) cluster_version: u32,
    pub cluster_id: String,
    pub(super) timeline: String,
    pub(super) name: SegmentName,
    /// The points that these entries have committed. The index of a point may be in an earlier segment.
    pub(super) points: Vec<RestorePoint>,
    /// All entries of the range in `name`.
    pub(super) entries: Vec<EntryEffects>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SegmentError {
    #[error("the segment is damaged: {0}")]
    Damaged(&'static str),
    #[error("the segment is foreign: {0}")]
    Foreign(&'static str),
    #[error("a newer release has written the segment: upgrade this node")]
    Newer,
}

impl Segment {
    /// Reads a file. Without a keyring it detects damage, but no forgery.
    ///
    /// # Errors
    /// If the file is damaged, from a newer release, or not sealed by `keyring`.
    pub fn decode(file: &[u8], keyring: Option<&Keyring>, knows: u32) -> Result<Segment, SegmentError> {
        const CUT: SegmentError = SegmentError::Damaged("it is cut off");
        let rest = file.strip_prefix(MAGIC).ok_or(SegmentError::Damaged("it has no header"))?;
        let (&format, rest) = rest.split_first().ok_or(CUT)?;
        if format != FORMAT {
            return Err(if format > FORMAT { SegmentError::Newer } else { SegmentError::Damaged("it has no format") });
        }
        let (hash, rest) = rest.split_first_chunk::<32>().ok_or(CUT)?;
        let (&length, rest) = rest.split_first().ok_or(CUT)?;
        let (sealed, body) = rest.split_at_checked(usize::from(length)).ok_or(CUT)?;
        if blake3::hash(body).as_bytes() != hash {
            return Err(SegmentError::Damaged("its checksum is wrong"));
        }
        let is_own = |keyring: &Keyring| keyring.open(HASH_CONTEXT, sealed).is_ok_and(|opened| opened[..] == hash[..]);
        if !keyring.is_none_or(is_own) {
            return Err(SegmentError::Foreign(UNKNOWN_KEY));
        }
        Segment::decode_body(body, knows)
    }

    /// Reads the part of a file that the checksum covers.
    ///
    /// # Errors
    /// If it is malformed, or of a later cluster version than `knows`.
    pub fn decode_body(body: &[u8], knows: u32) -> Result<Segment, SegmentError> {
        match postcard::take_from_bytes::<Segment>(body) {
            Ok((segment, _)) if segment.cluster_version > knows => Err(SegmentError::Newer),
            Ok((segment, [])) if segment.is_consistent() => Ok(segment),
            _ => Err(SegmentError::Damaged("its content is malformed")),
        }
    }

    pub(super) fn encode(&self, keyring: &Keyring, entropy: &Entropy) -> Bytes {
        let body = postcard::to_stdvec(self).expect("a segment always encodes");
        let hash = blake3::hash(&body);
        let sealed = keyring.seal(entropy, HASH_CONTEXT, hash.as_bytes()).into_bytes();
        let length = u8::try_from(sealed.len()).expect("a sealed hash is short");
        [MAGIC, &[FORMAT], hash.as_bytes(), &[length], &sealed, &body].concat().into()
    }

    fn is_consistent(&self) -> bool {
        let SegmentName { after, last, until, .. } = self.name;
        after < last
            && self.entries.iter().map(|entry| entry.index).eq(after + 1..=last)
            && self.points.is_sorted_by(|one, next| one.time < next.time && one.index < next.index)
            && self.points.last().is_none_or(|point| point.index <= last && point.time == until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::UnixTime;
    use holdfast_raft::command::Write;
    use holdfast_raft::sites::ReplicatedStep;
    use holdfast_raft::state::SetHash;
    use holdfast_raft::version::KNOWN;

    fn sample() -> Segment {
        let writes = vec![Write::Put { key: "k".into(), value: "v".into() }];
        let steps = vec![ReplicatedStep::Write { writes, sealed: vec![(1, 1)] }];
        let time = UnixTime(3);
        Segment {
            cluster_version: 5,
            cluster_id: "c".into(),
            timeline: "t".into(),
            name: SegmentName { after: 7, last: 8, term: 2, until: time, key: None },
            points: vec![RestorePoint { term: 2, index: 7, content: SetHash::default(), time, previous: None }],
            entries: vec![EntryEffects { term: 2, index: 8, steps }],
        }
    }

    #[test]
    fn golden_bytes() {
        let body = hex::decode("05016301740708020601020700000000060001020801000100016b0176010101").unwrap();
        let file = [&b"HFLOGSEG\x01"[..], blake3::hash(&body).as_bytes(), &[0], &body].concat();
        assert_eq!(Segment::decode(&file, None, KNOWN), Ok(sample()));
    }

    #[test]
    fn every_damaged_byte_and_other_keys_are_detected() {
        let entropy = Entropy::seeded_u64(1);
        let [own, other] = [(); 2].map(|()| Keyring::generate(&entropy, UnixTime(0)));
        let file = sample().encode(&own, &entropy);
        assert_eq!(Segment::decode(&file, Some(&own.rotate(&entropy, UnixTime(1))), KNOWN), Ok(sample()));
        assert!(matches!(Segment::decode(&file, Some(&other), KNOWN), Err(SegmentError::Foreign(_))));
        for at in 0..file.len() {
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert!(Segment::decode(&damaged, Some(&own), KNOWN).is_err(), "byte {at}");
            assert!(Segment::decode(&file[..at], None, KNOWN).is_err(), "length {at}");
        }
    }

    #[test]
    fn missing_entries_and_newer_versions_are_refused() {
        let decode = |segment: Segment| Segment::decode_body(&postcard::to_stdvec(&segment).unwrap(), KNOWN);
        assert!(matches!(decode(Segment { entries: Vec::new(), ..sample() }), Err(SegmentError::Damaged(_))));
        assert_eq!(decode(Segment { cluster_version: KNOWN + 1, ..sample() }), Err(SegmentError::Newer));
    }
}
