//! Budgets for the memory that the answers of another service take after they are parsed.

use crate::{BufferedResponse, TransportError};
use holdfast_base::runtime::answer_memory;
use holdfast_base::text::json;

/// Memory of one parsed answer, or of the entries from all pages of one list, in bytes.
const MEMORY_MAX: usize = 32 * 1024 * 1024;

/// A client that accepts long answers may use this multiple of their size instead.
const EXPANSION_MAX: usize = 8;

/// Memory of a text in a collection, without its characters.
const ENTRY_BYTES: usize = 64;

/// Cost of a page, so that a list of empty pages ends too: after about 8,000.
const PAGE_COST: usize = 4096;

/// The budget for what a caller keeps from the pages of one list.
#[derive(Debug, Default)]
pub struct ListBudget {
    spent: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the list from the other service exceeds the limit of {} MiB, or the memory of its namespace", MEMORY_MAX >> 20)]
#[non_exhaustive]
pub struct ListTooLong;

impl ListBudget {
    /// Pays for an entry with a text of this size.
    ///
    /// # Errors
    /// If the budget is exceeded.
    pub fn spend(&mut self, bytes: usize) -> Result<(), ListTooLong> {
        self.spent = self.spent.saturating_add(bytes).saturating_add(ENTRY_BYTES);
        if self.spent > MEMORY_MAX {
            return Err(ListTooLong);
        }
        answer_memory::charge(bytes + ENTRY_BYTES).map_err(|_| ListTooLong)
    }

    /// Pays for a page with these texts.
    ///
    /// # Errors
    /// If the budget is exceeded.
    pub fn spend_page(&mut self, texts: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), ListTooLong> {
        self.spend(PAGE_COST)?;
        texts.into_iter().try_for_each(|text| self.spend(text.as_ref().len()))
    }
}

/// Refuses JSON that would take too much memory, whatever its content type. The check is here and not in each parser,
/// because some callers treat a body that they cannot parse as an empty one.
pub(crate) fn check_json(answer: BufferedResponse, bytes_max: usize) -> Result<BufferedResponse, TransportError> {
    if !matches!(answer.body.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return Ok(answer);
    }
    let limit = MEMORY_MAX.max(bytes_max.saturating_mul(EXPANSION_MAX));
    let excess = match json::estimate_memory(&answer.body) {
        Ok(memory) if memory <= limit => match answer_memory::charge(memory) {
            Ok(()) => return Ok(answer),
            Err(error) => error.to_string(),
        },
        Ok(_) => format!("more than {} MiB of parsed values", limit >> 20),
        Err(error) => error.to_string(),
    };
    Err(TransportError::unanswered(format!("the JSON of the response exceeds a limit: {excess}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeWebServer, make_response};
    use crate::{Http, HttpOptions, Request};

    #[tokio::test]
    async fn every_buffered_answer_has_a_budget() {
        const URL: &str = "http://service.test/";
        let nested = format!("{}0{},", "{\"\":".repeat(90), "}".repeat(90));
        for (count, fits) in [(500, true), (1000, false)] {
            let body = format!("\n [{}0]", nested.repeat(count));
            let server = FakeWebServer::new(move |_| make_response(200, &body));
            let http = Http::new(server.runtime(), HttpOptions::default());
            assert_eq!(http.send(Request::get(URL)).await.is_ok(), fits);
            assert_eq!(http.send_idempotent(Request::get(URL)).await.is_ok(), fits);
            assert_eq!(http.fetch(URL).await.is_ok(), fits);
            assert_eq!(server.take_requests().len(), 3, "no request is repeated");
        }
    }

    #[test]
    fn a_list_ends_with_long_pages_and_with_empty_ones() {
        for (page, count) in [(vec!["a".repeat(1 << 20)], 31), (Vec::new(), 8065)] {
            let mut budget = ListBudget::default();
            assert_eq!((0..10_000).take_while(|_| budget.spend_page(&page).is_ok()).count(), count);
        }
    }
}
