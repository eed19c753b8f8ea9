//! An S3 bucket on loopback whose lists and deletions a test can disturb.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};

use super::cloud::{MockRequest, read_binary_request};
use super::listener::connections;

#[derive(Clone)]
pub struct MockBucket {
    port: u16,
    state: Arc<Mutex<BucketState>>,
}

#[derive(Default)]
pub struct BucketState {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// Error codes for the deletion of these objects.
    pub refusals: BTreeMap<String, &'static str>,
    /// Number of names in a page; by default 1,000.
    pub page_size: Option<usize>,
    pub page_time: Duration,
    /// Whether truncated pages lack their token.
    pub omits_token: bool,
    /// Whether the last page of a list with several pages fails.
    pub fails_last_page: bool,
    /// Whether lists leave out the segments of a log archive.
    pub hides_segments: bool,
    /// Whether all snapshots are in Glacier.
    pub has_cold_snapshots: bool,
    /// Whether the last byte of each download is wrong.
    pub damages_downloads: bool,
    /// Whether each upload loses its last byte.
    pub truncates_uploads: bool,
    /// Whether each upload is stored as zeros.
    pub damages_uploads: bool,
    /// Requests for an object with these methods get 403.
    pub forbidden_methods: Vec<&'static str>,
}

impl MockBucket {
    pub fn start(port: u16) -> MockBucket {
        let bucket = MockBucket { port, state: Arc::default() };
        let (served, streams) = (bucket.clone(), connections(TcpListener::bind(("127.0.0.1", port)).expect("a port")));
        std::thread::spawn(move || {
            for mut stream in streams {
                let bucket = served.clone();
                std::thread::spawn(move || {
                    let Some((request, body)) = read_binary_request(&stream) else { return };
                    let (status, body) = bucket.answer(&request, body);
                    let length = body.len();
                    let head = format!("HTTP/1.1 {status} x\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
                    let _ = stream.write_all(&[head.as_bytes(), &body].concat());
                });
            }
        });
        bucket
    }

    pub fn state(&self) -> MutexGuard<'_, BucketState> {
        self.state.lock().expect("no panic")
    }

    /// Returns a schedule that writes to this bucket.
    pub fn schedule(&self, interval: &str, archive_interval: &str) -> Value {
        json!({
            "interval": interval, "archive_interval": archive_interval, "storage_type": "aws-s3",
            "aws_s3_bucket": "backups", "aws_s3_region": "us-east-1", "aws_access_key_id": "test",
            "aws_secret_access_key": "test-secret", "aws_s3_endpoint": format!("http://127.0.0.1:{}", self.port),
        })
    }

    /// Returns the names that begin and end with these texts, in order.
    pub fn names(&self, start: &str, end: &str) -> Vec<String> {
        self.state().objects.keys().filter(|name| name.starts_with(start) && name.ends_with(end)).cloned().collect()
    }

    fn answer(&self, request: &MockRequest, body: Vec<u8>) -> (u16, Vec<u8>) {
        let (method, target) = request.line.split_once(" /backups").expect("the bucket's name");
        if let Some(query) = target.strip_prefix('?') {
            let page = self.state().list(query);
            let time = self.state().page_time;
            // The latency of the store is tested.
            std::thread::sleep(time);
            let is_last = query.contains("continuation-token") && !page.contains("NextContinuationToken");
            return (if is_last && self.state().fails_last_page { 503 } else { 200 }, page.into());
        }
        let name = &*percent_encoding::percent_decode_str(&target[1..]).decode_utf8_lossy();
        let mut state = self.state();
        let error = |status, code: &str| (status, format!("<Error><Code>{code}</Code></Error>").into_bytes());
        match (method, state.refusals.get(name).copied()) {
            _ if state.forbidden_methods.contains(&method) => return error(403, "AccessDenied"),
            ("PUT", _) => {
                let length = body.len().saturating_sub(state.truncates_uploads.into());
                let stored = if state.damages_uploads { vec![0; length] } else { body[..length].to_vec() };
                state.objects.insert(name.to_string(), stored);
            }
            ("DELETE", Some(code)) => return error(403, code),
            ("DELETE", None) => drop(state.objects.remove(name)),
            _ => {
                let Some(body) = state.objects.get(name) else { return error(404, "NoSuchKey") };
                let mut part = read_range(request, body).to_vec();
                part.last_mut().into_iter().for_each(|byte| *byte ^= u8::from(state.damages_downloads));
                return (206, part);
            }
        }
        (200, Vec::new())
    }
}

fn read_range<'a>(request: &MockRequest, body: &'a [u8]) -> &'a [u8] {
    let range = request.header("range").strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    let [first, last] = <[&str; 2]>::from(range.expect("a range")).map(|end| end.parse::<usize>().expect("a number"));
    &body[first.min(body.len())..body.len().min(last + 1)]
}

impl BucketState {
    fn list(&self, query: &str) -> String {
        let parameters = BTreeMap::from_iter(holdfast_http::fields::decode_pairs(query).expect("a query"));
        let prefix = &parameters["prefix"];
        let after = parameters.get("continuation-token").or(parameters.get("marker"));
        let range = self.objects.range(after.unwrap_or(prefix).clone()..);
        let mut found = range
            .take_while(|(name, _)| name.starts_with(prefix))
            .filter(|(name, _)| Some(*name) != after && !(self.hides_segments && name.ends_with(".seg")));
        let (mut text, mut last) = (String::new(), "");
        for (name, content) in found.by_ref().take(self.page_size.unwrap_or(1000)) {
            let class = if self.has_cold_snapshots && name.ends_with(".snap") { "GLACIER" } else { "STANDARD" };
            let size = content.len();
            text += &format!(
                "<Contents><Key>{name}</Key><Size>{size}</Size><StorageClass>{class}</StorageClass></Contents>"
            );
            last = name;
        }
        let is_truncated = found.next().is_some();
        if is_truncated && !self.omits_token {
            text += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        format!("<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{text}</ListBucketResult>")
    }
}
