//! Parses responses of object stores: flat XML, of which only a few elements are needed.

/// Returns the content of all elements of this name, in order. Elements of the same name are never nested.
pub(super) fn elements<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let mut rest = text;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&open)?;
        let (inside, behind) = after.split_once(&close)?;
        rest = behind;
        Some(inside)
    })
}

/// Returns the text of the first element of this name.
pub(super) fn first_text(text: &str, name: &str) -> Option<String> {
    elements(text, name).next().map(unescape).filter(|text| !text.is_empty())
}

/// Replaces XML entities by their characters.
fn unescape(text: &str) -> String {
    let named = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"), ("&#39;", "'")];
    let text = named.iter().fold(text.to_string(), |text, (escaped, meant)| text.replace(escaped, meant));
    text.replace("&amp;", "&")
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
