//! Reads certificates and private keys from PEM files. Text around the blocks is ignored, in any encoding.

use pem::Pem;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Returns all blocks of a file.
///
/// # Errors
/// If a block is damaged or incomplete. The error contains no part of the file.
pub fn blocks(file: &[u8]) -> Result<Vec<Pem>, &'static str> {
    let (text, ..) = encoding_rs::UTF_8.decode(file);
    // The parser takes a blank line for the end of a block's headers, and finds the mark of a block even in a comment.
    let has_headers = text.contains("Proc-Type:") || text.contains("BEGIN PGP");
    let is_kept = |line: &&str| !line.starts_with('#') && (has_headers || !line.trim().is_empty());
    let text: String = text.split_inclusive('\n').filter(is_kept).collect();
    // It skips a block without an end.
    let blocks = pem::parse_many(&text).ok().filter(|blocks| blocks.len() == text.matches("-----BEGIN ").count());
    blocks.ok_or("a PEM block is incomplete, or has other text than base64")
}

/// Returns the certificates of a file.
///
/// # Errors
/// If there is none, or a block is damaged.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let found = blocks(file)?.into_iter().filter(|block| block.tag() == "CERTIFICATE");
    let found: Vec<_> = found.map(|block| block.into_contents().into()).collect();
    if found.is_empty() { Err("it contains no certificate") } else { Ok(found) }
}

/// Returns the first private key of a file.
///
/// # Errors
/// If there is none, it is encrypted, or a block is damaged.
pub fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    let key = blocks(file)?.into_iter().find(is_private_key).ok_or("it contains no private key")?;
    if key.tag().starts_with("ENCRYPTED") || key.headers().get("DEK-Info").is_some() {
        return Err("the private key is encrypted: give an unencrypted PEM file");
    }
    PrivateKeyDer::try_from(key.into_contents()).or(Err("the private key is not in PKCS #8, PKCS #1 or SEC 1"))
}

pub fn is_private_key(block: &Pem) -> bool {
    block.tag().contains("PRIVATE KEY")
}

/// Returns a block with the line ends of this system.
pub fn encode(block: &Pem) -> String {
    pem::encode_config(block, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_tools_save_them_and_a_cut_one_is_refused() {
        let block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let two = format!("{block}\n{block}\n");
        for file in [
            block.repeat(2).into_bytes(),
            format!("# from -----BEGIN on\n{}", two.replace("AAAA", "AA\n\nAA\n")).into_bytes(),
            two.replace('\n', "\r\n  ").into_bytes(),
            [b"friendlyName: caf\xe9\n", two.as_bytes()].concat(),
            format!("\u{feff}{two}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            assert_eq!(certificates(&file), Ok(vec![vec![0; 3].into(); 2]), "{file:?}");
        }
        assert!(certificates(&two.as_bytes()[..two.len() - 20]).unwrap_err().contains("incomplete"));
        assert_eq!(private_key(two.as_bytes()).err(), Some("it contains no private key"));
    }
}
