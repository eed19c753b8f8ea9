//! The query parameters and headers that name a loaded snapshot. If one of them were ignored, a read would return live
//! data, and a recovery would be an ordinary write. So every unclear combination is refused.

use http::request::Parts;
use http::{HeaderMap, HeaderName};

use crate::error::Refusal;
use crate::header_names::{RECOVER_SNAPSHOT, RECOVER_SOURCE};
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::snapshot::{READ_PARAMETER, RECOVER_PARAMETER, SOURCE_HEADER};
use holdfast_backend::policy::path;
use holdfast_base::limits::http::PATH_BYTES;

/// An id is a UUID.
const ID_BYTES_MAX: usize = 36;

pub(crate) struct Recovery<'a> {
    pub(crate) id: &'a str,
    /// A canonical path.
    pub(crate) source: Option<String>,
}

/// Returns whether the request names a snapshot.
pub(crate) fn check(parts: &Parts, query: &[(String, String)], operation: Operation) -> Result<bool, Refusal> {
    let recovers = parse_recovery(query, &parts.headers)?.is_some();
    let reads = single_value(READ_PARAMETER, query_values(query, READ_PARAMETER), ID_BYTES_MAX)?.is_some();
    // A script whose variable is empty must not write instead.
    let means_recovery = parts.method == "RECOVER"
        || operation == Operation::Update
            && (parts.headers.contains_key(&RECOVER_SNAPSHOT)
                || query_values(query, RECOVER_PARAMETER).next().is_some());
    if means_recovery && !recovers {
        Err(missing_id())
    } else if !reads && query_values(query, READ_PARAMETER).next().is_some() {
        Err(Refusal::invalid(format!("{READ_PARAMETER}: must not be blank")))
    } else if recovers && operation != Operation::Update {
        Err(Refusal::invalid("a recovery from a loaded snapshot needs the method PUT, POST or RECOVER"))
    } else if reads && operation != Operation::Read && !operation.lists() {
        Err(Refusal::invalid(format!("{READ_PARAMETER}: a loaded snapshot can only be read and listed")))
    } else {
        Ok(recovers || reads)
    }
}

pub(crate) fn parse_recovery<'a>(
    query: &'a [(String, String)],
    headers: &'a HeaderMap,
) -> Result<Option<Recovery<'a>>, Refusal> {
    let ids = header_values(headers, &RECOVER_SNAPSHOT).chain(query_values(query, RECOVER_PARAMETER));
    let source = single_value(SOURCE_HEADER, header_values(headers, &RECOVER_SOURCE), PATH_BYTES)?;
    let source = source.map(path::canonicalize).transpose();
    let source = source.map_err(|error| Refusal::invalid(format!("{SOURCE_HEADER}: {error}")))?;
    match single_value(RECOVER_PARAMETER, ids, ID_BYTES_MAX)? {
        Some(_) if source.as_deref() == Some("") => Err(Refusal::invalid(format!("{SOURCE_HEADER}: expected a path"))),
        Some(id) => Ok(Some(Recovery { id, source })),
        None if source.is_some() => Err(missing_id()),
        None => Ok(None),
    }
}

fn missing_id() -> Refusal {
    Refusal::invalid("a recovery needs the id of a loaded snapshot in the header X-Vault-Recover-Snapshot-Id")
}

fn query_values<'a>(query: &'a [(String, String)], wanted: &'static str) -> impl Iterator<Item = &'a [u8]> {
    query.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.as_bytes())
}

fn header_values<'a>(headers: &'a HeaderMap, name: &'static HeaderName) -> impl Iterator<Item = &'a [u8]> {
    headers.get_all(name).into_iter().map(|value| value.as_bytes())
}

/// Returns the value, unless it is empty. It may be repeated: Vault's client sends the id in both forms.
fn single_value<'a>(
    name: &str,
    mut values: impl Iterator<Item = &'a [u8]>,
    bytes_max: usize,
) -> Result<Option<&'a str>, Refusal> {
    let Some(first) = values.next() else { return Ok(None) };
    match std::str::from_utf8(first) {
        Ok(text) if text.len() <= bytes_max && values.all(|other| other == first) => {
            Ok((!text.is_empty()).then_some(text))
        }
        _ => Err(Refusal::invalid(format!("{name}: expected one text of at most {bytes_max} bytes"))),
    }
}
