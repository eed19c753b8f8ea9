//! Queries to name servers, for the records that the system's resolver does not return. They use TCP, which every name
//! server must support (RFC 7766), and which does not cut a long list short. The caller sets the deadline.

use std::net::IpAddr;
use std::path::Path;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Label, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use holdfast_base::runtime::Runtime;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The records of one name and type; `None` if the name does not exist.
type Records = Option<Vec<RData<'static>>>;

/// Reads resolv.conf(5). Like the system's resolver, it skips the lines that it does not know.
pub async fn system_settings(runtime: &Runtime) -> Result<resolv_conf::Config, String> {
    let file = runtime.disk.read(Path::new(RESOLV_CONF)).await.map_err(|error| format!("{RESOLV_CONF}: {error}"))?;
    Ok(resolv_conf::Config::parse_with_errors(&file).0)
}

/// Returns `HOST:PORT` of the system's first name server.
pub async fn first_system_server(runtime: &Runtime) -> Result<String, String> {
    let settings = system_settings(runtime).await?;
    let host = settings.nameservers.first().ok_or_else(|| format!("{RESOLV_CONF} has no nameserver"))?.to_string();
    Ok(if host.contains(':') { format!("[{host}]:53") } else { format!("{host}:53") })
}

/// Returns the texts of all TXT records of a name, which may come from a client.
pub async fn look_up_txt(runtime: &Runtime, server: &str, name: &str) -> Result<Vec<Vec<u8>>, String> {
    let labels =
        literal_name(name).ok_or_else(|| format!("{name} is too long for a DNS name, or has an empty label"))?;
    let records = query(runtime, server, labels, TYPE::TXT).await;
    let records = records.map_err(|error| format!("could not ask the resolver {server}: {error}"))?;
    Ok(records.ok_or_else(|| format!("{name} does not exist"))?.into_iter().filter_map(txt_bytes).collect())
}

/// Returns the IPv4 and then the IPv6 addresses of a name, which may come from a client.
pub async fn look_up_addresses(runtime: &Runtime, server: &str, name: &str) -> Result<Vec<IpAddr>, String> {
    let labels = literal_name(name.trim_end_matches('.')).ok_or_else(|| format!("{name} is not a DNS name"))?;
    let (mut addresses, mut failure) = (Vec::new(), format!("the resolver {server} has no address for {name}"));
    for kind in [TYPE::A, TYPE::AAAA] {
        match query(runtime, server, labels.clone(), kind).await {
            Ok(records) => addresses.extend(records.into_iter().flatten().filter_map(|record| match record {
                RData::A(record) => Some(IpAddr::V4(record.address.into())),
                RData::AAAA(record) => Some(IpAddr::V6(record.address.into())),
                _ => None,
            })),
            Err(error) => failure = format!("could not ask the resolver {server}: {error}"),
        }
    }
    if addresses.is_empty() { Err(failure) } else { Ok(addresses) }
}

/// Asks a recursive name server (`HOST:PORT`).
pub async fn query(runtime: &Runtime, server: &str, name: Name<'_>, kind: TYPE) -> Result<Records, String> {
    let id = u16::from_be_bytes(runtime.entropy.bytes());
    let message = encode_query(id, name, kind)?;
    let answer = exchange(runtime, server, &message).await.map_err(|error| format!("TCP: {error}"))?;
    read_records(&answer, id, kind)
}

/// Unlike [`Name::new`], this resolves no escapes, so that two different texts never ask for the same name.
fn literal_name(text: &str) -> Option<Name<'_>> {
    let fits = text.len() <= 253 && text.split('.').all(|label| (1..=63).contains(&label.len()));
    let labels = text.split('.').map(|label| Label::new_unchecked(label.as_bytes()));
    fits.then(|| Name::new_with_labels(&Vec::from_iter(labels)))
}

fn encode_query(id: u16, name: Name<'_>, kind: TYPE) -> Result<Vec<u8>, String> {
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    packet.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().map_err(|error| format!("could not encode the query: {error}"))
}

/// Sends a message and returns the answer. Over TCP, the length of each comes first (RFC 1035, section 4.2.2).
async fn exchange(runtime: &Runtime, server: &str, message: &[u8]) -> std::io::Result<Vec<u8>> {
    let length = u16::try_from(message.len()).map_err(std::io::Error::other)?;
    let mut stream = runtime.net.connect(server).await?;
    stream.write_all(&[&length.to_be_bytes()[..], message].concat()).await?;
    stream.flush().await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn read_records(answer: &[u8], id: u16, kind: TYPE) -> Result<Records, String> {
    let packet = Packet::parse(answer).map_err(|error| format!("the answer is malformed: {error}"))?;
    if packet.id() != id || !packet.has_flags(PacketFlag::RESPONSE) {
        return Err("the answer belongs to another query".into());
    }
    match packet.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Ok(None),
        code => return Err(format!("the answer is {code:?}")),
    }
    // The server has followed aliases, so the names of the records may differ from that of the query.
    let records = packet.answers.into_iter().map(|record| record.rdata).filter(|data| data.type_code() == kind);
    Ok(Some(records.map(RData::into_owned).collect()))
}

/// Joins the strings of a TXT record.
fn txt_bytes(record: RData<'_>) -> Option<Vec<u8>> {
    let RData::TXT(strings) = record else { return None };
    Some(String::try_from(strings).map_or_else(|error| error.into_bytes(), String::into_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer to query 7 for `a.b`, with a CNAME, and a TXT record in two strings.
    const ANSWER: &[u8] = b"\0\x07\x81\x80\0\x01\0\x02\0\0\0\0\x01a\x01b\0\0\x10\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\0\x01\0\x04\x01x\xc0\x0e\
        \x01x\xc0\x0e\0\x10\0\x01\0\0\0\x01\0\x05\x02he\x01y";

    #[test]
    fn names_of_clients_are_sent_unchanged() {
        let encode = |name: &str| literal_name(name).map(|name| encode_query(7, name, TYPE::TXT).unwrap());
        assert_eq!(encode("a.b").unwrap(), b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\x01b\0\0\x10\0\x01");
        assert_ne!(encode(r"\097.b"), encode("a.b"));
        for name in ["a..b", "", &"a".repeat(64), &["a"; 128].join(".")] {
            assert_eq!(encode(name), None, "{name}");
        }
    }

    #[test]
    fn answers_are_read() {
        let records = read_records(ANSWER, 7, TYPE::TXT).unwrap().unwrap();
        assert_eq!(Vec::from_iter(records.into_iter().map(txt_bytes)), [Some(b"hey".to_vec())]);
        let mut none = ANSWER.to_vec();
        none[3] |= 3;
        assert_eq!(read_records(&none, 7, TYPE::TXT), Ok(None));
    }

    #[test]
    fn damaged_answers_are_errors() {
        assert!(read_records(ANSWER, 8, TYPE::TXT).is_err());
        for at in 0..ANSWER.len() {
            assert!(read_records(&ANSWER[..at], 7, TYPE::TXT).is_err(), "{at}");
            for byte in 0..=u8::MAX {
                let mut changed = ANSWER.to_vec();
                changed[at] = byte;
                assert!(read_records(&changed, 7, TYPE::TXT).ok().flatten().unwrap_or_default().len() <= 1);
            }
        }
    }
}
