use std::io;
use std::path::Path;

use http::{HeaderName, HeaderValue, Method};
use serde_json::json;

use super::*;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Stream};
use holdfast_base::sync::Mutex;
use holdfast_outbound::Request;
use holdfast_outbound::testing::{FakeWebServer, make_response};

#[test]
fn azure_signs_the_documented_text() {
    let url = "https://a.blob.core.windows.net/c/x.snap?blockid=MQ%3D%3D&comp=block";
    let mut request = Request::new(Method::PUT, url, Bytes::new());
    request.headers.insert(HeaderName::from_static("x-ms-version"), HeaderValue::from_static("2021-08-06"));
    let parameters = vec![("comp", "block".to_string()), ("blockid", "MQ==".to_string())];
    let text = azure::string_to_sign(&request, "a", 7, parameters).expect("text");
    let expected = "PUT\n\n\n7\n\n\n\n\n\n\n\n\nx-ms-version:2021-08-06\n/a/c/x.snap\nblockid:MQ==\ncomp:block";
    assert_eq!(text, expected);
}

#[test]
fn responses_are_parsed() {
    let text = "<List><Contents><Key>a&amp;b</Key><Size>7</Size></Contents><Contents><Key>c</Key></Contents><Next></Next></List>";
    let list = xml::Element::parse(text.as_bytes()).unwrap();
    let keys: Vec<_> = list.find_all("Contents").iter().filter_map(|object| object.text_of("Key")).collect();
    assert_eq!(keys, ["a&b", "c"]);
    assert_eq!((list.text_of("Next"), list.text_of("None")), (None, None));
    assert_eq!(escape_path("a b/ü.snap"), "a%20b/%C3%BC.snap");
}

#[test]
fn responses_may_use_all_of_xml() {
    for (text, key) in [
        ("\u{feff}<?xml version=\"1.0\"?>\n<L><Key Encoded=\"false\">a</Key></L>", Some("a")),
        (" \n<?xml version=\"1.0\"?><s3:L xmlns:s3=\"x\"><!-- <Key>b</Key> --><s3:Key>a</s3:Key></s3:L>", Some("a")),
        ("<L><Key>&#x2B;&#252;&amp;lt;<![CDATA[<&>]]></Key></L>", Some("+ü&lt;<&>")),
        ("<L><Key>a&#x1;</Key></L>", Some("a&#x1;")),
        ("<L><Key>a</Key>", None),
        ("<L><Key>a</L></Key>", None),
        (&format!("{}<Key>a</Key>{}", "<L>".repeat(40), "</L>".repeat(40)), None),
    ] {
        assert_eq!(xml::Element::parse(text.as_bytes()).and_then(|root| root.text_of("Key")).as_deref(), key, "{text}");
    }
}

#[test]
fn only_some_refusals_are_temporary() {
    let passes = |status: u16, code: &str| {
        let body = format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
        let status = http::StatusCode::from_u16(status).unwrap();
        let answer = BufferedResponse { status, headers: http::HeaderMap::new(), body: Bytes::from(body) };
        StoreError::from_response("upload", &answer).is_transient()
    };
    assert!(passes(503, "SlowDown") && passes(400, "RequestTimeout") && passes(429, ""));
    assert!(!passes(400, "InvalidRequest") && !passes(403, "AccessDenied"));
}

#[test]
fn a_bucket_url_always_has_a_path() {
    assert_eq!(
        s3::object_url("https://backups.s3.eu-west-1.amazonaws.com", ""),
        "https://backups.s3.eu-west-1.amazonaws.com/"
    );
    assert_eq!(s3::object_url("http://127.0.0.1:9000/backups", ""), "http://127.0.0.1:9000/backups");
    assert_eq!(s3::object_url("http://127.0.0.1:9000/backups", "a/b c"), "http://127.0.0.1:9000/backups/a/b%20c");
}

#[test]
fn only_a_label_goes_into_a_host_name() {
    assert_eq!(
        s3::virtual_host_url("https://oss.test:8443/", "backups").as_deref(),
        Some("https://backups.oss.test:8443")
    );
    for (url, bucket) in [("https://oss.test", "a.b"), ("http://127.0.0.1:9000", "a"), ("http://localhost", "a")] {
        assert_eq!(s3::virtual_host_url(url, bucket), None, "{url} {bucket}");
    }
}

/// A store that ignores the host name would put the object into another bucket.
#[tokio::test]
async fn nothing_is_changed_below_a_host_name_that_is_not_the_bucket() {
    let web = FakeWebServer::new(|asked| match asked.authority.as_str() {
        "store.test:80" => make_response(403, "<Error><Code>AccessDenied</Code></Error>"),
        _ => make_response(200, "<ListAllMyBucketsResult/>"),
    });
    let keys = Some(holdfast_outbound::aws::Keys { id: "a".into(), secret: "b".into(), session_token: None });
    let store = s3_store(S3Access::Aws { region: "eu-west-1".into(), keys });
    let store = Store::new(&web.runtime(), store, &Arc::default()).await.unwrap();
    let refused = store.delete("vault/a").await.unwrap_err();
    assert!(refused.text.contains("AccessDenied") && !refused.is_transient(), "{refused}");
    let lines: Vec<String> = web.take_requests().into_iter().map(|asked| asked.line).collect();
    assert_eq!(lines, ["DELETE /backups/vault/a", "GET /?list-type=2&prefix=vault%2Fa"]);
}

fn s3_store(access: S3Access) -> Options {
    let (bucket, endpoint) = ("backups".into(), Some("http://store.test".into()));
    Options::S3(S3Options { bucket, endpoint, path_style: false, access, encryption: None })
}

/// Lists a store. Returns its bearer token, which is the address of the service that issued it.
async fn bearer_token_for(options: Options, variables: &[(&str, &str)]) -> String {
    let web = FakeWebServer::new(|asked| match asked.authority.as_str() {
        "store.test:80" if asked.line.contains("comp=list") => make_response(200, "<EnumerationResults/>"),
        "store.test:80" => make_response(200, "<ListBucketResult/>"),
        issuer => make_response(200, json!({ "access_token": issuer, "expires_in": 3600 })),
    });
    let machine = [("GCE_METADATA_HOST", "127.0.0.1:1"), ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1")];
    let env = variables.iter().chain(&machine).map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Store::new(&web.runtime(), options, &Arc::new(env)).await.unwrap().list("").await.unwrap();
    web.take_requests().last().unwrap().header("authorization").to_string()
}

#[tokio::test]
async fn azure_takes_the_secret_of_the_environment_unless_the_identity_is_managed() {
    let variables = [
        ("AZURE_TENANT_ID", "t"),
        ("AZURE_CLIENT_ID", "c"),
        ("AZURE_CLIENT_SECRET", "s"),
        ("AZURE_AUTHORITY_HOST", "http://login.test"),
    ];
    for (takes_secret, token) in [(true, "Bearer login.test:80"), (false, "Bearer 127.0.0.1:1")] {
        let options = AzureOptions {
            container: "backups".into(),
            account: "a".into(),
            endpoint: Some("http://store.test".into()),
            environment: None,
            access: AzureAccess::Tokens { client_id: None, takes_secret },
        };
        assert_eq!(bearer_token_for(Options::Azure(options), &variables).await, token);
    }
}

#[tokio::test]
async fn google_takes_the_file_that_the_environment_names() {
    let folder = tempfile::tempdir().unwrap();
    let [file, token] = ["account.json", "token"].map(|name| folder.path().join(name));
    let account = json!({ "type": "external_account", "token_url": "http://login.test/", "credential_source": { "file": token } });
    let disk = Runtime::real().disk;
    disk.replace(&file, account.to_string().into()).await.unwrap();
    disk.replace(&token, "t".into()).await.unwrap();
    for name in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CREDENTIALS"] {
        let variables = [(name, file.to_str().unwrap())];
        assert_eq!(bearer_token_for(s3_store(S3Access::Google(None)), &variables).await, "Bearer login.test:80");
    }
    let content = account.to_string();
    let variables = [("GOOGLE_CREDENTIALS", content.as_str())];
    assert_eq!(bearer_token_for(s3_store(S3Access::Google(None)), &variables).await, "Bearer login.test:80");
    assert_eq!(bearer_token_for(s3_store(S3Access::Google(None)), &[]).await, "Bearer 127.0.0.1:1");
}

#[tokio::test]
async fn azure_reports_a_missing_blob_by_its_code() {
    for (status, code, is_deleted) in [(404, "BlobNotFound", true), (403, "AuthorizationFailure", false)] {
        let web = FakeWebServer::new(move |_| make_response(status, format!("<Error><Code>{code}</Code></Error>")));
        let http = Http::new(web.runtime(), HttpOptions::default());
        let options = azure::AzureOptions {
            container: "c".into(),
            account: "a".into(),
            endpoint: Some("http://blobs".into()),
            environment: None,
            access: azure::AzureAccess::Shared("a2V5".into()),
        };
        let client = azure::AzureClient::new(web.runtime(), http.clone(), http, options, Arc::default()).unwrap();
        assert_eq!(client.delete("BlobNotFound.snap").await.is_ok(), is_deleted, "{code}");
    }
}

#[tokio::test]
async fn all_stores_return_ranges_of_any_content() {
    // The limits for JSON would refuse this content.
    let content = "[".repeat(2000);
    let served = content.clone();
    let web = FakeWebServer::new(move |request| match request.line.contains("/folder/file") {
        true => make_response(206, &served),
        false => make_response(200, json!({ "access_token": "token", "expires_in": 3600 })),
    });
    let (endpoint, bucket) = (Some("http://store.test".to_string()), "backups".to_string());
    let s3 = |access| {
        Options::S3(S3Options {
            bucket: bucket.clone(),
            endpoint: endpoint.clone(),
            path_style: true,
            access,
            encryption: None,
        })
    };
    let keys = holdfast_outbound::aws::Keys { id: "id".into(), secret: "secret".into(), session_token: None };
    let azure = AzureOptions {
        container: bucket.clone(),
        account: "account".into(),
        endpoint: endpoint.clone(),
        environment: None,
        access: AzureAccess::Shared("a2V5".into()),
    };
    let env = Arc::new(BTreeMap::from([("GCE_METADATA_HOST".to_string(), "tokens.test".to_string())]));
    for (options, header) in [
        (s3(S3Access::Aws { region: "eu-west-1".into(), keys: Some(keys) }), "range"),
        (s3(S3Access::Google(None)), "range"),
        (Options::Azure(azure), "x-ms-range"),
    ] {
        let store = Store::new(&web.runtime(), options, &env).await.unwrap();
        assert_eq!(store.get("folder/file", 5..2005).await.unwrap(), content);
        let request = web.take_requests().pop().unwrap();
        assert_eq!((request.line.as_str(), request.header(header)), ("GET /backups/folder/file", "bytes=5-2004"));
        let error = store.get("folder/file", 0..u64::MAX).await.unwrap_err();
        assert!(error.text.ends_with("2000 bytes instead of 6291456"), "{error}");
    }
}

fn azure_store() -> Options {
    Options::Azure(AzureOptions {
        container: "backups".into(),
        account: "account".into(),
        endpoint: Some("http://store.test".into()),
        environment: None,
        access: AzureAccess::Shared("a2V5".into()),
    })
}

/// Opens S3, Google and Azure, whose requests all get their answer from this function of the request's line.
async fn open_stores(answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> [Store; 3] {
    let web = FakeWebServer::new(move |request| match request.authority.as_str() {
        "store.test:80" => {
            let (status, body) = answer(&request.line);
            make_response(status, body)
        }
        _ => make_response(200, json!({ "access_token": "token", "expires_in": 3600 })),
    });
    let keys = Some(holdfast_outbound::aws::Keys { id: "a".into(), secret: "b".into(), session_token: None });
    let env = Arc::new(BTreeMap::from([("GCE_METADATA_HOST".to_string(), "tokens.test".to_string())]));
    let open = async |options| Store::new(&web.runtime(), options, &env).await.unwrap();
    [
        open(s3_store(S3Access::Aws { region: "eu-west-1".into(), keys })).await,
        open(s3_store(S3Access::Google(None))).await,
        open(azure_store()).await,
    ]
}

fn s3_page(name: &str, is_truncated: bool) -> String {
    let object = format!("<Contents><Key>{name}</Key><Size>1</Size></Contents>");
    format!("<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{object}</ListBucketResult>")
}

#[tokio::test]
async fn a_list_without_a_token_continues_after_its_last_name() {
    let [s3, google, _] = open_stores(|line| match line.split_once('?').unwrap().1 {
        "list-type=2&prefix=" => (200, s3_page("a", true)),
        "marker=a&prefix=" => (200, s3_page("b", true)),
        "marker=b&prefix=" => (200, s3_page("c", false)),
        _ => (400, String::new()),
    })
    .await;
    for store in [s3, google] {
        assert_eq!(store.list("").await.unwrap(), ["a", "b", "c"].map(|name| (name.to_string(), 1)));
    }
}

#[tokio::test]
async fn an_incomplete_list_is_an_error() {
    for body in [
        s3_page("the same page", true),
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>".into(),
        "<ListBucketResult><Contents><Key>a</Key></Contents></ListBucketResult>".into(),
        "<EnumerationResults><Blobs><Blob><Name>a</Name></Blob></Blobs></EnumerationResults>".into(),
        "<Error><Code>InternalError</Code></Error>".into(),
        "<html>Log in to the proxy</html>".into(),
    ] {
        let served = body.clone();
        for store in open_stores(move |_| (200, served.clone())).await {
            assert!(store.list("").await.is_err_and(|error| error.text.contains("list is incomplete")), "{body}");
        }
    }
}

#[tokio::test]
async fn lists_name_the_objects_in_cold_storage() {
    let stores = open_stores(|line| {
        let object =
            |class| format!("<Contents><Key>a</Key><Size>1</Size><StorageClass>{class}</StorageClass></Contents>");
        let blob = |tier| {
            format!("<Blob><Name>a</Name><Content-Length>1</Content-Length><AccessTier>{tier}</AccessTier></Blob>")
        };
        let (root, entries) = match line.contains("comp=list") {
            true => ("EnumerationResults", ["Hot", "Cold", "Archive", "Archive"].map(blob)),
            false => ("ListBucketResult", ["GLACIER_IR", "ARCHIVE", "GLACIER", "DEEP_ARCHIVE"].map(object)),
        };
        (200, format!("<{root}>{}</{root}>", entries.concat()))
    });
    for store in stores.await {
        let (objects, _) = store.list_page("", None).await.unwrap();
        assert_eq!(objects.iter().map(|object| object.is_cold).collect::<Vec<_>>(), [false, false, true, true]);
    }
}

#[tokio::test]
async fn a_deletion_distinguishes_missing_held_and_refused_objects() {
    let [_, google, azure] = open_stores(|line| {
        let code = line.rsplit('/').next().unwrap();
        (if code.starts_with("NoSuch") { 404 } else { 403 }, format!("<Error><Code>{code}</Code></Error>"))
    })
    .await;
    assert_eq!(google.delete("NoSuchKey").await, Ok(()));
    for (store, code, held) in [
        (&google, "RetentionPolicyNotMet", true),
        (&azure, "BlobImmutableDueToPolicy", true),
        (&google, "NoSuchBucket", false),
        (&azure, "AuthorizationFailure", false),
    ] {
        assert_eq!(store.delete(code).await.unwrap_err().is_held(), held, "{code}");
    }
}

/// A network whose first connection never answers.
struct SilentOnce(FakeWebServer, Mutex<Option<tokio::io::DuplexStream>>);

impl NetworkSource for SilentOnce {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let mut silent = self.1.lock();
        if silent.is_some() {
            return self.0.connect(address);
        }
        let (client, server) = tokio::io::duplex(1024);
        *silent = Some(server);
        Box::pin(std::future::ready(Ok(Box::new(client) as Stream)))
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        self.0.listen(address)
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        self.0.listen_unix(file)
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        self.0.connect_unix(path)
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_an_upload_depends_on_its_size() {
    for (bytes, seconds) in [(1000, 2..4), (1_400_000, 22..24)] {
        let web = FakeWebServer::new(|_| make_response(201, ""));
        let runtime = Runtime { net: Network::new(SilentOnce(web.clone(), Mutex::default())), ..web.runtime() };
        let store = Store::new(&runtime, azure_store(), &Arc::default()).await.unwrap();
        let start = tokio::time::Instant::now();
        store.put_bytes("a", vec![0; bytes].into()).await.unwrap();
        assert!(seconds.contains(&start.elapsed().as_secs()), "{bytes} bytes: {:?}", start.elapsed());
    }
}

/// Sends two requests that the store answers with `status`. Returns the number of tokens that the client has fetched.
async fn count_tokens(options: Options, token: serde_json::Value, status: u16) -> usize {
    let web = FakeWebServer::new(move |asked| match asked.authority.as_str() {
        "store.test:80" => make_response(status, ""),
        _ => make_response(200, token.clone()),
    });
    let store = Store::new(&web.runtime(), options, &Arc::default()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(store.put_bytes("a", Bytes::new()).await.is_ok(), status == 200);
    }
    web.take_requests().iter().filter(|asked| asked.line.contains("/token")).count()
}

#[tokio::test]
async fn an_expired_or_refused_token_is_replaced() {
    let azure = || {
        let access = AzureAccess::Tokens { client_id: None, takes_secret: false };
        let endpoint = Some("http://store.test".into());
        Options::Azure(AzureOptions { container: "c".into(), account: "a".into(), endpoint, environment: None, access })
    };
    let fresh = json!({ "access_token": "t", "expires_in": 86400 });
    for (status, count) in [(200, 1), (401, 2), (403, 2)] {
        for options in [azure(), s3_store(S3Access::Google(None))] {
            assert_eq!(count_tokens(options, fresh.clone(), status).await, count, "{status}");
        }
    }
    let cached = json!({ "access_token": "t", "expires_in": "86400", "expires_on": "1" });
    assert_eq!(count_tokens(azure(), cached, 200).await, 2);
}

#[tokio::test(start_paused = true)]
async fn an_upload_counts_if_the_answer_to_its_completion_was_lost() {
    let completions = AtomicU32::new(0);
    let web = FakeWebServer::new(move |asked| match asked.line.split_once(' ') {
        Some(("POST", target)) if target.contains("uploadId") => match completions.fetch_add(1, Ordering::Relaxed) {
            0 => make_response(503, ""),
            _ => make_response(404, "<Error><Code>NoSuchUpload</Code></Error>"),
        },
        Some(("PUT", _)) => {
            let mut response = make_response(200, "");
            response.headers_mut().insert(http::header::ETAG, HeaderValue::from_static("part"));
            response
        }
        _ if asked.authority == "store.test:80" => make_response(200, "<Result><UploadId>1</UploadId></Result>"),
        _ => make_response(200, json!({ "access_token": "t", "expires_in": 3600 })),
    });
    let runtime = web.runtime();
    let store = Store::new(&runtime, s3_store(S3Access::Google(None)), &Arc::default()).await.unwrap();
    let disk = holdfast_base::runtime::mem_disk::MemDisk::new().disk();
    disk.replace(Path::new("/a"), "ab".into()).await.unwrap();
    let file = disk.open(Path::new("/a"), holdfast_base::runtime::disk::FileOptions::READ).await.unwrap();
    assert_eq!(store.put_in_parts("a", &file, 2, 1).await, Ok(()));
    assert!(store.put_in_parts("a", &file, 2, 1).await.is_err(), "the first try finds no upload");
}
