//! A bucket that speaks the protocol of Amazon S3, for automatic snapshots. It throttles some requests, and loses the
//! answers to others. It also refuses some uploads of segments and some deletions, stays silent after some uploads, and
//! damages some downloads. Its lists have slow pages, whose size the seed draws, and which may lack their token.
//! Its events name the cluster of each snapshot, which the property `backups-kept` reads.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_backup::log_archive::segment::Segment;
use holdfast_base::archive::{ArchivePart, Reader};
use holdfast_base::runtime::net::Peer;
use holdfast_base::runtime::{Runtime, Trace};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;

use crate::base::rng::SeededRng;

pub const ADDRESS: [u8; 4] = [10, 0, 0, 230];

pub const NAME: &str = "backups";

/// One of this number of requests is throttled, and one loses its answer.
const FAULT_RATE: u64 = 20;

/// One of this number of segments is refused.
const REFUSAL_RATE: u64 = 10;

/// One of this number of downloads has a wrong bit.
const DAMAGE_RATE: u64 = 100;

/// One of this number of uploads never gets an answer, and one of this number of deletions is refused.
const RARE_FAULT_RATE: u64 = 50;

/// Longest time for a page of a list.
const PAGE_TIME: Duration = Duration::from_millis(200);

/// Clones share the objects.
#[derive(Clone)]
pub struct Bucket {
    /// Content and ETag of each object.
    objects: Arc<Mutex<BTreeMap<String, (Bytes, u64)>>>,
    draw: SeededRng,
    /// Number of names in a page.
    page: usize,
}

impl Bucket {
    pub fn new(seed: u64) -> Bucket {
        let draw = SeededRng::new(seed, "bucket");
        Bucket { objects: Arc::default(), page: draw.choose(&[8, 20, 1000]), draw }
    }

    /// Serves until the simulation ends. Fails if the port is in use.
    pub async fn serve(self, runtime: Runtime) -> io::Result<()> {
        let listener = runtime.net.listen(&format!("{}:80", IpAddr::from(ADDRESS))).await?;
        loop {
            let Ok((stream, Peer::Tcp(peer))) = listener.accept().await else { continue };
            let IpAddr::V4(address) = peer.ip() else { continue };
            // Each address of a node ends with the number in its name.
            let (bucket, trace, node) = (self.clone(), runtime.trace.clone(), address.octets()[3]);
            tokio::spawn(async move {
                let service = hyper::service::service_fn(move |request| {
                    bucket.clone().handle_request(trace.clone(), node, request)
                });
                let mut connection = hyper::server::conn::http1::Builder::new();
                let _ = connection.auto_date_header(false).serve_connection(TokioIo::new(stream), service).await;
            });
        }
    }

    async fn handle_request(
        self,
        trace: Trace,
        node: u8,
        request: Request<hyper::body::Incoming>,
    ) -> io::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let (name, fault) = (head.uri.path().splitn(3, '/').nth(2), self.draw.number_below(FAULT_RATE));
        if head.method == "GET" && name.is_none() {
            tokio::time::sleep(self.draw.duration(&(Duration::ZERO..PAGE_TIME))).await;
        }
        if head.method == "PUT" && self.draw.one_in(RARE_FAULT_RATE) {
            return std::future::pending().await;
        }
        let mut objects = self.objects.lock().unwrap_or_else(PoisonError::into_inner);
        let (status, content): (u16, Bytes) = match (head.method.as_str(), name) {
            _ if fault == 0 => (503, "<Error><Code>SlowDown</Code></Error>".into()),
            ("GET", None) => (200, self.list_objects(&objects, head.uri.query().unwrap_or_default()).into()),
            ("GET", Some(name)) => match objects.get(name).map(|(content, _)| read_range(content, &head.headers)) {
                Some(Some(mut part)) => {
                    if self.draw.one_in(DAMAGE_RATE) {
                        let at = self.draw.index(part.len());
                        part[at] ^= 1;
                        trace.event("download", format_args!("damaged name={name} node=n{node}"));
                    }
                    (206, part.into())
                }
                Some(None) => (416, "<Error><Code>InvalidRange</Code></Error>".into()),
                None => (404, "<Error><Code>NoSuchKey</Code></Error>".into()),
            },
            ("PUT", Some(name)) if name.ends_with(".seg") && self.draw.one_in(REFUSAL_RATE) => {
                (403, "<Error><Code>AccessDenied</Code></Error>".into())
            }
            ("PUT", Some(name)) => {
                let cluster = read_cluster_id(&body).unwrap_or_default();
                trace.event("bucket", format_args!("put name={name} node=n{node} cluster={cluster}"));
                objects.insert(name.to_string(), (body, self.draw.next_u64()));
                (200, Bytes::new())
            }
            ("DELETE", Some(_)) if self.draw.one_in(RARE_FAULT_RATE) => {
                (403, "<Error><Code>RetentionPolicyNotMet</Code></Error>".into())
            }
            ("DELETE", Some(name)) => {
                trace.event("bucket", format_args!("delete name={name} node=n{node}"));
                objects.remove(name);
                (204, Bytes::new())
            }
            _ => (501, "<Error><Code>NotImplemented</Code></Error>".into()),
        };
        if fault == 1 {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Response::builder().status(status).body(Full::new(content)).map_err(io::Error::other)
    }

    fn list_objects(&self, objects: &BTreeMap<String, (Bytes, u64)>, query: &str) -> String {
        let parameters = holdfast_http::fields::decode_pairs(query).unwrap_or_default();
        let parameter =
            |wanted: &str| parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
        let (prefix, after) =
            (parameter("prefix").unwrap_or_default(), parameter("continuation-token").or(parameter("marker")));
        let mut listed = objects.iter().filter(|(name, _)| name.starts_with(prefix) && Some(name.as_str()) > after);
        let (mut text, mut last) = (String::from("<ListBucketResult>"), "");
        for (name, (content, tag)) in listed.by_ref().take(self.page) {
            let size = content.len();
            text += &format!("<Contents><Key>{name}</Key><Size>{size}</Size><ETag>{tag:016x}</ETag></Contents>");
            last = name;
        }
        let is_truncated = listed.next().is_some();
        // Some stores name no token, and only a list of the second version has one.
        if is_truncated && parameter("list-type").is_some() && !self.draw.one_in(4) {
            text += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        format!("{text}<IsTruncated>{is_truncated}</IsTruncated></ListBucketResult>")
    }
}

fn read_range(content: &[u8], headers: &hyper::HeaderMap) -> Option<Vec<u8>> {
    let (first, last) = headers.get("range")?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(content.get(first.parse::<usize>().ok()?..=last.parse::<usize>().ok()?)?.to_vec())
}

fn read_cluster_id(file: &[u8]) -> Option<String> {
    if let Ok(segment) = Segment::decode(file, None, u32::MAX) {
        return Some(segment.cluster_id);
    }
    match Reader::default().push(file).ok()?.into_iter().next()? {
        ArchivePart::Meta(meta) => meta.holdfast.map(|own| own.cluster_id),
        ArchivePart::State(_) => None,
    }
}
