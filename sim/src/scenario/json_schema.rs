//! The JSON Schema of scenarios.

use std::collections::BTreeMap;

use holdfast_raft::version::OLDEST;
use serde_json::{Value, json};

use super::steps::keys::key_schema;
use super::steps::{StepKind, all_kinds};
use crate::config::installation::AUDIT_DEVICES;
use crate::workload::access::KINDS;

/// Returns the JSON Schema of scenarios (draft 2020-12), which editors use for completion and checks (`#:schema` in the
/// first line).
pub fn json_schema() -> Value {
    let kinds: Vec<Value> = all_kinds().map(step_schema).collect();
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
            "self_init": { "type": "integer", "minimum": 1, "maximum": 9, "description": "the nodes have `initialize` stanzas, and wait for this number of nodes; needs `bare` and `kms`" },
            "kms": { "$ref": "#/$defs/seal", "description": "the seals in the first configurations; without this key there is no KMS" },
            "dr_kms": { "$ref": "#/$defs/seal", "description": "the same for the site dr; without this key `second` if main has a KMS" },
            "limit": { "$ref": "#/$defs/duration", "description": "simulated time after which the run ends as failed (3m)" },
            "latency_max": { "$ref": "#/$defs/duration", "description": "maximum latency of a message on a healthy link (4ms)" },
            "log_kept": { "type": "integer", "minimum": 0, "description": "bytes of log after which a node takes a snapshot; without this key the seed draws a number" },
            "performance_multiplier": { "type": "integer", "minimum": 1, "maximum": 10, "default": 1, "description": "the nodes' factor on Raft's timeouts; a server's own default is 5" },
            "audit": { "type": "array", "items": { "enum": AUDIT_DEVICES }, "description": "each node's audit devices" },
            "old_release": { "type": "boolean", "default": false, "description": "the nodes start as programs of an older release" },
            "old_version": { "enum": [OLDEST - 1, OLDEST], "default": OLDEST, "description": "the cluster version of that older release" },
            "stalls": { "type": "boolean", "description": "true: every seed has many delays and stalls of tasks; false: no seed has any; without this key the seed decides" },
            "load": {
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "clients": { "type": "integer", "minimum": 0, "default": 3 },
                    "keys": { "type": "integer", "minimum": 1, "default": 4 },
                    "read_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 40 },
                    "cas_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 20 },
                    "requesters": { "type": "integer", "minimum": 0, "default": 0, "description": "clients whose writes need approvals" },
                    "plugin_clients": { "type": "integer", "minimum": 0, "default": 0, "description": "clients of a plugin that dies and hangs" },
                    "subscribers": { "type": "integer", "minimum": 0, "default": 0, "description": "clients that subscribe to events" },
                    "agents": { "type": "integer", "minimum": 0, "default": 0, "description": "agents with a template and a cache" },
                    "shown_within": { "$ref": "#/$defs/duration" },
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
                    "revoke_percent": { "type": "integer", "minimum": 0, "maximum": 100, "default": 10 },
                    "aws": { "type": "boolean", "default": false, "description": "clients get IAM users from the engine aws instead of database users" }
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
            "kinds": { "type": "array", "items": { "enum": kinds }, "minItems": 1, "description": "without this key all kinds that the scenario can have, except upper-member and the kinds after it" },
            "namespaces": { "type": "boolean", "default": false, "description": "gives three of four objects a namespace of their own, if their kind can run there" },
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

/// Pattern of a duration that [`super::parse_duration`] accepts.
const DURATION: &str = "^([0-9]+|([0-9]*\\.?[0-9]+(ns|us|µs|ms|s|m|h|d))+)$";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_in_the_repository_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/schema.json");
        let written: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        assert_eq!(written, json_schema(), "update it: holdfast-sim schema > scenarios/schema.json");
    }
}
