//! Calls by AWS's Query protocol, which IAM and EC2 use: the request is a form, and the answer is XML.

use aws_sigv4::http_request::SignableBody;
use bytes::Bytes;
use http::{HeaderValue, Method};

use super::Client;
use crate::aws::{Endpoint, Error, Refusal};
use crate::xml::Element;
use crate::{Request, TransportError, percent_encode};
use holdfast_base::runtime::failpoint::plant;

impl Client {
    /// Sends a signed request and returns the XML of its answer. `version` is that of the service's API, such as
    /// `2016-11-15` for EC2. If the connection breaks, the request is sent once more, unless the action creates something.
    ///
    /// # Errors
    /// If there are no credentials, or if the service refuses or does not answer.
    pub async fn query(
        &self,
        to: &Endpoint,
        version: &str,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<String, Error> {
        let mut body = format!("Action={action}");
        for (name, value) in parameters {
            body.push_str(&format!("&{}={}", percent_encode(name), percent_encode(value)));
        }
        let body = Bytes::from(format!("{body}&Version={version}"));
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let mut request = Request::new(Method::POST, format!("{}/", to.url), body.clone())
            .with_header(http::header::CONTENT_TYPE, form);
        self.sign_with_body(&mut request, to, SignableBody::Bytes(&body[..])).await?;
        let http = self.http().await;
        let answer = match action.starts_with("Create") {
            true => http.send(request).await,
            false => http.send_idempotent(request).await,
        };
        let answer = answer.map_err(Error::Unanswered)?;
        let status = answer.status.as_u16();
        if status == 200 {
            // The page of a proxy would otherwise count as a deletion that is done, or as an empty list.
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            plant!("any-page-is-an-answer", return Ok(text));
            let reason = format!("{} answered {action} with a text that is not from AWS", to.url);
            return if is_response(&text) {
                Ok(text)
            } else {
                Err(Error::Unanswered(TransportError::unanswered(reason)))
            };
        }
        let error = Element::parse(&answer.body).unwrap_or_default();
        let text = |name: &str| error.text_of(name).unwrap_or_default().trim().to_string();
        Err(Error::Refused(Refusal { status, code: text("Code"), message: text("Message"), ..Refusal::default() }))
    }
}

/// Returns whether the outermost element is that of a successful call, such as `DeleteUserResponse`.
fn is_response(text: &str) -> bool {
    let root = text.split('<').skip(1).find(|tag| !tag.starts_with('?')).unwrap_or_default();
    let name = root.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    name.ends_with("Response") && name != "ErrorResponse"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_or_an_error_with_status_200_is_no_response() {
        assert!(is_response("<?xml version=\"1.0\"?>\n<DeleteUserResponse xmlns=\"x\"/>"));
        for text in ["", "Response", "<html>Contact Incident Response.</html>", "<ErrorResponse></ErrorResponse>"] {
            assert!(!is_response(text), "{text}");
        }
    }
}
