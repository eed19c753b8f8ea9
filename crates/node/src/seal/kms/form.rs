//! Forms, the format that the token services of all vendors accept.

use bytes::Bytes;
use http::{HeaderValue, Method};
use zeroize::Zeroizing;

use crate::outbound::{Request, percent_encode_into};

/// Returns a form (`application/x-www-form-urlencoded`).
pub(super) fn encode_form(fields: &[(&str, &str)]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::new());
    for (name, value) in fields {
        if !text.is_empty() {
            text.push('&');
        }
        percent_encode_into(name, &mut text);
        text.push('=');
        percent_encode_into(value, &mut text);
    }
    text
}

/// Returns a POST request with a form.
pub(super) fn form_request(url: String, form: Zeroizing<String>) -> Request {
    let request = Request::new(Method::POST, url, Bytes::copy_from_slice(form.as_bytes()));
    request.with_header(http::header::CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))
}
