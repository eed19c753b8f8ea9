//! Real records of Vault and OpenBao for the tests of imports. Each crate has them in `testdata/`.
#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{FindingKind, ForeignLease, ForeignLogin, ForeignMount, Import, ImportResult, Object, Product, Report};
use crate::Backend;
use crate::logical::Operation;
use crate::testing::TestMount;
use holdfast_base::runtime::{Entropy, UnixTime};

/// One mount of a real server.
pub struct Example {
    pub product: Product,
    pub mount: ForeignMount,
    pub records: BTreeMap<String, Vec<u8>>,
    /// Secrets that clients got, `answers` of the server, and the internal data of `leases`.
    pub facts: Value,
    /// Time of the snapshot.
    now: UnixTime,
}

impl Example {
    /// Returns the mount at `path` of each server in the file that has it. A record is an object, or a text in base64.
    pub fn all(file: &str, path: &str) -> Vec<Example> {
        let file: Value = serde_json::from_str(file).unwrap();
        let of_server = |(name, product): (&str, Product)| {
            let facts = file[name]["mounts"].get(path)?.clone();
            let record = |(key, value): (&String, &Value)| match value {
                Value::String(text) => (key.clone(), STANDARD.decode(text).unwrap()),
                value => (key.clone(), value.to_string().into_bytes()),
            };
            let records = facts["records"].as_object().unwrap().iter().map(record).collect();
            let backend_aware_uuid = facts["backend_aware_uuid"].as_str().unwrap_or_default().to_string();
            let mount = ForeignMount { path: path.to_string(), backend_aware_uuid, ..ForeignMount::default() };
            let now = UnixTime::parse_rfc3339(file[name]["time"].as_str().unwrap()).unwrap();
            Some(Example { product, mount, records, facts, now })
        };
        let servers = [("Vault 2.0.1", Product::Vault), ("OpenBao 2.7.2", Product::OpenBao)];
        let all: Vec<Example> = servers.into_iter().filter_map(of_server).collect();
        assert!(!all.is_empty(), "no server has the mount {path}");
        all
    }

    /// Sets a field of a stored record. `pointer` is a JSON pointer, whose last part may be new.
    pub fn set(&mut self, key: &str, pointer: &str, value: Value) {
        let mut record: Value = serde_json::from_slice(&self.records[key]).unwrap();
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        record.pointer_mut(parent).unwrap()[name] = value;
        self.records.insert(key.to_string(), record.to_string().into_bytes());
    }

    /// Returns the first key that begins with `prefix`.
    pub fn key_below(&self, prefix: &str) -> String {
        self.records.keys().find(|key| key.starts_with(prefix)).unwrap().clone()
    }

    /// Imports the mount for a client on loopback, and checks that exactly the paths in `left_out` are left out.
    #[track_caller]
    pub fn import<B: Backend>(&self, backend: B, left_out: &[&str]) -> (TestMount<B>, Report) {
        let mut mount = TestMount::new(backend);
        mount.now = self.now;
        mount.client.address = "127.0.0.1".into();
        let report = mount.import(self.product, &self.mount, &self.records).unwrap();
        assert_eq!(self.paths(&report, FindingKind::LeftOut), left_out, "{:?}: {:#?}", self.product, report.findings);
        (mount, report)
    }

    /// Returns the sorted paths of one kind of findings, relative to the mount.
    pub fn paths<'a>(&self, report: &'a Report, kind: FindingKind) -> Vec<&'a str> {
        let findings = report.findings.iter().filter(|finding| finding.kind == kind);
        let mut paths: Vec<&str> = findings.map(|finding| &finding.path[self.mount.path.len()..]).collect();
        paths.sort_unstable();
        paths
    }

    /// Repeats the requests that the real server has answered. The new answers may have more fields.
    #[track_caller]
    pub fn assert_same_answers<B: Backend>(&self, mount: &mut TestMount<B>) {
        let (answers, mut differences) = (self.facts["answers"].as_array().unwrap(), Vec::new());
        assert!(!answers.is_empty());
        for answer in answers {
            let path = answer["path"].as_str().unwrap();
            let operation: Operation = serde_json::from_value(answer["operation"].clone()).unwrap();
            match mount.run(operation, path, answer.get("body").cloned().unwrap_or_else(|| json!({}))) {
                Ok(response) => compare(path, &answer["data"], &json!(response.data), &mut differences),
                Err(error) => differences.push(format!("{path}: {error}")),
            }
        }
        assert!(differences.is_empty(), "{:?}:\n{}", self.product, differences.join("\n"));
    }

    /// Imports a lease with this internal data and an hour to live, and returns its secret.
    pub fn import_lease<B: Backend>(&self, backend: B, mount: &mut TestMount<B>, data: &Value) -> ImportResult<Value> {
        let (internal_data, expires) = (&to_object(data), self.now.plus(std::time::Duration::from_secs(3600)));
        let lease = ForeignLease { id: "", path: "", internal_data, data: &Object::default(), expires };
        let (secret, written) = self.run(|import| backend.describe().importer.unwrap().import_lease(import, &lease));
        written.iter().for_each(|(key, value)| mount.store(key, value));
        secret
    }

    /// Imports the login of a token, and returns the data for its renewals.
    pub fn import_login(&self, backend: &dyn Backend, internal: &Value, metadata: &Value) -> BTreeMap<String, String> {
        let (internal_data, metadata) = (&to_object(internal), &serde_json::from_value(metadata.clone()).unwrap());
        let login = ForeignLogin {
            path: "login",
            auth: &Object::default(),
            issued: UnixTime(0),
            internal_data,
            metadata,
            alias: "",
        };
        self.run(|import| backend.describe().importer.unwrap().import_login(import, &login)).0.unwrap()
    }

    fn run<T>(&self, function: impl FnOnce(&mut Import<'_>) -> T) -> (T, BTreeMap<String, Vec<u8>>) {
        let (mut written, mut report, entropy) =
            (BTreeMap::<String, Vec<u8>>::new(), Report::default(), Entropy::seeded_u64(2));
        let result = function(&mut Import {
            product: self.product,
            mount: &self.mount,
            source: &self.records,
            sink: &mut written,
            report: &mut report,
            now: self.now,
            entropy: &entropy,
        });
        (result, written)
    }
}

fn to_object(value: &Value) -> Object {
    Object(value.as_object().unwrap().clone())
}

fn compare(at: &str, old: &Value, new: &Value, differences: &mut Vec<String>) {
    let is_empty = |value: &Value| !Object::default().with("", value.clone()).is_set("");
    match old {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().for_each(|(name, old)| compare(&format!("{at}.{name}"), old, &new[name], differences));
        }
        _ if old == new || is_empty(old) && is_empty(new) => {}
        _ => differences.push(format!("{at}: {old} is now {new}")),
    }
}
