//! The name, the keys and the effect of each step: for the JSON Schema, for `new --steps`, and for suggestions after a
//! typing error.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::base::sites::Site;
use crate::config::installation::AUDIT_DEVICES;
use crate::workload::access::KINDS;

/// A kind of step.
pub struct StepKind {
    /// Value of `do`.
    pub name: &'static str,
    /// Required keys.
    pub required_keys: &'static [&'static str],
    /// Optional keys.
    pub optional_keys: &'static [&'static str],
    /// Description.
    pub about: &'static str,
}

const fn step_kind(
    name: &'static str,
    needs: &'static [&'static str],
    may: &'static [&'static str],
    about: &'static str,
) -> StepKind {
    StepKind { name, required_keys: needs, optional_keys: may, about }
}

pub const STEPS: &[StepKind] = &[
    step_kind("wait", &["for"], &[], "waits"),
    step_kind("choose", &["who"], &["as"], "only gives nodes a name"),
    step_kind("repeat", &["times", "steps"], &[], "repeats steps"),
    step_kind(
        "race",
        &["steps", "rival"],
        &[],
        "runs `steps` while a second operator runs the steps `rival`, and waits for both",
    ),
    step_kind(
        "hold",
        &["point"],
        &["who", "count", "as"],
        "stops the next task of these nodes that reaches the point, or `count` tasks",
    ),
    step_kind("wait-held", &["point", "within"], &[], "waits until these tasks are stopped, but at most for this time"),
    step_kind("release", &["point"], &[], "lets the tasks at the point continue, and stops no further ones"),
    step_kind(
        "call",
        &["who", "request", "status"],
        &["body", "as"],
        "sends one request, and checks that its status is in the list",
    ),
    step_kind("init", &[], &[], "initialises the cluster through n1 (`bare` only)"),
    step_kind("mount", &[], &[], "mounts the clients' secrets (`bare` only)"),
    step_kind("start-load", &[], &[], "starts the clients (`bare` only)"),
    step_kind("stop-load", &[], &[], "stops the clients and waits for their last calls"),
    step_kind("unseal", &["who"], &["as"], "enters shares until the nodes are unsealed or have enough pending shares"),
    step_kind("crash", &["who"], &["as"], "kills processes; the data that they wrote stays"),
    step_kind("power-cut", &["who"], &["as"], "cuts the power of machines; unsynced data is lost"),
    step_kind("start", &["who"], &["sealed", "as"], "starts processes and, unless `sealed`, enters shares"),
    step_kind("pause", &["who", "for"], &["as"], "suspends processes for some time"),
    step_kind("isolate", &["who"], &["as"], "drops all messages between these nodes and the others"),
    step_kind("cut", &["from", "to"], &["as"], "drops messages in one direction; `as` names the senders"),
    step_kind(
        "degrade",
        &["who"],
        &["loss_percent", "latency_max", "as"],
        "sets message loss and latency on the links of nodes",
    ),
    step_kind("heal-links", &[], &[], "ends all cuts, loss and latency"),
    step_kind("slow-disk", &["who", "sync"], &["as"], "each sync takes the time `sync`"),
    step_kind("stuck-disk", &["who"], &["as"], "syncs hang"),
    step_kind("full-disk", &["who"], &["as"], "calls that need space fail (ENOSPC)"),
    step_kind("nearly-full-disk", &["who"], &["as"], "there is less free space than the server requires for writes"),
    step_kind("failing-disk", &["who", "calls"], &["as"], "`sync`, `write` or `read` fails (EIO)"),
    step_kind("heal-disk", &["who"], &["as"], "ends all faults of disks"),
    step_kind("full-audit-disk", &["who"], &["as"], "the disk of the audit log is full"),
    step_kind("deaf-collector", &["who"], &["as"], "the log collector does not read from the audit socket"),
    step_kind("heal-audit", &["who"], &["as"], "ends all faults of audit devices"),
    step_kind(
        "rot",
        &["who", "path"],
        &["as"],
        "flips bits of a synced byte in a file with `path` in its path; node down",
    ),
    step_kind("wipe", &["who"], &["as"], "deletes all files on the disk; node down"),
    step_kind("recover", &["who"], &["as"], "lets a node continue without the others (`raft/peers.json`); node down"),
    step_kind("image", &["who", "as"], &[], "copies a disk; node down"),
    step_kind("restore-image", &["image"], &[], "puts the copy of a disk back; node down"),
    step_kind("readdress", &["who"], &["as"], "gives nodes new addresses at their next start"),
    step_kind("upgrade", &["who"], &["as"], "installs the present release (`old_release` only); node down"),
    step_kind("kms-up", &[], &["number"], "one KMS works, or both"),
    step_kind("kms-down", &[], &["number"], "the KMS does not answer"),
    step_kind("kms-slow", &[], &["number"], "the KMS answers after all deadlines"),
    step_kind("kms-throttles", &[], &["number"], "the KMS refuses all calls because there are too many"),
    step_kind("kms-flaps", &[], &["number"], "two of three calls to the KMS fail"),
    step_kind("kms-refuses", &[], &["number"], "the nodes have no rights in the KMS"),
    step_kind("kms-key-disabled", &[], &["number"], "the key in the KMS is disabled"),
    step_kind("kms-key-replaced", &[], &["number"], "the key in the KMS was replaced by another"),
    step_kind("configure", &["who", "seal"], &["as"], "changes the seals in the configurations"),
    step_kind("reload", &["who"], &["as"], "makes processes reload their configuration (SIGHUP)"),
    step_kind("lift", &["who"], &["as"], "enters recovery keys until they have ended a deliberate seal"),
    step_kind(
        "migrate",
        &[],
        &["who", "as"],
        "enters shares until the seal migration is complete; these nodes are killed meanwhile",
    ),
    step_kind(
        "expect-seal",
        &["who", "seal", "within"],
        &["as"],
        "waits until nodes are unsealed by the seals in their configuration, and no migration runs",
    ),
    step_kind("services-up", &[], &[], "the database and the service that hand out accounts work"),
    step_kind("services-shaky", &[], &[], "the database and the service are slow, break connections and delay changes"),
    step_kind("services-down", &[], &[], "the database and the service do not answer"),
    step_kind(
        "lose-answers",
        &["for"],
        &[],
        "lets one of five transactions end with an unknown outcome, while the leader stays",
    ),
    step_kind("revoke-leases", &[], &[], "revokes all leases with `sys/leases/revoke-prefix`"),
    step_kind(
        "rotate-root",
        &[],
        &[],
        "changes the password of the database's first user, without waiting for the answer",
    ),
    step_kind("crash-at", &["event", "within"], &["as"], "kills the next node that reaches this event"),
    step_kind("clock-ahead", &["who", "by"], &["as"], "moves wall clocks forward"),
    step_kind("clock-back", &["who", "by"], &["as"], "moves wall clocks back"),
    step_kind("seal", &[], &[], "calls `sys/seal` on the active node"),
    step_kind("step-down", &[], &[], "calls `sys/step-down` on the active node"),
    step_kind("remove-peer", &["who"], &["as"], "removes nodes from the cluster"),
    step_kind(
        "clean-up-dead",
        &[],
        &[],
        "lets autopilot remove members that are dead for a minute, as long as three voters stay",
    ),
    step_kind(
        "generate-root",
        &[],
        &[],
        "creates a root token from the shares, with the last two at once, and uses it",
    ),
    step_kind("make-shares", &[], &[], "creates new unseal shares, which are invalid until they are verified"),
    step_kind(
        "replace-shares",
        &["who"],
        &["as"],
        "verifies the new shares, which makes them valid; these nodes are killed meanwhile",
    ),
    step_kind("save-snapshot", &["who", "as"], &[], "saves a snapshot through a node; stop the load first"),
    step_kind(
        "restore-snapshot",
        &["image"],
        &["who", "as"],
        "restores a snapshot; these nodes are killed meanwhile and start again",
    ),
    step_kind(
        "take-over",
        &["image", "who"],
        &["as"],
        "founds a new cluster on a wiped node and restores a snapshot of the old cluster there",
    ),
    step_kind(
        "schedule-snapshots",
        &[],
        &["within"],
        "lets the active node take a snapshot in each such time, or every 2 s",
    ),
    step_kind("expect-snapshots", &["count", "within"], &[], "waits until this number of further snapshots were taken"),
    step_kind(
        "expect-full",
        &["who", "within"],
        &["as"],
        "waits until writes are refused because the disk is full; deletions and snapshots must still work",
    ),
    step_kind("wait-active", &["within"], &[], "waits until a node is active"),
    step_kind("progress", &["who", "within"], &["as"], "waits until the node acknowledges a new write"),
    step_kind(
        "expect-reads",
        &["who", "for", "within"],
        &["as"],
        "checks that the node answers each read within the time `within`",
    ),
    step_kind("expect-risen", &["within"], &[], "waits until the features of the present release work"),
    step_kind("expect-not-risen", &["for"], &[], "checks that the features of the present release are refused"),
    step_kind("expect-no-active", &["for"], &[], "checks that no node is active"),
    step_kind("expect-peers", &["count", "within"], &[], "waits until the cluster has this number of members"),
    step_kind(
        "expect-sealed",
        &["who", "within"],
        &["as"],
        "waits until nodes are sealed, and answer no path that needs a token",
    ),
    step_kind("expect-shares", &["who", "within"], &["as"], "checks that only the valid shares unseal a sealed node"),
    step_kind(
        "expect-refusal",
        &["who", "within"],
        &["as"],
        "waits until the node refuses to take part, or ends by itself",
    ),
    step_kind(
        "expect-removed",
        &["who", "within"],
        &["as"],
        "waits until the node reports that it was removed, and serves nothing",
    ),
    step_kind("abandon", &["who"], &["as"], "leaves nodes dead in the finale"),
    step_kind("replicate", &[], &[], "makes `main` a primary and `dr` its secondary, without waiting for the copy"),
    step_kind("demote", &["site"], &[], "makes a primary a secondary"),
    step_kind("promote", &["site"], &["force"], "makes a secondary the primary, and sends the clients there"),
    step_kind("follow", &["site"], &[], "lets a secondary follow the present primary (`update-primary`)"),
    step_kind("revoke-secondary", &[], &[], "revokes the secondary, and checks that it gets no later write"),
    step_kind("cut-sites", &[], &[], "drops all messages between the sites"),
    step_kind(
        "expect-in-step",
        &["within"],
        &[],
        "waits until the secondary's running nodes have all that the primary has now",
    ),
    step_kind(
        "expect-secondary",
        &["site", "within"],
        &[],
        "waits until a site's running nodes report that it is a secondary",
    ),
    step_kind(
        "expect-fenced",
        &["site", "within"],
        &[],
        "waits until a former primary refuses clients, and checks that it serves none before",
    ),
    step_kind("expect-no-promotion", &["site"], &[], "checks that a promotion without `force` is refused"),
    step_kind(
        "operate-freely",
        &["times"],
        &[],
        "connects the sites, and lets the free operator play this number of rounds",
    ),
];

/// Returns the kind with the most similar name, if one is similar.
pub fn suggest_kind(name: &str) -> Option<&'static str> {
    let near = STEPS.iter().map(|kind| (strsim::jaro_winkler(kind.name, name), kind.name));
    near.filter(|(nearness, _)| *nearness > 0.8).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}

/// Returns the JSON Schema of scenarios (draft 2020-12), which editors use for completion and checks (`#:schema` in the
/// first line).
pub fn json_schema() -> Value {
    let kinds: Vec<Value> = STEPS.iter().map(step_schema).collect();
    let acts: BTreeMap<&str, Value> =
        KINDS.iter().map(|(name, _)| (*name, json!({ "type": "integer", "minimum": 0 }))).collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "A scenario of holdfast-sim and holdfast-chaos",
        "type": "object",
        "required": ["name", "about"],
        "additionalProperties": false,
        "properties": {
            "name": { "type": "string", "description": "the file's name without .toml" },
            "about": { "type": "string", "description": "one sentence: the fault, and what the cluster must do" },
            "nodes": { "type": "integer", "minimum": 1, "maximum": 9, "default": 3 },
            "sites": { "type": "array", "items": { "type": "integer", "minimum": 1, "maximum": 8 }, "minItems": 2, "maxItems": 3, "description": "instead of `nodes`: the number of nodes at the sites main, dr and perhaps dr2, together at most 9" },
            "bare": { "type": "boolean", "default": false, "description": "the steps initialise and unseal the cluster, mount the secrets and start the load" },
            "kms": { "$ref": "#/$defs/seal", "description": "the seals in the first configurations; without this key there is no KMS" },
            "dr_kms": { "$ref": "#/$defs/seal", "description": "the same for the site dr; without this key `second` if main has a KMS" },
            "limit": { "$ref": "#/$defs/duration", "description": "simulated time after which the run ends as failed (3m)" },
            "latency_max": { "$ref": "#/$defs/duration", "description": "maximum latency of a message on a healthy link (4ms)" },
            "log_kept": { "type": "integer", "minimum": 0, "description": "bytes of log after which a node takes a snapshot; without this key the seed draws a number" },
            "performance_multiplier": { "type": "integer", "minimum": 1, "maximum": 10, "default": 1, "description": "the nodes' factor on Raft's timeouts; a server's own default is 5" },
            "audit": { "type": "array", "items": { "enum": AUDIT_DEVICES }, "description": "each node's audit devices" },
            "old_release": { "type": "boolean", "default": false, "description": "the nodes start as programs of an older release" },
            "old_version": { "enum": [1, 3], "default": 1, "description": "the cluster version of that older release" },
            "stalls": { "type": "boolean", "description": "true: every seed has many delays and stalls of tasks; false: no seed has any; without this key the seed decides" },
            "load": {
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "clients": { "type": "integer", "minimum": 0, "default": 3 },
                    "keys": { "type": "integer", "minimum": 1, "default": 4 },
                    "read_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 40 },
                    "cas_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 20 },
                    "pause_max": { "$ref": "#/$defs/duration" },
                    "deadline": { "$ref": "#/$defs/duration" }
                }
            },
            "access": {
                "type": "object",
                "description": "clients that use tokens, policies, mounts and wrapped answers",
                "required": ["acts"],
                "additionalProperties": false,
                "properties": {
                    "clients": { "type": "integer", "minimum": 0, "default": 4 },
                    "policies": { "type": "integer", "minimum": 1, "default": 2 },
                    "mounts": { "type": "integer", "minimum": 1, "default": 1 },
                    "newest": { "type": "integer", "minimum": 1, "default": 4 },
                    "uses": { "$ref": "#/$defs/numbers", "description": "number of requests that a token allows; 0 is no limit" },
                    "ttl": { "$ref": "#/$defs/durations" },
                    "pause_max": { "$ref": "#/$defs/duration" },
                    "deadline": { "$ref": "#/$defs/duration" },
                    "acts": { "type": "object", "description": "how often clients do each act, relative to the other acts", "additionalProperties": false, "properties": acts }
                }
            },
            "leases": {
                "type": "object",
                "description": "clients that get accounts with a lease",
                "additionalProperties": false,
                "properties": {
                    "clients": { "type": "integer", "minimum": 0, "default": 3 },
                    "ttl": { "$ref": "#/$defs/durations" },
                    "pause_max": { "$ref": "#/$defs/duration" },
                    "deadline": { "$ref": "#/$defs/duration" },
                    "renew_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 20 },
                    "revoke_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 10 }
                }
            },
            "objects": objects_schema(),
            "step": { "type": "array", "items": { "$ref": "#/$defs/step" } }
        },
        "$defs": {
            "duration": { "type": "string", "pattern": DURATION },
            "durations": { "type": "string", "pattern": format!("{}(\\.\\.{})?$", DURATION.trim_end_matches('$'), &DURATION[1..DURATION.len() - 1]) },
            "numbers": { "type": "string", "pattern": "^[0-9]+(\\.\\.[0-9]+)?$" },
            "seal": { "enum": ["shares", "first", "no-more", "both", "moving", "second"] },
            "point": { "enum": crate::program::HOLD_POINTS },
            "who": {
                "type": "string",
                "description": "all, leader, follower, any, quorum (running nodes without which there is no majority), n1 to n9, a name that an earlier `as` gave, others:A,B (all nodes except these), other:A,B (one node that is none of these); with two sites, @main or @dr after it names the site (leader@dr)"
            },
            "step": { "oneOf": kinds }
        }
    })
}

fn objects_schema() -> Value {
    let kinds: Vec<&str> = crate::workload::objects::kinds::KINDS.iter().map(|kind| kind.name).collect();
    json!({
        "type": "object",
        "description": "clients that create objects of all kinds, and change each with several requests at the same time",
        "additionalProperties": false,
        "properties": {
            "clients": { "type": "integer", "minimum": 0, "default": 4 },
            "kinds": { "type": "array", "items": { "enum": kinds }, "minItems": 1, "description": "without this key all kinds that the scenario can have, except secret-id, transit-key and static-role" },
            "pause_max": { "$ref": "#/$defs/duration" },
            "deadline": { "$ref": "#/$defs/duration" }
        }
    })
}

fn step_schema(kind: &StepKind) -> Value {
    let mut properties: BTreeMap<&str, Value> =
        kind.required_keys.iter().chain(kind.optional_keys).map(|key| (*key, key_schema(kind.name, key))).collect();
    properties.insert("do", json!({ "const": kind.name }));
    let required: Vec<&str> = ["do"].iter().chain(kind.required_keys).copied().collect();
    json!({
        "type": "object",
        "description": kind.about,
        "required": required,
        "additionalProperties": false,
        "properties": properties
    })
}

fn key_schema(kind: &str, key: &str) -> Value {
    match key {
        "who" | "from" | "to" => json!({ "$ref": "#/$defs/who" }),
        "for" | "sync" => json!({ "$ref": "#/$defs/durations" }),
        "within" | "latency_max" | "by" => json!({ "$ref": "#/$defs/duration" }),
        "times" => json!({ "$ref": "#/$defs/numbers" }),
        "sealed" | "force" => json!({ "type": "boolean" }),
        "site" => json!({ "enum": Site::ALL.map(Site::name) }),
        "loss_percent" => json!({ "type": "number", "minimum": 0, "maximum": 100 }),
        "seal" => json!({ "$ref": "#/$defs/seal" }),
        "number" => json!({ "enum": [1, 2] }),
        "event" => json!({ "enum": EVENTS }),
        "calls" => json!({ "enum": ["sync", "write", "read"] }),
        "count" => json!({ "type": "integer", "minimum": 0 }),
        "steps" | "rival" => json!({ "type": "array", "items": { "$ref": "#/$defs/step" } }),
        "point" => json!({ "$ref": "#/$defs/point" }),
        "request" => json!({ "type": "string", "pattern": format!("^({}) [^/]", METHODS.join("|")) }),
        "body" => json!({ "type": "object" }),
        "status" => json!({ "type": "array", "items": { "type": "integer" } }),
        "image" => {
            json!({ "type": "string", "description": format!("the `as` of the earlier step that saved the data for `{kind}`") })
        }
        _ => json!({ "type": "string" }),
    }
}

/// Events at which `crash-at` can kill a node.
pub const EVENTS: [&str; 3] = ["intent committed", "intent carried out", "result committed"];

/// Methods of the request of a step `call`.
pub const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

/// Pattern of a duration that [`super::span`] accepts.
const DURATION: &str = "^[0-9]+(us|ms|s|m)$";

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_value(key: &str) -> &'static str {
        match key {
            "who" | "from" | "to" => "\"n1\"",
            "sealed" | "force" => "true",
            "site" => "\"dr\"",
            "loss_percent" => "2.5",
            "calls" => "\"sync\"",
            "seal" => "\"both\"",
            "number" => "2",
            "event" => "\"intent committed\"",
            "count" => "3",
            "times" => "\"2..4\"",
            "steps" | "rival" => "[{ do = \"wait\", for = \"1s\" }]",
            "point" => "\"commit\"",
            "request" => "\"PUT sys/seal\"",
            "body" => "{ scope = \"node\" }",
            "status" => "[204]",
            "image" => "\"earlier\"",
            "path" => "\"log\"",
            "as" => "\"name\"",
            _ => "\"2s\"",
        }
    }

    fn try_parse(kind: &str, keys: &[&str]) -> Result<(), String> {
        let earlier = "[[step]]\ndo = \"image\"\nwho = \"n1\"\nas = \"earlier\"\n";
        let keys: String = keys.iter().map(|key| format!("{key} = {}\n", sample_value(key))).collect();
        let sites = if kind == "take-over" { "" } else { "sites = [3, 3]\n" };
        let text = format!("name = \"x\"\nabout = \"y\"\n{sites}{earlier}[[step]]\ndo = \"{kind}\"\n{keys}");
        super::super::parse("x.toml", &text).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn the_parser_accepts_the_steps_of_the_table() {
        for StepKind { name, required_keys: needs, optional_keys: may, .. } in STEPS {
            let all: Vec<&str> = needs.iter().chain(*may).copied().collect();
            assert_eq!(try_parse(name, &all), Ok(()));
            assert_eq!(try_parse(name, needs), Ok(()));
            // The parser does not require `as`. The step itself checks it.
            for missing in needs.iter().filter(|key| **key != "as") {
                let rest: Vec<&str> = needs.iter().filter(|key| *key != missing).copied().collect();
                assert!(try_parse(name, &rest).is_err(), "{name} was accepted without {missing}");
            }
        }
    }

    #[test]
    fn the_schema_in_the_repository_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/schema.json");
        let written: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        assert_eq!(written, json_schema(), "update it: holdfast-sim schema > scenarios/schema.json");
    }

    #[test]
    fn the_manual_describes_every_step_in_the_same_words() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/simulation-reference.md");
        let manual = std::fs::read_to_string(path).unwrap();
        let is_described = |kind: &&StepKind| {
            let (begin, end) = (format!("| `{}` |", kind.name), format!("| {} |", kind.about));
            manual.lines().any(|line| line.starts_with(&begin) && line.ends_with(&end))
        };
        let missing: Vec<&str> = STEPS.iter().filter(|kind| !is_described(kind)).map(|kind| kind.name).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn typing_errors_get_a_suggestion() {
        assert_eq!(suggest_kind("full-audit"), Some("full-audit-disk"));
        assert_eq!(suggest_kind("powercut"), Some("power-cut"));
        assert_eq!(suggest_kind("fly"), None);
    }
}
