//! Imports a role or a setting through the endpoint that writes it, so that the checks of the endpoint apply. The fields
//! of the endpoint's row also decide what is supported: a stored field that the row lacks may be a restriction, so its
//! record is left out.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::fields::{ROOT_ROTATION, unsupported_field};
use super::kinds::Kind;
use super::{Import, ImportError, ImportResult, Object};
use crate::logical::no_effect;
use crate::logical::route::FieldKind;
use crate::logical::{Request, Result};
use crate::{Backend, Call, Effect, MountCache, MountTxn, endpoint, json};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::Offload;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A few records of the new mount in memory. An endpoint sees only these. [`Import::store`] writes them.
#[derive(Clone, Default)]
pub struct Draft {
    records: BTreeMap<String, Bytes>,
    /// The endpoint gets this value instead of the answer of another service, because an import has no network.
    pub external_reply: Value,
    /// The path of each write that has set a field without an effect, and the warning for the report.
    warnings: Vec<(String, String)>,
}

impl Draft {
    /// Returns a record that an endpoint has written.
    pub fn get_json<T: DeserializeOwned>(&self, key: &str) -> ImportResult<T> {
        Ok(json::decode(key, self.records.get(key).map_or(&[][..], |bytes| &bytes[..]))?)
    }

    /// Moves the records below a folder to a new draft.
    pub fn split_off(&mut self, folder: &str) -> Draft {
        let all = std::mem::take(&mut self.records);
        let (below, others) = all.into_iter().partition(|(key, _)| key.starts_with(folder));
        self.records = others;
        Draft { records: below, ..Draft::default() }
    }
}

/// Returns the result of a function that waits only for a [`Draft`].
pub fn run_now<T>(function: impl Future<Output = Result<T>>) -> ImportResult<T> {
    Ok(function.now_or_never().ok_or_else(|| ImportError::Failed("an import cannot wait for other tasks".into()))??)
}

impl Import<'_> {
    /// Sends the fields to an endpoint, and stores its records.
    pub fn write(&mut self, backend: &'static dyn Backend, path: &str, fields: Object) -> ImportResult<()> {
        let mut draft = Draft::default();
        self.write_to_draft(&mut draft, backend, path, fields)?;
        self.store(draft)
    }

    /// Sends the fields to an endpoint. A number in a field for a duration counts nanoseconds, as in the stored records.
    /// After an error the draft is unchanged.
    pub fn write_to_draft(
        &self,
        draft: &mut Draft,
        backend: &'static dyn Backend,
        path: &str,
        fields: Object,
    ) -> ImportResult<()> {
        let endpoint = backend.find(path).ok_or_else(|| ImportError::unusable("the name is not valid"))?;
        let mut data = Map::new();
        for (name, value) in fields.0.iter().filter(|(_, value)| !value.is_null()) {
            let value = match (endpoint.fields.iter().find(|field| field.name == name), value.as_i64()) {
                (None, _) if fields.is_set(name) => return Err(unsupported_field(name)),
                (None, _) => continue,
                (Some(field), Some(nanos)) if field.kind == FieldKind::Duration => {
                    // Zero often means no limit, so a part of a second must not become zero.
                    Value::from(nanos / NANOS_PER_SECOND + (nanos % NANOS_PER_SECOND).signum())
                }
                (Some(_), _) => value.clone(),
            };
            data.insert(name.clone(), value);
        }
        let mut changed = draft.clone();
        let request = Request { data, ..Request::internal(path) };
        match self.call(&mut changed, &request, async |call| endpoint::run(endpoint, call).await)? {
            Effect::Answer(_) => {
                let warnings = no_effect::warnings(endpoint.fields, &request);
                changed.warnings.extend(warnings.map(|warning| (path.to_string(), warning)));
                let is_of = |kind: &&Kind| {
                    path.strip_prefix(kind.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                };
                for kind in backend.describe().migrated_objects.iter().filter(is_of) {
                    changed
                        .warnings
                        .extend(kind.caveats_of(&request.data).map(|advice| (kind.path.into(), advice.into())));
                }
                *draft = changed;
                Ok(())
            }
            _ => Err(ImportError::unusable("the import would have to ask another service")),
        }
    }

    /// Runs a function of the backend on a draft. The path of the request is relative to the mount.
    pub fn call<T>(
        &self,
        draft: &mut Draft,
        request: &Request,
        function: impl AsyncFnOnce(Call<'_>) -> Result<T>,
    ) -> ImportResult<T> {
        let (reply, offload, cache) = (draft.external_reply.clone(), Offload::inline(), MountCache::default());
        run_now(function(Call {
            request,
            path: &request.path,
            mount: &self.mount.path,
            accessor: &self.mount.accessor,
            options: &self.mount.options,
            // Settings only compare their own limits with these, for warnings.
            default_lease: std::time::Duration::MAX,
            max_lease: std::time::Duration::MAX,
            caller: None,
            cubbyhole: None,
            identity: &|_| None,
            params: Vec::new(),
            told: Some(&reply),
            txn: draft,
            now: self.now,
            entropy: self.entropy,
            offload: &offload,
            limits: &Limits::PRODUCTION,
            kept: &cache,
        }))
    }

    /// Writes all records of a draft to the new mount.
    pub fn store(&mut self, draft: Draft) -> ImportResult<()> {
        draft.warnings.into_iter().for_each(|(path, warning)| self.note_change(&path, warning));
        draft.records.iter().try_for_each(|(key, value)| self.put(key, value))
    }

    /// Calls `convert` with the name and the fields of each record in `folder`, and counts it as one of `what`. The report
    /// names a record by its path below `api_folder`.
    pub fn for_each_object(
        &mut self,
        folder: &str,
        api_folder: &str,
        what: &'static str,
        mut convert: impl FnMut(&mut Self, &str, Object) -> ImportResult<()>,
    ) -> ImportResult<()> {
        self.for_each(folder, |import, name, bytes| {
            let converted = match name.contains('/') {
                // The path of such a name would belong to another endpoint.
                true => Err(ImportError::unusable("the name contains a slash")),
                false => Object::parse(bytes).and_then(|fields| convert(import, name, fields)),
            };
            if import.or_leave_out(&format!("{api_folder}{name}"), converted)?.is_some() {
                import.count(what);
            }
            Ok(())
        })
    }

    /// Calls `convert` with the fields of the record at `key`, if it exists. The report names the record by `api_path`.
    pub fn with_object(
        &mut self,
        key: &str,
        api_path: &str,
        convert: impl FnOnce(&mut Self, Object) -> ImportResult<()>,
    ) -> ImportResult<()> {
        let Some(bytes) = self.get(key)? else { return Ok(()) };
        let converted = Object::parse(&bytes).and_then(|fields| convert(self, fields));
        self.or_leave_out(api_path, converted).map(drop)
    }

    /// Reports each record that is not in `known`. An entry that ends with a slash stands for all records below it.
    pub fn leave_out_unknown(&mut self, known: &[&str]) -> ImportResult<()> {
        self.for_each_key("", |_, key| {
            match known.iter().any(|known| key == *known || known.ends_with('/') && key.starts_with(known)) {
                true => Ok(()),
                false => Err(ImportError::unusable("this kind of record is not supported")),
            }
        })
    }

    /// Removes the fields of [`ROOT_ROTATION`], which restrict no caller, and reports a rotation that ends.
    pub fn without_root_rotation(&mut self, api_path: &str, fields: Object) -> Object {
        let is_scheduled =
            ["rotation_period", "rotation_schedule", "rotation_policy"].iter().any(|name| fields.is_set(name));
        if is_scheduled && !fields.is_set("disable_automated_rotation") {
            self.note_change(api_path, "the server does not rotate this password by time");
        }
        fields.without(&ROOT_ROTATION)
    }
}

impl MountTxn for Draft {
    fn get<'a>(&'a mut self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        Box::pin(ready(Ok(self.records.get(key).cloned())))
    }

    fn put(&mut self, key: &str, value: &[u8]) {
        self.records.insert(key.to_string(), Bytes::copy_from_slice(value));
    }

    fn delete(&mut self, key: &str) {
        self.records.remove(key);
    }

    fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(ready(Ok(list_names(self.records.keys(), prefix, after, limit))))
    }

    fn password_policy<'a>(&'a mut self, _: &'a str) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(ready(Ok(None)))
    }
}

/// Does [`MountTxn::list`] for keys in memory.
pub(crate) fn list_names<'a>(
    keys: impl Iterator<Item = &'a String>,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Vec<String> {
    let names = keys.filter_map(|key| key.strip_prefix(prefix)?.split_inclusive('/').next());
    let names: BTreeSet<&str> = names.filter(|name| *name > after).collect();
    names.into_iter().take(limit).map(String::from).collect()
}
