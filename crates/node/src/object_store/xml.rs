//! The responses of object stores as trees. `xmlparser` reads the text.

use xmlparser::{ElementEnd, Reference, Stream, Token, Tokenizer};

/// Maximum depth of elements. The stores use five.
const DEPTH_MAX: usize = 32;

/// An element without its attributes and its namespace.
#[derive(Debug, Default)]
pub(super) struct Element {
    pub name: String,
    text: String,
    children: Vec<Element>,
}

impl Element {
    /// Returns the root of a document, or `None` if the document is malformed or incomplete.
    pub fn parse(body: &[u8]) -> Option<Element> {
        let text = String::from_utf8_lossy(body);
        let mut open: Vec<Element> = Vec::new();
        // Stores send spaces to keep the connection alive while they work.
        for token in Tokenizer::from(text.trim_start()) {
            match token.ok()? {
                Token::ElementStart { .. } if open.len() == DEPTH_MAX => return None,
                Token::ElementStart { local, .. } => {
                    open.push(Element { name: local.to_string(), ..Element::default() })
                }
                Token::Text { text } => append_unescaped(&text, &mut open.last_mut()?.text)?,
                Token::Cdata { text, .. } => open.last_mut()?.text.push_str(&text),
                Token::ElementEnd { end: ElementEnd::Close(_, name), .. } if open.last()?.name != *name => return None,
                Token::ElementEnd { end: ElementEnd::Close(..) | ElementEnd::Empty, .. } => {
                    let closed = open.pop()?;
                    let Some(parent) = open.last_mut() else { return Some(closed) };
                    parent.children.push(closed);
                }
                _ => {}
            }
        }
        None
    }

    /// Returns the outermost elements of this name below this one, in order.
    pub fn find_all(&self, name: &str) -> Vec<&Element> {
        let found =
            self.children.iter().map(|child| if child.name == name { vec![child] } else { child.find_all(name) });
        found.flatten().collect()
    }

    /// Returns the text of the first element of this name below this one, unless it is empty.
    pub fn text_of(&self, name: &str) -> Option<String> {
        self.find_all(name).first().map(|found| found.text.clone()).filter(|text| !text.is_empty())
    }
}

fn append_unescaped(escaped: &str, text: &mut String) -> Option<()> {
    let mut rest = Stream::from(escaped);
    loop {
        text.push_str(&rest.consume_bytes(|_, byte| byte != b'&'));
        if rest.at_end() {
            return Some(());
        }
        match rest.try_consume_reference() {
            Some(Reference::Char(meant)) => text.push(meant),
            Some(Reference::Entity(_)) => return None,
            // S3 writes control characters in names as references, which XML forbids. Such a name must not hide the others.
            None => {
                text.push('&');
                rest.advance(1);
            }
        }
    }
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
