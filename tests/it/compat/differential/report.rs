//! Writes `docs/compatibility.md` from the tests' data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::table::{Area, Book, Difference, Endpoint, Kind, Output, Peer};

/// A request of any area, with its endpoint and its listed differences.
struct ComparedRequest<'a> {
    endpoint: Option<&'a Endpoint>,
    differences: Vec<&'a Difference>,
}

struct Row<'a> {
    endpoint: &'a Endpoint,
    verdict: &'static str,
    why: Vec<&'a str>,
}

/// The endpoints of a group, by their verdict and its reasons.
type Table<'a> = BTreeMap<(&'static str, Vec<&'a str>), Vec<String>>;

pub fn write(book: &Book) -> String {
    let asked: Vec<ComparedRequest> = book.areas.iter().flat_map(|area| list_compared_requests(book, area)).collect();
    let rows: Vec<Vec<Row>> = book
        .groups
        .iter()
        .map(|group| group.endpoints.iter().map(|endpoint| row(&asked, endpoint)).collect())
        .collect();
    let mut out = INTRODUCTION.to_string();
    let _ =
        writeln!(out, "\n{} requests are compared. Number of endpoints by result:\n\n| | |\n|---|---|", asked.len());
    for verdict in VERDICTS {
        let count = rows.iter().flatten().filter(|row| row.verdict == verdict).count();
        let _ = writeln!(out, "| {verdict} | {count} |");
    }
    out.push_str("\n## On every answer\n\n");
    for known in book.differences.iter().filter(|known| known.is_everywhere() && known.is_from(Peer::OpenBao)) {
        let _ = writeln!(out, "- {}", known.why);
    }
    out.push_str(VAULT);
    let mut seen = BTreeSet::new();
    for known in book.differences.iter().filter(|known| known.server == Some(Peer::Vault) && seen.insert(&known.why)) {
        let _ = writeln!(out, "- {}: {}{}", affected_endpoints(book, &known.why), known.why, effects(known));
    }
    out.push_str("\nThese differences from Vault or OpenBao also decide whether a request succeeds:\n\n");
    for known in book.differences.iter().filter(|known| known.server.is_none() && !effects(known).is_empty()) {
        if seen.insert(&known.why) {
            let _ = writeln!(out, "- {}{}", known.why, effects(known));
        }
    }
    write_generated_differences(&mut out, book);
    let tables: Vec<Table> = rows.iter().map(|rows| join_equal_rows(rows)).collect();
    let notes = common_reasons(&tables);
    out.push_str("\n## Notes\n\nThe tables refer to these common differences from OpenBao.\n\n");
    for (index, why) in notes.iter().enumerate() {
        let _ = writeln!(out, "{}. {why}", index + 1);
    }
    let shorten = |why: &str| match notes.iter().position(|note| *note == why) {
        Some(index) => format!("[Note {}](#notes).", index + 1),
        None => why.to_string(),
    };
    for (group, table) in book.groups.iter().zip(tables) {
        let _ = writeln!(
            out,
            "
## {}

| endpoints | result |
|---|---|",
            group.title
        );
        for ((verdict, why), paths) in table {
            let why: Vec<String> = why.into_iter().map(shorten).collect();
            let why = if why.is_empty() { String::new() } else { format!(": {}", why.join(" ")) };
            let _ = writeln!(out, "| {} | **{verdict}**{why} |", paths.join(", "));
        }
    }
    out.push_str(
        "\n## Requests to no endpoint\n\nWrong paths and methods, and requests that the listener answers.\n\n",
    );
    for why in reasons(asked.iter().filter(|asked| asked.endpoint.is_none())) {
        let _ = writeln!(out, "- {why}");
    }
    out
}

/// Lists the deliberate differences of the generated comparison.
fn write_generated_differences(out: &mut String, book: &Book) {
    for (kind, heading) in GENERATED {
        let mut entries = book.generated.iter().filter(|known| known.kind == kind).peekable();
        if entries.peek().is_some() {
            out.push_str(heading);
        }
        let mut seen = BTreeSet::new();
        for known @ Difference { scope, why, .. } in entries {
            let mut line = match kind {
                Output::Audit => format!("- {why}"),
                Output::Field | Output::Blank | Output::Grant if known.is_everywhere() => {
                    format!("- All endpoints: {why}")
                }
                _ => format!("- `{}`: {why}", scope.join("`, `")),
            };
            line += &effects(known);
            if seen.insert(line.clone()) {
                let _ = writeln!(out, "{line}");
            }
        }
    }
}

/// Says what Holdfast stops forbidding, and what it newly refuses.
fn effects(known: &Difference) -> String {
    let effects = [("Allows", &known.allows), ("Refuses", &known.refuses)].into_iter();
    effects.filter_map(|(label, effect)| Some(format!(" **{label}** {}.", effect.as_ref()?))).collect()
}

/// Names the first endpoints at which Holdfast may differ from Vault for this reason.
fn affected_endpoints(book: &Book, why: &str) -> String {
    let differences: Vec<&Difference> =
        book.differences.iter().filter(|known| known.server == Some(Peer::Vault) && known.why == why).collect();
    let mut paths = BTreeSet::new();
    for area in &book.areas {
        for request in &area.requests {
            if differences.iter().any(|known| known.is_about(&area.name, request)) {
                paths.extend(book.endpoint(request).map(|endpoint| format!("`{}`", endpoint.path)));
            }
            if paths.len() > MANY_ENDPOINTS {
                return "Many endpoints".to_string();
            }
        }
    }
    let paths: Vec<String> = paths.into_iter().collect();
    match paths.len() {
        0 => "Other paths and methods".to_string(),
        1..=NAMED_ENDPOINTS => paths.join(", "),
        _ => format!("{} and others", paths[..NAMED_ENDPOINTS].join(", ")),
    }
}

fn join_equal_rows<'a>(rows: &[Row<'a>]) -> Table<'a> {
    let mut table = Table::new();
    for Row { endpoint, verdict, why } in rows {
        // Another entry may have the other methods of this path.
        let verbs = if endpoint.missing.is_some() { format!(" ({})", endpoint.verbs) } else { String::new() };
        table.entry((*verdict, why.clone())).or_default().push(format!("`{}`{verbs}", endpoint.path));
    }
    table
}

/// Returns the reasons that are printed once, as notes, instead of in each of their rows.
fn common_reasons<'a>(tables: &[Table<'a>]) -> Vec<&'a str> {
    let mut counts = BTreeMap::new();
    for why in tables.iter().flat_map(Table::keys).flat_map(|(_, why)| why) {
        *counts.entry(*why).or_insert(0) += 1;
    }
    counts.into_iter().filter(|(_, count)| *count >= NOTE_ROWS).map(|(why, _)| why).collect()
}

fn list_compared_requests<'a>(book: &'a Book, area: &'a Area) -> impl Iterator<Item = ComparedRequest<'a>> {
    let known: Vec<&Difference> = book
        .differences
        .iter()
        .filter(|known| known.is_from(Peer::OpenBao) && !known.is_everywhere() && known.is_in(&area.name))
        .collect();
    area.requests.iter().map(move |request| ComparedRequest {
        endpoint: book.endpoint(request),
        differences: known.iter().copied().filter(|known| known.is_about(&area.name, request)).collect(),
    })
}

fn row<'a>(asked: &[ComparedRequest<'a>], endpoint: &'a Endpoint) -> Row<'a> {
    let is_here = |asked: &&ComparedRequest<'a>| asked.endpoint.is_some_and(|found| std::ptr::eq(found, endpoint));
    let here = || asked.iter().filter(is_here);
    let worst = here().flat_map(|asked| &asked.differences).map(|known| known.verdict).max();
    let (verdict, why) = match (&endpoint.missing, &endpoint.extra, worst) {
        (Some(reason), _, _) => ("missing", vec![reason.as_str()]),
        (None, Some(reason), _) => ("only here", vec![reason.as_str()]),
        (None, None, None) => ("same", Vec::new()),
        (None, None, Some(Kind::Better)) => ("better", reasons(here())),
        (None, None, Some(_)) => ("different", reasons(here())),
    };
    Row { endpoint, verdict, why }
}

/// Returns each reason once.
fn reasons<'a: 'b, 'b>(asked: impl Iterator<Item = &'b ComparedRequest<'a>>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    let all = asked.flat_map(|asked| asked.differences.iter().map(|known| known.why.as_str()));
    all.filter(|why| seen.insert(*why)).collect()
}

const NAMED_ENDPOINTS: usize = 3;
/// With more endpoints, a difference is general, and examples would mislead.
const MANY_ENDPOINTS: usize = 100;
/// A reason of so many rows becomes a note.
const NOTE_ROWS: usize = 4;

const VERDICTS: [&str; 5] = ["same", "better", "different", "missing", "only here"];

const VAULT: &str = "
## Differences from Vault

The test also sends all requests to Vault 2.0.1. Where Vault and OpenBao differ, Holdfast answers like Vault, except:

- `sys/generate-root` and `sys/rekey` need no token unless `enable_unauthenticated_access` is set and leaves them out (ADR 11). Vault
  needs a token by default; the test opens these paths there.
- A `deny` on `a/b/*` also denies the list of `a/b/` if a wider pattern allows it.
- Rules on parameters also judge other spellings of a value, each element behind an allowed pattern, and older names of a field. An
  empty list in `denied_parameters` holds beside another block with values. A number in a rule matches that number; in Vault it matches nothing.
- `null` for a text, a number or a flag counts as not given, also for `required_parameters`. Vault reads it as empty, 0 or false; here
  it does that only in the patch of a PKI role, and where it takes a grant back, as in `allow_...` or `default_role`.
- `pki/root/generate/existing` ignores `key_type`, which Vault refuses. `ssh/issue` creates RSA keys of 2048 bits unless `key_bits` is set.
- Vault ignores the query of a write, and the body of other requests. Here a write refuses its fields in the query, and an option such as
  `dry_run`, `cas` or `version` is [obeyed or refused](users/clients.md#put-a-field-into-the-query-or-the-body) in both places.
- A rule is refused if it has a single value twice in JSON, or a label at a block of parameters.
- Access ends where Vault keeps it: deleting a userpass user ends its tokens, and the person of a deleted, disabled entity stays locked out.
  A credential's id with blank space around it means that credential. A lease stays until the service confirms the end of its account.
- A move, a rename, a merge or an upgrade is refused if it would [lift a restriction](security/revocation.md#changes-that-lift-a-restriction).
- A new connection to a database or a directory on another host verifies TLS, unless its settings say otherwise. MySQL needs `PROCESS`.
- With discovery, a JWT must name the discovered issuer. A write of the configuration of JWT or Kubernetes auth keeps the restrictions that it
  does not name. Seven days after the end of its last CRL, a CA's certificates do not log in.
- A PKI role's `max_ttl` caps `not_after`, and ACME needs `default_directory_policy`. A static role of AWS needs a user with one active key.
- Transit refuses `associated_data` and `key_version` beside a batch, and a version below `min_decryption_version` does not encrypt or sign.
- The command line refuses a value that is not UTF-8, and a folder in `-mount`. The agent writes files with 0640, obeys the umask, and keeps the
  old file if a template prints an absent key. A private key gets 0600.
- OCSP calls a serial number `unknown` if the key cannot have signed it. Disabling an AWS mount deletes the keys of its static roles.
";

const GENERATED: [(Output, &str); 6] = [
    (Output::Grant, "\n## Differences in what a role grants\n\n"),
    (Output::Blank, "\n## Differences in blank values\n\n"),
    (Output::Field, FIELDS),
    (
        Output::Audit,
        "\n## Differences in audit entries\n\n`ci/compare` compares the entries of each request with Vault's.\n\n",
    ),
    (Output::Metric, "\n## Differences in metrics\n\n`ci/compare` compares names, types and labels with Vault's.\n\n"),
    (Output::Command, "\n## Differences in commands\n\n`ci/compare` compares output and exit code with Vault's.\n\n"),
];

const FIELDS: &str = "
## Differences in single fields

`ci/compare` varies the fields that both Vault and Holdfast have, and compares the answers and their effects. These differences are
deliberate; the excuses in `tests/comparison/` and `tests/backends/` have their exact inputs.

";

const INTRODUCTION: &str = "\
# Compatibility

`tests/it/compat/differential/mod.rs` writes this page; do not edit it. The test sends each request of `tests/differential/` and
`tests/backends/` to OpenBao 2.7.2 (`bao`) and to Holdfast, both newly started, in the same order. It compares status, headers, the fields
of the body, values, warnings and error texts. `tests/comparison/excuses.toml` and the backends' files of that name list the differences
and their reasons. The tests fail for any difference that is not listed, and for any that is listed but does not exist. Sections about
types that OpenBao lacks say \"compared with Vault\": there, Vault 2.0.1 takes its place.

**same**: all answers are alike. **better**: only texts or details differ, to the client's advantage. **different**: the answers differ
for the given reason. **missing**: Holdfast does not have the endpoint (yet). **only here**: OpenBao does not have it.

For ids, accessors, tokens, times, versions, names of clusters, and the names of server and client in texts, only the type is
compared. Tokens of Holdfast begin with `hvs.` or `hvb.`, which secret scanners know; those of OpenBao begin with `s.` or `b.`.
";
