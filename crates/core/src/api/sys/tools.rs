//! `sys/tools/*`: hashes and random bytes.

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, serve, update};
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::Field;
use holdfast_backend::logical::{Response, Result};
use holdfast_backend::tools::{self, ALGORITHM, BYTES, COUNT, HASH_FORMAT, HASHED, RANDOM, RANDOM_FORMAT, SOURCE, SUM};

const HASH: OperationHandler<HandlerFunctions> =
    update("Returns the hash of the input.", serve!(hash_input)).in_namespaces().read_only().with_response_fields(SUM);
const DRAW: OperationHandler<HandlerFunctions> = update("Returns random bytes.", serve!(generate_random_bytes))
    .in_namespaces()
    .read_only()
    .with_response_fields(RANDOM);

const ALGORITHM_IN_PATH: Field = Field { name: "urlalgorithm", default: None, ..ALGORITHM };

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "tools/hash",
        about: "Hash of an input.",
        fields: &[HASHED, ALGORITHM, HASH_FORMAT],
        verbs: &[HASH.daily("Hash")],
    },
    Endpoint {
        path: "tools/hash/{urlalgorithm}",
        about: "Hash of an input with the algorithm in the path.",
        fields: &[ALGORITHM_IN_PATH, HASHED, ALGORITHM, HASH_FORMAT],
        verbs: &[HASH],
    },
    Endpoint {
        path: "tools/random",
        about: "Random bytes.",
        fields: &[BYTES, SOURCE, RANDOM_FORMAT],
        verbs: &[DRAW.daily("Generate random bytes")],
    },
    Endpoint {
        path: "tools/random/{urlbytes}",
        about: "Random bytes; their number is in the path.",
        fields: &[COUNT, BYTES, SOURCE, RANDOM_FORMAT],
        verbs: &[DRAW],
    },
    Endpoint {
        path: "tools/random/{source}/{urlbytes}",
        about: "Random bytes; their number is in the path.",
        fields: &[SOURCE, COUNT, BYTES, RANDOM_FORMAT],
        verbs: &[DRAW],
    },
];

async fn hash_input(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    tools::hash(context.request, context.params.first().copied())
}

async fn generate_random_bytes(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    tools::random(context.request, &context.params, &core.runtime.entropy)
}
