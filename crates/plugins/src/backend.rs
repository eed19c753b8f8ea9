//! The backend of all mounts of plugins. The core sends their requests itself, so the rows have only the access rules.

use std::collections::BTreeMap;
use std::future::ready;

use prost::Message;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::request::{client_connection, nanos};
use crate::wire::backend::Connection;
use crate::{Host, login};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields::FREE;
use holdfast_backend::intent::decode;
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, patch, read, update};
use holdfast_backend::logical::route::AccessRule;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{
    Accounts, Backend, BoxResult, Call, Description, ExternalContext, ExternalResult, Leases, Logins, RecordWrite,
    RenewalLimits,
};
use holdfast_base::runtime::UnixTime;
use holdfast_core::request::plugin::PluginInstance;

const fn operations(access: AccessRule) -> [OperationHandler<Serve>; 5] {
    const ABOUT: &str = "Calls the plugin.";
    const REFUSE: Serve = serve!(refuse);
    let mut all = [
        read(ABOUT, REFUSE),
        list(ABOUT, REFUSE),
        update(ABOUT, REFUSE).distinguishes_create(),
        patch(ABOUT, REFUSE),
        delete(ABOUT, REFUSE),
    ];
    let mut at = 0;
    while at < all.len() {
        (all[at].verb.access, all[at].verb.is_inline) = (access, true);
        at += 1;
    }
    all
}

const fn row(verbs: &'static [OperationHandler<Serve>]) -> Endpoint {
    Endpoint { path: "{path...}", about: "A path of the plugin.", fields: &[FREE], verbs }
}

static ROWS: &[Endpoint] =
    &[row(&operations(AccessRule::Policy)), row(&operations(AccessRule::Sudo)), row(&operations(AccessRule::Open))];

/// Only a request that needs a transaction comes here.
async fn refuse(_: Call<'_>) -> Result<Response> {
    Err(Error::invalid("the mount of a plugin cannot filter or limit a list, as the token's policies demand"))
}

/// The question whether a token may be renewed. The answer is the plugin's new login.
#[derive(Serialize, Deserialize)]
struct Renewal {
    path: String,
    auth: String,
    /// Encoded. A plugin may bind its tokens to an address or a certificate.
    connection: Vec<u8>,
}

impl Backend for Host {
    fn about(&self) -> &'static str {
        "An external plugin. Plugins are a preview."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ROWS
    }

    fn describe(&self) -> Description<'_> {
        Description { accounts: Some(self), leases: Some(self), logins: Some(self), ..Description::PLAIN }
    }

    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Value> {
        Box::pin(async move {
            let Renewal { path, auth, connection } = decode(question)?;
            let (auth, connection) = (login::decode(&auth)?, Connection::decode(connection.as_slice()).ok());
            let renewed = self.instance_by_id(&outside.mount_id).await?.renew_login(&path, auth, connection).await?;
            Ok(login::encode(&renewed).into())
        })
    }
}

/// The only intent is a secret without a lease, which its request could not revoke.
impl Accounts for Host {
    type Intent = Value;

    async fn act(&self, _: Value, _: ExternalContext<'_>) -> Result<ExternalResult> {
        Err(Error::Unsupported)
    }

    async fn undo(&self, secret: Value, outside: ExternalContext<'_>) -> Result<Vec<RecordWrite>> {
        Leases::revoke(self, secret, outside.now, outside).await.map(|()| Vec::new())
    }
}

impl Leases for Host {
    type Secret = Value;

    async fn revoke(&self, secret: Value, issued: UnixTime, outside: ExternalContext<'_>) -> Result<()> {
        self.instance_by_id(&outside.mount_id).await?.revoke(&secret, issued).await
    }
}

impl Logins for Host {
    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(ready(renew_login(&call, remembered)))
    }
}

fn renew_login(call: &Call<'_>, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
    let text =
        |name| remembered.get(name).ok_or_else(|| Error::invalid("the token's login was not imported: log in again"));
    let path = text(login::PATH)?;
    let Some(renewed) = call.told.and_then(Value::as_str) else {
        let mut auth = login::decode(text(login::AUTH)?)?;
        auth.lifetime.get_or_insert_default().increment =
            nanos(call.request.duration("increment")?.unwrap_or_default());
        let (auth, connection) = (login::encode(&auth), client_connection(call.request).encode_to_vec());
        return Ok(RenewalLimits::with_question(json!(Renewal { path: path.clone(), auth, connection })));
    };
    let login = login::to_login(login::decode(renewed)?, path, Vec::new(), call.now)?;
    let (ttl, max_ttl, period) = (login.token.ttl, login.token.max_ttl, login.token.period);
    Ok(RenewalLimits { ttl, max_ttl, period, login: Some(Box::new(login)), question: None })
}
