//! Reads texts from the XML answers of AWS.

use xmlparser::{ElementEnd, Token, Tokenizer};

/// Returns the texts of all elements whose path ends with these names. An empty first name stands for the document.
/// `None` if the XML is malformed, has a DTD, or has elements inside such a text.
pub(super) fn texts(xml: &str, path: &[&str]) -> Option<Vec<String>> {
    let (mut open, mut found) = (vec![""], Vec::<String>::new());
    for token in Tokenizer::from(xml.trim_start()) {
        let is_wanted = open.ends_with(path);
        match token.ok()? {
            Token::ElementStart { .. } if is_wanted => return None,
            Token::ElementStart { local, .. } => {
                open.push(local.as_str());
                found.extend(open.ends_with(path).then(String::new));
            }
            Token::ElementEnd { end: ElementEnd::Empty, .. } => drop(open.pop()),
            Token::ElementEnd { end: ElementEnd::Close(_, local), .. } => {
                open.pop().filter(|name| *name == local.as_str())?;
            }
            Token::Text { text } if is_wanted => found.last_mut()?.push_str(&unescape(text.as_str())?),
            Token::Cdata { text, .. } if is_wanted => found.last_mut()?.push_str(text.as_str()),
            Token::DtdStart { .. } | Token::EmptyDtd { .. } => return None,
            _ => {}
        }
    }
    (open.len() == 1).then(|| found.iter().map(|text| text.trim().to_string()).collect())
}

/// Like [`texts`], if there is exactly one such element and it is not empty.
pub(super) fn only_text(xml: &str, path: &[&str]) -> Option<String> {
    let [text] = <[String; 1]>::try_from(texts(xml, path)?).ok()?;
    (!text.is_empty()).then_some(text)
}

fn unescape(text: &str) -> Option<String> {
    let (mut stream, mut plain) = (xmlparser::Stream::from(text), String::new());
    loop {
        plain.push_str(stream.consume_bytes(|_, byte| byte != b'&').as_str());
        if stream.at_end() {
            return Some(plain);
        }
        let xmlparser::Reference::Char(character) = stream.try_consume_reference()? else { return None };
        plain.push(character);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_xml_defines_them() {
        let xml = "<a x='1'><!-- <b>no</b> --><b y='2'> R&amp;D &#65; </b><c><b><![CDATA[<]]></b></c><b/></a>";
        assert_eq!(texts(xml, &["b"]).unwrap(), ["R&D A", "<", ""]);
        assert_eq!((only_text(xml, &["c", "b"]).as_deref(), only_text(xml, &["b"])), (Some("<"), None));
        for other in ["<a><b>1</a></b>", "<a><b>1</b>", "<b><c/></b>", "<b>&own;</b>", "<!DOCTYPE b><b>1</b>"] {
            assert_eq!(texts(other, &["b"]), None, "{other}");
        }
    }
}
