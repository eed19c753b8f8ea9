//! A subscriber that reads events as lines of JSON.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

pub struct Subscriber(BufReader<TcpStream>);

impl Subscriber {
    /// Subscribes to `asked`: a type, and perhaps a query. The response to HTTP/1.0 has no chunks.
    #[track_caller]
    pub fn open(port: u16, token: &str, asked: &str) -> Subscriber {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        write!(stream, "GET /v1/sys/events/subscribe/{asked} HTTP/1.0\r\nX-Vault-Token: {token}\r\n\r\n")
            .expect("sent");
        let mut subscriber = Subscriber(BufReader::new(stream));
        let head: Vec<String> = subscriber.lines().take_while(|line| !line.is_empty()).collect();
        assert!(head[0].contains(" 200 "), "{head:?} {:?}", subscriber.lines().next());
        subscriber
    }

    /// Returns the lines until the connection ends, with the empty heartbeats.
    pub fn lines(&mut self) -> impl Iterator<Item = String> {
        (&mut self.0).lines().map_while(Result::ok)
    }

    /// Returns the next event, or the reason for the end.
    #[track_caller]
    pub fn next(&mut self) -> Value {
        let line = self.lines().take(60).find(|line| !line.is_empty()).expect("a message within a minute");
        serde_json::from_str(&line).expect("JSON")
    }

    /// Returns the type and the whole path of the next event.
    #[track_caller]
    pub fn next_change(&mut self) -> String {
        let message = self.next();
        let text = |pointer| message.pointer(pointer).and_then(Value::as_str).unwrap_or_else(|| panic!("{message}"));
        let namespace = message["data"]["namespace"].as_str().unwrap_or_default();
        format!("{} {namespace}{}", text("/data/event_type"), text("/data/event/metadata/path"))
    }
}
