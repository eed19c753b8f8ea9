//! `X-Forwarded-For`: the header in which an HTTP proxy passes the client's address, and the one with its certificate.

use std::net::{IpAddr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;

use holdfast_backend::logical::Client;
use holdfast_base::text::pem;
use holdfast_config::listener::{CertificateDecoder, ForwardedFor};

/// Returns the client's address: the peer's, or the one that an authorized proxy reports. Each proxy adds an address
/// at the end, so the header is read from its end, without the last `hop_skips` addresses.
///
/// # Errors
/// A message for status 400, if the listener refuses such requests.
pub fn resolve_client(peer: Client, headers: &HeaderMap, options: &ForwardedFor) -> Result<Client, String> {
    let mut lines = headers.get_all(NAME).iter().peekable();
    if lines.peek().is_none() {
        return match options.reject_not_present {
            true => Err("missing x-forwarded-for header and configured to reject when not present".into()),
            false => Ok(peer),
        };
    }
    let believed = peer.address.parse().is_ok_and(|at| options.authorized.iter().any(|block| block.contains(at)));
    if !believed {
        return match options.reject_not_authorized {
            true => Err("client address not authorized for x-forwarded-for and configured to reject connection".into()),
            false => Ok(peer),
        };
    }
    // The client's own part of a line may have any bytes.
    let entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let chain: Vec<&str> = entries.map(|entry| std::str::from_utf8(entry).unwrap_or("").trim()).collect();
    let Some(named) = chain.len().checked_sub(options.hop_skips + 1).and_then(|at| chain.get(at)) else {
        return Err(format!(
            "malformed x-forwarded-for configuration or request, hops to skip ({}) would skip before earliest chain \
             link (chain length {})",
            options.hop_skips,
            chain.len()
        ));
    };
    let address =
        parse_address(named).ok_or("malformed x-forwarded-for request: the client's entry is not an address")?;
    // The certificate of this connection is the proxy's, with which each of its clients could log in.
    let certificates = read_certificates(headers, options)?.into();
    Ok(Client { address: address.to_canonical().to_string().into(), certificates, ..peer })
}

/// Returns the chain in DER that the proxy has got from its client. It is empty if the client has none.
fn read_certificates(headers: &HeaderMap, options: &ForwardedFor) -> Result<Vec<Vec<u8>>, String> {
    let Some(name) = &options.certificate_header else { return Ok(Vec::new()) };
    let mut values = match headers.get_all(name).iter().collect::<Vec<_>>()[..] {
        [] => return Ok(Vec::new()),
        [value] if value.is_empty() => return Ok(Vec::new()),
        [value] => vec![value.as_bytes().to_vec()],
        // One of them is the client's own, and anybody can name a certificate.
        _ => return Err(format!("{name} is given twice: the proxy must replace the client's header")),
    };
    for decoder in &options.certificate_decoders {
        let decode = |value: &Vec<u8>| match decoder {
            CertificateDecoder::Url => Some(vec![percent_encoding::percent_decode(value).collect()]),
            CertificateDecoder::Base64 => {
                let text: Vec<u8> = value.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
                Some(vec![STANDARD.decode(text).ok()?])
            }
            CertificateDecoder::Pem => Some(pem::certificates(value).ok()?.iter().map(|der| der.to_vec()).collect()),
            CertificateDecoder::Rfc9440 => {
                Some(vec![STANDARD.decode(value.strip_prefix(b":")?.strip_suffix(b":")?).ok()?])
            }
        };
        let decoded: Option<Vec<Vec<Vec<u8>>>> = values.iter().map(decode).collect();
        values = decoded.ok_or_else(|| format!("cannot decode the certificate in {name} as {decoder:?}"))?.concat();
    }
    Ok(values)
}

/// Parses an address. Some proxies add a port to it.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok().or_else(|| text.parse().ok().map(|socket: SocketAddr| socket.ip()))
}

const NAME: &str = "x-forwarded-for";

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::cidr::Cidr;

    fn resolve_address(peer: &str, lines: &[&str], hop_skips: usize, rejects: (bool, bool)) -> Result<String, String> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(NAME, line.parse().unwrap());
        }
        let options = ForwardedFor {
            authorized: Cidr::parse("10.0.0.0/8").into_iter().collect(),
            hop_skips,
            reject_not_present: rejects.0,
            reject_not_authorized: rejects.1,
            ..ForwardedFor::default()
        };
        let own = Client { address: peer.into(), port: 9, certificates: [vec![1]].into(), ..Client::default() };
        let client = resolve_client(own, &headers, &options)?;
        assert_eq!(client.certificates.is_empty(), &*client.address != peer);
        Ok(format!("{}:{}", client.address, client.port))
    }

    #[test]
    fn the_addresses_are_read_from_the_end() {
        let strict = (true, true);
        for (lines, hop_skips, expected) in [
            (&["192.0.2.1"][..], 0, "192.0.2.1:9"),
            (&["192.0.2.1, 192.0.2.2"], 0, "192.0.2.2:9"),
            (&["192.0.2.1,192.0.2.2"], 1, "192.0.2.1:9"),
            (&["192.0.2.1", "192.0.2.2"], 1, "192.0.2.1:9"),
            (&["nonsense, 192.0.2.1"], 0, "192.0.2.1:9"),
            (&["10.0.0.7", "é, 192.0.2.1, 192.0.2.2"], 1, "192.0.2.1:9"),
            (&["192.0.2.1:4711"], 0, "192.0.2.1:9"),
            (&["::ffff:192.0.2.1"], 0, "192.0.2.1:9"),
            (&["[2001:db8::1]:443"], 0, "2001:db8::1:9"),
            (&["[2001:db8::1]"], 0, "2001:db8::1:9"),
        ] {
            assert_eq!(resolve_address("10.0.0.1", lines, hop_skips, strict).as_deref(), Ok(expected), "{lines:?}");
        }
        for (lines, hop_skips, part) in [
            (&["192.0.2.1"][..], 1, "hops to skip (1) would skip before earliest chain link (chain length 1)"),
            (&["192.0.2.1, nonsense"], 0, "not an address"),
            (&[""], 0, "not an address"),
        ] {
            let refused = resolve_address("10.0.0.1", lines, hop_skips, strict).unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }

    #[test]
    fn only_authorized_proxies_can_set_the_address() {
        assert_eq!(resolve_address("10.0.0.1", &[], 0, (false, true)).as_deref(), Ok("10.0.0.1:9"));
        assert!(
            resolve_address("10.0.0.1", &[], 0, (true, false))
                .unwrap_err()
                .starts_with("missing x-forwarded-for header")
        );
        for peer in ["192.0.2.9", ""] {
            assert_eq!(resolve_address(peer, &["192.0.2.1"], 0, (true, false)).unwrap(), format!("{peer}:9"));
            assert!(resolve_address(peer, &["192.0.2.1"], 0, (false, true)).unwrap_err().contains("not authorized"));
        }
    }
}
