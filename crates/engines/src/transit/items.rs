//! Inputs of a request: a single one, or a batch. Both are read, processed and answered in the same way.

use serde_json::{Map, Value, json};

use super::key::Key;
use super::kind::KeyKind;
use super::routes::UNSUPPORTED_IN_ITEMS;
use holdfast_backend::logical::request::as_object;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::tools::decode_base64;
use holdfast_base::limits;
use holdfast_base::runtime::{Offload, Pool};

/// Inputs of a request.
pub(super) struct Items {
    items: Vec<Item>,
    is_batch: bool,
    /// HTTP status if only some items failed; `None` is 400.
    partial: Option<u16>,
}

/// An input: the fields of the request, or of an object in its batch.
pub(super) struct Item(Map<String, Value>);

/// Result of an item.
pub(super) type ItemResult = Result<Map<String, Value>>;

impl Items {
    /// Reads the field `batch_input`, or else the request itself as a single item.
    ///
    /// # Errors
    /// 400 if the batch is empty, too long or not a list of objects, or if an item asks for what is not supported.
    pub fn from_request(request: &Request, kind: KeyKind) -> Result<Items> {
        Items::with_shared_fields(request, kind, &[])
    }

    /// Like [`Items::from_request`], for a caller that applies the request's fields in `shared` to all items.
    pub fn with_shared_fields(request: &Request, kind: KeyKind, shared: &[&str]) -> Result<Items> {
        let batch = match request.data.get("batch_input") {
            None | Some(Value::Null) => {
                return Ok(Items { items: vec![Item(request.data.clone())], is_batch: false, partial: None });
            }
            Some(Value::Array(batch)) => batch,
            Some(_) => return Err(Error::invalid("failed to parse batch input: expected a list of objects")),
        };
        let most = if kind.is_rsa() { limits::TRANSIT_RSA_BATCH } else { limits::TRANSIT_BATCH };
        match batch.len() {
            0 => return Err(Error::invalid("missing batch input to process")),
            count if count > most => {
                let text = format!("the batch has {count} items, but this key type allows at most {most}");
                return Err(Error::invalid(text));
            }
            _ => {}
        }
        let read = |(number, item)| match as_object(item) {
            Some(item) => Ok(Item(item.into_owned())),
            None => Err(Error::invalid(format!("failed to parse batch input: [{number}] expected an object"))),
        };
        let items: Vec<Item> = batch.iter().enumerate().map(read).collect::<Result<_>>()?;
        // Vault ignores them there, so a client would rely on a binding or a version that its ciphertexts lack.
        for name in ["associated_data", "key_version"].into_iter().filter(|name| !shared.contains(name)) {
            let given = request
                .data
                .get(name)
                .filter(|given| !given.is_null() && **given != "" && **given != 0 && **given != "0");
            if given.is_some() && items.iter().any(|item| item.0.get(name) != given) {
                return Err(Error::field(name, "does not apply to batch_input: put it into each item"));
            }
        }
        let is_set = |given: &&Value| !given.is_null() && **given != "" && **given != 0 && **given != "0";
        for name in shared {
            if items
                .iter()
                .filter_map(|item| item.0.get(*name).filter(is_set))
                .any(|own| request.data.get(*name) != Some(own))
            {
                return Err(Error::field(name, "does not apply to one item: put it beside batch_input"));
            }
        }
        for field in &UNSUPPORTED_IN_ITEMS {
            items
                .iter()
                .filter_map(|item| item.0.get(field.name))
                .try_for_each(|value| field.check_supported(value))?;
        }
        let partial = request.integer("partial_failure_response_code")?;
        let partial =
            partial.and_then(|status| u16::try_from(status).ok()).filter(|status| (200..600).contains(status));
        Ok(Items { items, is_batch: true, partial })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Item> {
        self.items.iter()
    }

    pub fn is_batch(&self) -> bool {
        self.is_batch
    }

    /// Processes all items and returns the response; runs on another thread if that takes long. The estimated cost of
    /// an item is its bytes plus `beside`. A failed item of a batch returns the fields of `blank` and its error. With
    /// `fails`, failed items also set the HTTP status of the response.
    ///
    /// # Errors
    /// The error of the only item, if the request has no batch.
    pub async fn process(
        self,
        beside: usize,
        offload: &Offload,
        blank: Value,
        fails: bool,
        work: impl Fn(&Item) -> ItemResult + Send + 'static,
    ) -> Result<Response> {
        let Items { items, is_batch, partial } = self;
        let cost = move |item: &Item| item.size_in_bytes() + beside;
        let done = match Offload::is_small_input(items.iter().map(cost).sum()) {
            true => items.iter().map(|item| (item.reference(), work(item))).collect(),
            false => process_in_chunks(items, offload, cost, work).await,
        };
        if !is_batch {
            let only = done.into_iter().next().map(|(_, answer)| answer);
            let answer = only.unwrap_or_else(|| Err(Error::Internal("the request has no item".into())))?;
            return Ok(Response { data: Some(answer), ..Response::default() });
        }
        let (all, failed) = (done.len(), done.iter().filter(|(_, answer)| answer.is_err()).count());
        let results = done.into_iter().map(|(reference, answer)| {
            let mut shown = answer.unwrap_or_else(|error| {
                let mut shown = blank.as_object().cloned().unwrap_or_default();
                shown.insert("error".into(), json!(error.to_string()));
                shown
            });
            shown.insert("reference".into(), json!(reference));
            Value::Object(shown)
        });
        let response = Response::data(json!({ "batch_results": results.collect::<Vec<_>>() }));
        let status = match failed {
            0 => None,
            _ if !fails => None,
            _ if failed == all => Some(400),
            _ => Some(partial.unwrap_or(400)),
        };
        Ok(Response { partial: status, ..response })
    }
}

/// Processes items on the pool, in short jobs, so that the jobs of other requests do not wait for a whole batch.
async fn process_in_chunks(
    items: Vec<Item>,
    offload: &Offload,
    cost: impl Fn(&Item) -> usize + Copy + Send + 'static,
    mut work: impl Fn(&Item) -> ItemResult + Send + 'static,
) -> Vec<(String, ItemResult)> {
    let mut done = Vec::with_capacity(items.len());
    let mut rest = items.into_iter();
    while !rest.as_slice().is_empty() {
        let slice = move || {
            let mut spent = 0;
            while spent < limits::TRANSIT_SLICE
                && let Some(item) = rest.next()
            {
                spent += cost(&item) + ITEM_COST;
                done.push((item.reference(), work(&item)));
            }
            (rest, done, work)
        };
        (rest, done, work) = offload.run(Pool::Compute, slice).await;
    }
    done
}

/// Cost of an item without any bytes.
const ITEM_COST: usize = 64;

impl Item {
    /// Returns a text field.
    ///
    /// # Errors
    /// 400 if the field is not a text.
    pub fn text(&self, field: &str) -> Result<Option<&str>> {
        match self.0.get(field) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => Err(Error::field(field, "expected a string")),
        }
    }

    /// Returns the decoded bytes of a base64 field.
    ///
    /// # Errors
    /// 400 if the field is not base64.
    pub fn base64_field(&self, field: &str) -> Result<Option<Vec<u8>>> {
        self.text(field)?.map(decode_base64).transpose()
    }

    /// Returns the decoded field `input`.
    ///
    /// # Errors
    /// 400 if the field is not base64.
    pub fn input(&self) -> Result<Option<Vec<u8>>> {
        let wrong = |error| Error::invalid(format!("unable to decode input as base64: {error}"));
        self.text("input")?.map(decode_base64).transpose().map_err(wrong)
    }

    /// Returns the context for key derivation.
    ///
    /// # Errors
    /// 400 if the key requires a context and none is given.
    pub fn context(&self, key: &Key) -> Result<Option<Vec<u8>>> {
        let context = self.base64_field("context")?;
        match key.derived {
            true => context.filter(|context| !context.is_empty()).map(Some).ok_or_else(missing_context_error),
            false => Ok(None),
        }
    }

    /// Returns the field `key_version`; 0 is the latest.
    ///
    /// # Errors
    /// 400 if the field is not a number.
    pub fn version(&self) -> Result<i64> {
        let text = match self.0.get("key_version") {
            None | Some(Value::Null) => return Ok(0),
            Some(Value::String(text)) if text.is_empty() => return Ok(0),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        text.parse().map_err(|_| Error::field("key_version", "expected a whole number"))
    }

    fn reference(&self) -> String {
        self.text("reference").ok().flatten().unwrap_or_default().to_string()
    }

    fn size_in_bytes(&self) -> usize {
        self.0.values().map(|value| value.as_str().map_or(8, str::len)).sum()
    }
}

/// Returns the error for a derived key without a context.
pub(super) fn missing_context_error() -> Error {
    Error::invalid("missing 'context' for key derivation: this key requires a context")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;

    use super::*;
    use holdfast_base::runtime::offload::{Job, OffloadSource};

    struct Counter(Arc<AtomicUsize>);

    impl OffloadSource for Counter {
        fn run(&self, _pool: Pool, job: Job) -> BoxFuture<'static, ()> {
            self.0.fetch_add(1, Ordering::Relaxed);
            job();
            Box::pin(std::future::ready(()))
        }
    }

    #[test]
    fn a_long_batch_is_many_short_jobs() {
        let jobs = Arc::new(AtomicUsize::new(0));
        let offload = Offload::new(Counter(Arc::clone(&jobs)));
        let items = (0..100).map(|number| Item(Map::from_iter([("reference".into(), json!(number.to_string()))])));
        let items = Items { items: items.collect(), is_batch: true, partial: None };
        let answer = items.process(limits::TRANSIT_SLICE / 10, &offload, json!({}), true, |_| Ok(Map::new()));
        let data = answer.now_or_never().unwrap().unwrap().data.unwrap();
        let expected: Vec<_> = (0..100).map(|number| json!({ "reference": number.to_string() })).collect();
        assert_eq!((&data["batch_results"], jobs.load(Ordering::Relaxed)), (&json!(expected), 10));
    }
}
