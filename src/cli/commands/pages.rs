//! Reads endpoints whose answers have the position `next`, which the following request sends as `after`.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cli::Failure;
use crate::cli::context::Context;
use crate::client::ApiRequest;

#[derive(Deserialize)]
struct Answer<T> {
    data: Page<T>,
}

#[derive(Deserialize)]
struct Page<T> {
    next: String,
    #[serde(flatten)]
    content: T,
}

/// Gives each page to `take`, until that returns false. Returns the position at which more may follow; it is empty at
/// the end.
pub(super) async fn read_pages<T: DeserializeOwned>(
    context: &Context,
    mut request: ApiRequest,
    mut take: impl FnMut(T) -> bool,
) -> Result<String, Failure> {
    let client = context.client().await?;
    if client.config().wrap_ttl.is_some() {
        return Err(Failure::local("This command reads several pages, so its result cannot be wrapped"));
    }
    loop {
        let Page { next, content } = context.send_and_parse::<Answer<T>>(&client, request.clone()).await?.data;
        if !take(content) || next.is_empty() {
            return Ok(next);
        }
        request.query.retain(|(name, _)| name != "after");
        request.query.push(("after".to_string(), next));
    }
}
