//! Sends the same requests to OpenBao (`bao server -dev`), to Vault if it is installed, and to `holdfast server -dev`, all
//! new. Each difference is listed in `tests/comparison/excuses.toml` with its reason, or it is a bug. Where the two
//! others differ, Holdfast answers like Vault, unless there is a reason.
//!
//! `tests/differential/AREA.toml` has the requests of an area, and `endpoints.toml` the endpoints that need a test. The
//! folders of `tests/backends/` have further areas, endpoints and excuses. The tests read these files when they run: a new
//! request needs no build. `docs/compatibility.md` is written from the same files:
//!
//!     HOLDFAST_WRITE_DOCS=1 cargo nextest run differential
//!
//! With `HOLDFAST_SHOW=1` and `--no-capture`, the tests print every request with both answers. `HOLDFAST_AREA=pki`
//! compares only this area.

mod cloud;
mod compare;
mod document;
pub mod pair;
mod report;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use self::compare::Observed;
use self::document::Document;
use self::pair::Pair;
use self::table::{Area, Book, Difference, Endpoint, Peer, Request};

/// Each shared area is a separate test, so that areas run in parallel and fail by name.
macro_rules! areas {
    ($($name:ident)*) => {
        $(#[test] fn $name() { run(|area| area.name == stringify!($name).replace('_', "-")); })*

        #[test]
        fn every_area_has_a_test() {
            let tested = BTreeSet::from([$(stringify!($name).replace('_', "-")),*]);
            let shared = Book::read().areas.into_iter().filter(|area| !area.is_of_backend);
            assert_eq!(tested, shared.map(|area| area.name).collect());
        }
    };
}

areas! { tokens roles policies approvals wrapping mounts auth_mounts logins identity quotas sys init health_seal shares namespaces headers errors help }

#[test]
fn backends() {
    run(|area| area.is_of_backend && area.only_vault.is_none());
}

#[test]
fn backends_that_only_vault_has() {
    in_own_network!();
    run(|area| area.is_of_backend && area.only_vault.is_some());
}

#[test]
fn every_endpoint_has_a_request() {
    let book = Book::read();
    let asked: BTreeSet<(String, String)> = book
        .areas
        .iter()
        .flat_map(|area| &area.requests)
        .filter_map(|request| Some((book.endpoint(request)?.path.clone(), request.verb().to_string())))
        .collect();
    let mut silent = Vec::new();
    for endpoint in book.endpoints().filter(|endpoint| endpoint.missing.is_none()) {
        for verb in endpoint.verbs.split_whitespace() {
            if !asked.contains(&(endpoint.path.clone(), verb.to_string())) {
                silent.push(format!("{verb} {}", endpoint.path));
            }
        }
    }
    assert!(silent.is_empty(), "no request of an area goes to\n{}", silent.join("\n"));
}

/// A reason for all fields of an answer would also hide the next fault there.
#[test]
fn differences_name_their_fields() {
    for known in Book::read().differences {
        assert!(known.at.iter().all(|at| at != "/data/*"), "use `/data/FIELD` and `fields`: {}", known.why);
    }
}

#[test]
fn all_endpoints_of_openbao_are_listed() {
    needs!("bao");
    let book = Book::read();
    let pair = Pair::start("endpoints");
    let document = pair.peer.ask("GET", "/v1/sys/internal/specs/openapi", &[("X-Vault-Token", "root")], "").ok();
    let paths = document["paths"].as_object().expect("paths");
    assert!(paths.len() > 150, "{} paths", paths.len());
    // The last path is the pattern of OpenBao's KV for all paths.
    let known = |path: &str| book.endpoint_at(path).is_some() || path.contains("^.*$");
    let unknown: Vec<&str> =
        paths.keys().map(|path| path.trim_start_matches('/')).filter(|path| !known(path)).collect();
    assert!(unknown.is_empty(), "endpoints.toml does not know\n{}", unknown.join("\n"));
}

/// An endpoint that is listed as missing, but works, would be hidden from users.
#[test]
fn endpoints_listed_as_missing_do_not_exist() {
    needs!("bao");
    let book = Book::read();
    let pair = Pair::start("missing");
    let mut served = Vec::new();
    for endpoint in book.endpoints().filter(|endpoint| endpoint.missing.is_some()) {
        let segments = endpoint.path.split('/').map(|part| if part.starts_with('{') { "thing" } else { part });
        let path = segments.collect::<Vec<_>>().join("/");
        for verb in endpoint.verbs.split_whitespace() {
            let body = if matches!(verb, "POST" | "PATCH") { "{}" } else { "" };
            let headers = [("X-Vault-Token", "root"), ("Content-Type", "application/merge-patch+json")];
            let headers = if verb == "PATCH" { &headers[..] } else { &headers[..1] };
            let answer = pair.own.ask(verb, &format!("/v1/{path}"), headers, body);
            // A 404 status without a text means that the path exists, but has no data.
            let text = answer.json()["errors"][0].as_str().unwrap_or_default().to_string();
            let refused =
                answer.status == 405 || answer.status == 404 && !text.is_empty() || text.contains("not supported yet");
            if !refused {
                served.push(format!("{verb} {path}: {} {}", answer.status, answer.text()));
            }
        }
    }
    assert!(served.is_empty(), "endpoints.toml lists as missing, but Holdfast has\n{}", served.join("\n"));
}

#[test]
fn the_report_is_current() {
    let path = crate::support::root().join("docs/compatibility.md");
    let report = report::write(&Book::read());
    if std::env::var_os("HOLDFAST_WRITE_DOCS").is_some() {
        std::fs::write(&path, &report).expect("a file");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == report,
        "docs/compatibility.md is stale: HOLDFAST_WRITE_DOCS=1 cargo nextest run differential"
    );
}

/// Compares the chosen areas. `HOLDFAST_AREA` leaves out all others.
fn run(is_chosen: impl Fn(&Area) -> bool) {
    needs!("bao");
    let (book, only) = (Book::read(), std::env::var("HOLDFAST_AREA").ok());
    let mut areas: Vec<&Area> = book.areas.iter().filter(|area| is_chosen(area)).collect();
    assert!(!areas.is_empty(), "no area has a file");
    assert!(only.as_ref().is_none_or(|only| book.areas.iter().any(|area| area.name == *only)), "no area is {only:?}");
    areas.retain(|area| only.as_ref().is_none_or(|only| area.name == *only));
    let mut problems = String::new();
    for area in areas {
        println!("the area {} has {} requests", area.name, area.requests.len());
        compare_area(&book, area, &mut problems);
    }
    assert!(problems.is_empty(), "\n{problems}");
}

/// Sends the requests of an area to both servers and compares the answers.
fn compare_area(book: &Book, area: &Area, problems: &mut String) {
    let name = area.name.as_str();
    assert!(area.only_vault.is_none() || crate::support::network::is_isolated(), "{name}: Vault would call a cloud");
    let mut pair = match (area.new, &area.without_vault) {
        _ if area.only_vault.is_some() => {
            let Some(vault) = crate::support::find_program("vault") else { return };
            Pair::with_vault_alone(name, &vault)
        }
        (true, reason) => Pair::start_new(name, reason.is_none()),
        (false, None) => Pair::with_vault(name),
        (false, Some(_)) => Pair::start(name),
    };
    if area.moto {
        needs!("moto_server");
    }
    let _moto = area.moto.then(|| cloud::start_moto(&mut pair));
    let all = exchange(area, pair);
    for (request, outcome) in area.requests.iter().zip(&all) {
        for (peer, differences) in &outcome.differences {
            problems.push_str(&judge(book, name, request, *peer, differences));
        }
        let lines: String = outcome.undocumented.iter().map(|line| format!("    the document: {line}\n")).collect();
        if !lines.is_empty() {
            problems.push_str(&format!("{}\n{lines}", request.shown()));
        }
    }
    for problem in stale(book, area, &all) {
        problems.push_str(&problem);
    }
}

/// Results of a request.
struct Outcome {
    /// Differences from each server that was asked.
    differences: Vec<(Peer, Vec<Observed>)>,
    /// Whether Holdfast's answer is a success.
    succeeded: bool,
    /// Differences between Holdfast's answer and its OpenAPI document.
    undocumented: Vec<String>,
}

fn exchange(area: &Area, mut pair: Pair) -> Vec<Outcome> {
    let show = std::env::var_os("HOLDFAST_SHOW").is_some();
    let mut all = Vec::new();
    let mut document = Document::default();
    let takes_token = |request: &Request| request.keep.contains_key("root");
    assert!(area.new || !area.requests.iter().any(takes_token), "{}: root is the name of the token", area.name);
    let peer = if area.only_vault.is_some() { Peer::Vault } else { Peer::OpenBao };
    pair.give(&area.given);
    if area.name == "github" {
        pair.give(&crate::logins::clouds::differential_values());
    }
    for request in &area.requests {
        let answers = pair.ask(request);
        if show {
            println!("{}\n  {:<8} {}", request.shown(), format!("{peer:?}"), answers.peer.status_and_body());
            println!(
                "  Vault    {}",
                answers.vault.as_ref().map(|answer| answer.status_and_body()).unwrap_or_default()
            );
            println!("  Holdfast {}", answers.own.status_and_body());
        }
        let own = (&pair.own, &answers.own);
        let mut differences = vec![(peer, compare::differences(request, (&pair.peer, &answers.peer), own))];
        if let (Some(side), Some(answer)) = (&pair.vault, &answers.vault) {
            differences.push((Peer::Vault, compare::differences(request, (side, answer), own)));
        }
        let undocumented = document.problems(&pair.own, request, &answers.own);
        pair.keep(request, &answers);
        let succeeded = (200..300).contains(&answers.own.status);
        all.push(Outcome { differences, succeeded, undocumented });
    }
    all
}

/// Reports differences that are not listed.
fn judge(book: &Book, area: &str, request: &Request, peer: Peer, observed: &[Observed]) -> String {
    let one_sided = |endpoint: &Endpoint| endpoint.missing.is_some() || endpoint.extra.is_some();
    let one_sided = book.endpoint(request).is_some_and(one_sided);
    let about = |known: &&Difference| known.is_from(peer) && known.is_about(area, request);
    let about: Vec<&Difference> = book.differences.iter().filter(about).collect();
    let listed = |observed: &Observed| about.iter().any(|known| known.explains(observed));
    let unlisted: Vec<&Observed> = observed.iter().filter(|observed| !one_sided && !listed(observed)).collect();
    if unlisted.is_empty() {
        return String::new();
    }
    let lines: String = unlisted.iter().map(|observed| format!("    {observed}\n")).collect();
    format!("{area}: {} ({peer:?})\n{lines}", request.shown())
}

/// Reports listed differences that no longer exist.
fn stale(book: &Book, area: &Area, all: &[Outcome]) -> Vec<String> {
    let mut stale = Vec::new();
    let was_asked = |peer| all.iter().any(|outcome| outcome.differences.iter().any(|(asked, _)| *asked == peer));
    for known in book.differences.iter().filter(|known| known.is_in(&area.name) && known.server.is_none_or(was_asked)) {
        // If a request is sent several times, one of the answers must have the difference.
        let mut about: BTreeMap<String, bool> = BTreeMap::new();
        for (request, outcome) in area.requests.iter().zip(all) {
            if known.is_about(&area.name, request) {
                let differences = outcome.differences.iter().filter(|(peer, _)| known.is_from(*peer));
                *about.entry(request.shown()).or_default() |=
                    differences.flat_map(|(_, all)| all).any(|observed| known.explains(observed));
            }
        }
        if about.is_empty() && !known.is_everywhere() {
            stale.push(format!("no request in {} is like {:?} ({})\n", area.name, known.inputs, known.why));
        }
        // Entries for all areas need not apply to the answers that OpenBao's HTTP library creates itself.
        // An entry about one server may match more requests than differ.
        if known.server.is_some() && !known.is_everywhere() && !about.values().any(|differs| *differs) {
            stale.push(format!("no answer to {:?} differs any more ({})\n", known.inputs, known.why));
        }
        let strict = !known.is_everywhere() && known.server.is_none();
        for (shown, _) in about.iter().filter(|(_, differs)| !**differs && strict) {
            stale.push(format!("{shown}\n    no longer differs at {:?} as excuses.toml says\n", known.at));
        }
    }
    for (request, _) in area.requests.iter().zip(all).filter(|(_, outcome)| outcome.succeeded) {
        let Some(endpoint) = book.endpoint(request) else { continue };
        if endpoint.missing.is_some() {
            stale.push(format!("{}\n    {} is there: endpoints.toml says missing\n", request.shown(), endpoint.path));
        }
    }
    stale
}
