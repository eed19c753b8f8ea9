//! A whole server in memory without sockets. No request may cause a panic or a status 500.

use std::cell::RefCell;
use std::sync::LazyLock;

use holdfast::server::{Node, start_in_memory};
use holdfast_backend::logical::{Client, Error, Operation};
use holdfast_base::runtime::Runtime;
use holdfast_core::Core;
use holdfast_http::{error, response, router};

use crate::wire;

/// Runs requests, separated by lines `---`, in the format of [`wire::parse_request`]. A request without a token gets the root
/// token. A status of 500 and above is a bug, except for 503 and the documented 5xx answers.
pub fn fuzz_requests(data: &[u8]) {
    NODE.with_borrow_mut(|slot| {
        let node = slot.get_or_insert_with(FuzzServer::start);
        for text in split_requests(data).take(REQUESTS_MAX) {
            let Some((parts, body)) = wire::parse_request(text) else { continue };
            node.serve(parts, &body);
        }
        node.inputs += 1;
        let worn = node.inputs >= INPUTS_MAX || !node.is_usable();
        if let Some(old) = slot.take_if(|_| worn) {
            block_on(old.node.shutdown());
        }
    });
}

/// Runs a future on the runtime that all targets share.
pub fn block_on<F: Future>(future: F) -> F::Output {
    RUNTIME.block_on(future)
}

thread_local! {
    static NODE: RefCell<Option<FuzzServer>> = const { RefCell::new(None) };
}

static RUNTIME: LazyLock<tokio::runtime::Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
});

/// A server, with the number of inputs that it has served.
struct FuzzServer {
    node: Node,
    token: String,
    inputs: usize,
}

impl FuzzServer {
    fn start() -> FuzzServer {
        let (node, token) = block_on(start_in_memory(Runtime::real())).expect("a server in memory");
        FuzzServer { node, token, inputs: 0 }
    }

    fn serve(&self, mut parts: http::request::Parts, body: &[u8]) {
        if !parts.headers.contains_key("x-vault-token") && !parts.headers.contains_key("authorization") {
            parts.headers.insert("x-vault-token", self.token.parse().expect("a header"));
        }
        let Ok(head) = router::parse_head(&parts) else { return };
        if SPARED.iter().any(|path| head.path.trim_end_matches('/') == *path) {
            return;
        }
        let operation = head.operation;
        let path = head.path.clone();
        let Ok(request) = head.into_request("id".into(), &parts.headers, body, Client::default()) else { return };
        let core: &Core = self.node.core();
        let status = match block_on(holdfast_core::request::pipeline::process_request(core, &request)) {
            Ok(answer) => response::success_reply(answer, "id").status,
            Err(Error::Standby) => 503,
            Err(failure) => error::error_reply(&failure, "id").status,
        };
        assert!(!matches!(status, 500..=502 | 504..), "{status} to {operation:?} {path:?}");
    }

    /// Whether the server still serves requests: an input may have revoked the token or sealed the server.
    fn is_usable(&self) -> bool {
        let (mut parts, ()) =
            http::Request::get("/v1/auth/token/lookup-self").body(()).expect("a request").into_parts();
        parts.headers.insert("x-vault-token", self.token.parse().expect("a header"));
        let Ok(head) = router::parse_head(&parts) else { return false };
        debug_assert_eq!(head.operation, Operation::Read);
        let Ok(request) = head.into_request("id".into(), &parts.headers, b"", Client::default()) else { return false };
        block_on(holdfast_core::request::pipeline::process_request(self.node.core(), &request)).is_ok()
    }
}

/// Returns the parts between the lines `---`.
fn split_requests(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(data);
    std::iter::from_fn(move || {
        let here = rest?;
        let cut = here.windows(5).position(|five| five == b"\n---\n");
        rest = cut.map(|at| &here[at + 5..]);
        Some(cut.map_or(here, |at| &here[..at]))
    })
}

/// These requests make the server unusable after a delay. Scenarios of the simulator test them.
const SPARED: [&str; 2] = ["sys/seal", "sys/step-down"];

/// Maximum number of requests in one input.
const REQUESTS_MAX: usize = 8;

/// Number of inputs for one server, so that their data does not grow without limit.
const INPUTS_MAX: usize = 2000;
