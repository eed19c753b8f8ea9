//! Transfers bodies that are too large for memory, one part at a time and at the speed of the receiver.

use std::io;

use bytes::Bytes;
use futures_util::Stream;
use http::StatusCode;
use http_body_util::BodyExt;

use super::{ApiRequest, ApiResponse, Client, ClientError, api_error};
use holdfast_outbound::pool::{self, OutgoingRequest};
use holdfast_outbound::{Address, Body};

impl Client {
    /// Sends a request and passes each part of the answer's body to `take`. There are no retries and no redirects. The
    /// timeout applies to the start of the answer.
    ///
    /// # Errors
    /// Like [`Client::send`]. An error of `take` becomes [`ClientError::Body`].
    pub async fn download(
        &self,
        request: ApiRequest,
        mut take: impl AsyncFnMut(Bytes) -> io::Result<()>,
    ) -> Result<(), ClientError> {
        let broken = |reason: String| self.transport_error(&request, reason, false);
        let (address, outgoing) = self.prepare_outgoing(&request)?;
        let begun = tokio::time::timeout(self.0.config.timeout, self.0.pool.start_request(&address, outgoing)).await;
        let begun = begun.map_err(|_| broken("context deadline exceeded".to_string()))?;
        let (sender, response) = begun.map_err(|error| broken(error.reason))?;
        if response.status() != StatusCode::OK {
            let response = self.0.pool.read_response(&address, sender, response).await;
            let response = response.map_err(|error| broken(error.reason))?;
            return Err(api_error(request.method.clone(), self.url(&request), response.into()));
        }
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| broken(pool::innermost_reason(&error)))?;
            if let Ok(part) = frame.into_data() {
                take(part).await.map_err(|error| ClientError::Body(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// Sends a request with a body in parts. There are no retries, no redirects and no deadline.
    ///
    /// # Errors
    /// Like [`Client::send`].
    pub async fn upload(
        &self,
        request: ApiRequest,
        body: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<ApiResponse, ClientError> {
        let (address, outgoing) = self.prepare_outgoing(&request)?;
        let sent = self.0.pool.send(&address, OutgoingRequest { body: Body::stream(body), ..outgoing }).await;
        let response: ApiResponse =
            sent.map_err(|error| self.transport_error(&request, error.to_string(), error.was_sent()))?.into();
        match response.status.as_u16() {
            400.. => Err(api_error(request.method.clone(), self.url(&request), response)),
            _ => Ok(response),
        }
    }

    fn prepare_outgoing(&self, request: &ApiRequest) -> Result<(Address, OutgoingRequest), ClientError> {
        let address = self.0.address.clone().map_err(|reason| self.transport_error(request, reason, false))?;
        let mut outgoing = OutgoingRequest::from(self.http_request(request)?);
        outgoing.path.insert_str(0, address.path());
        Ok((address, outgoing))
    }

    fn transport_error(&self, request: &ApiRequest, reason: String, outcome_unknown: bool) -> ClientError {
        ClientError::Transport { method: request.method.clone(), url: self.url(request), reason, outcome_unknown }
    }
}
