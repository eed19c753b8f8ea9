//! Protocol 4: the plugin unwraps a token at the address in that token, and gets the key that both sides use.

use std::io;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use serde_json::json;

use crate::process::Tasks;
use crate::wire::grpc::ServerRequest;
use crate::wire::tls::Identity;
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;

/// Listens on loopback until it is dropped.
pub(crate) struct UnwrapServer {
    pub token: String,
    pub identity: Identity,
    _tasks: Tasks,
}

impl UnwrapServer {
    pub async fn start(runtime: &Runtime) -> io::Result<UnwrapServer> {
        // The plugin reads only keys on an elliptic curve of NIST.
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).map_err(io::Error::other)?;
        let identity =
            Identity::of_key(key.to_pkcs8v1().map_err(io::Error::other)?.as_ref()).map_err(io::Error::other)?;
        let key = STANDARD.encode(key.private_key().as_der().map_err(io::Error::other)?.as_ref());
        let data = json!({ "data": { "ServerCert": STANDARD.encode(identity.certificate.der()), "ServerKey": key } });
        let listener = runtime.net.listen("127.0.0.1:0").await?;
        let address = listener.local_addr().ok_or(io::ErrorKind::AddrNotAvailable)?;
        // The plugin checks no signature, so that part is the secret.
        let (header, claims) = (json!({ "alg": "ES512" }), json!({ "addr": format!("http://{address}") }));
        let parts =
            [header.to_string().into_bytes(), claims.to_string().into_bytes(), runtime.entropy.bytes::<132>().into()];
        let token = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        let (expected, body, mut tasks) =
            (Secret::new(token.clone().into_bytes()), Bytes::from(data.to_string()), Tasks::default());
        let service = hyper::service::service_fn(move |request: ServerRequest| {
            let given = request.headers().get("x-vault-token");
            let (status, body) = match given.is_some_and(|given| expected.constant_time_eq(given.as_bytes())) {
                true => (200, body.clone()),
                false => (403, Bytes::new()),
            };
            std::future::ready(http::Response::builder().status(status).body(Full::new(body)))
        });
        tasks.spawn(async move {
            let mut connections = Tasks::default();
            while let Ok((stream, _)) = listener.accept().await {
                let mut server = hyper::server::conn::http1::Builder::new();
                connections
                    .spawn(server.auto_date_header(false).serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Ok(UnwrapServer { token, identity, _tasks: tasks })
    }
}
