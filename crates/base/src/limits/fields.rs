//! Limits for one field of a request, by its kind. Each is about ten times the largest value in real use. Fields that
//! carry the user's data have only the limits of the body ([`super::http`]).

/// Size of a field's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// Bytes of all texts and names in the value.
    pub bytes: usize,
    /// Number of entries in all lists and objects of the value.
    pub entries: usize,
}

/// A number, a boolean, a duration or a time.
pub const SCALAR: Size = Size { bytes: 1024, entries: 100 };

/// A text. The longest usual ones are tokens of identity providers with many groups.
pub const TEXT: Size = Size { bytes: 256 * 1024, entries: 10_000 };

/// A list, also as one text with commas, or an object.
pub const COLLECTION: Size = Size { bytes: 1024 * 1024, entries: 10_000 };
