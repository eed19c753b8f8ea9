//! An instance: one process of a secret engine or an auth method, for one mount.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::callbacks::{BROKER_ID, Callbacks};
use crate::catalog::{PluginKind, Registration};
use crate::lease::LeasedSecret;
use crate::process::{Client, Process};
use crate::request::{client_request, internal_request};
use crate::response::{
    self, Success, UNSUPPORTED_OPERATION, UNSUPPORTED_PATH, USER_ERROR, broken, duration, split_reply,
};
use crate::storage::{Claim, Storage};
use crate::wire::backend::{
    Auth, Connection, ExistenceReply, InitializeReply, Request, RequestArguments, RequestReply, Setup,
    SpecialPathsReply,
};
use crate::wire::{Number, Text};
use holdfast_backend::intent::decode;
use holdfast_backend::logical::{Error, Operation, Response, Result};
use holdfast_backend::{BoxResult, RenewalLimits};
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_core::Core;
use holdfast_core::request::plugin::{PluginAnswer, PluginCall, PluginInstance, PluginRenewal};
use holdfast_node::mounts::plugin::RunningPlugin;
use holdfast_node::mounts::table::{Mount, MountClass};

/// Each request to the mount reads them.
const SPECIAL_PATHS_MAX: usize = 256;

const CLEANUP_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) struct Instance {
    /// As it was at the start.
    pub mount: Mount,
    pub claim: Option<Claim>,
    pub running: RunningPlugin,
    pub client: Arc<Client>,
    clock: Clock,
}

impl Instance {
    /// Starts the plugin and sets it up. Without a claim this is a trial, which stores nothing.
    pub async fn start(
        core: &Core,
        mount: Mount,
        (version, registration): &(String, Registration),
        claim: Option<Claim>,
    ) -> Result<(Instance, Process)> {
        let (kind, name) = (PluginKind::of_class(mount.class), mount.kind.as_str());
        let failed =
            |reason: &dyn std::fmt::Display| Error::Unavailable(format!("the plugin {name:?} did not start: {reason}"));
        let mut process = Process::start(core, kind, name, registration).await?;
        let client = Arc::clone(&process.client);
        let storage =
            Storage { core: core.clone(), client: Arc::clone(&client), claim, is_set_up: AtomicBool::new(false) };
        let callbacks = Arc::new(Callbacks { storage, mount: mount.clone() });
        Arc::clone(&callbacks).listen(&mut process).map_err(|error| failed(&error))?;
        let mut config = mount.options.clone();
        let own = [("plugin_name", name), ("plugin_type", kind.name()), ("plugin_version", version)];
        config.extend(own.map(|(name, value)| (name.to_string(), value.to_string())));
        let backend_uuid = mount.plugin.as_ref().map(|plugin| plugin.backend_uuid.clone()).unwrap_or_default();
        let describe = async {
            let Text { text: refusal } =
                client.call("/pb.Backend/Setup", Setup { broker_id: BROKER_ID, config, backend_uuid }).await?;
            if !refusal.is_empty() {
                return Err(Error::invalid(refusal));
            }
            callbacks.storage.is_set_up.store(true, Ordering::SeqCst);
            let Number { number } = client.call("/pb.Backend/Type", ()).await?;
            if (number == 2) != (mount.class == MountClass::Auth) {
                return Err(Error::invalid(format!("it is not of the type {}", kind.name())));
            }
            let SpecialPathsReply { paths } = client.call("/pb.Backend/SpecialPaths", ()).await?;
            let (paths, sha256) = (paths.unwrap_or_default(), registration.sha256.clone());
            if paths.sudo.len() + paths.open.len() > SPECIAL_PATHS_MAX {
                return Err(Error::invalid(format!("it has more than {SPECIAL_PATHS_MAX} special paths")));
            }
            let version = if version.is_empty() { client.version().await? } else { version.clone() };
            Ok(RunningPlugin { version, sha256, sudo_paths: paths.sudo, open_paths: paths.open })
        };
        let running = describe.await.map_err(|error| match error {
            Error::Unknown(reason) => failed(&reason),
            error => failed(&error),
        })?;
        Ok((Instance { mount, claim, running, client, clock: core.runtime.clock.clone() }, process))
    }

    /// Lets the plugin load and upgrade its records.
    pub async fn initialize(&self) -> Result<()> {
        let InitializeReply { error } = self.client.call("/pb.Backend/Initialize", ()).await?;
        error.map_or(Ok(()), |error| Err(Error::invalid(error.message)))
    }

    pub async fn ping(&self) -> bool {
        self.client.channel.call::<(), Number>("/pb.Backend/Type", ()).await.is_ok()
    }

    /// Runs the plugin's periodic work, and lets it undo its unfinished changes.
    pub async fn roll_back(&self) -> Result<()> {
        let reply = self.send(internal_request(&self.mount, "rollback", "")).await?;
        match reply.error.as_ref().is_some_and(|error| error.kind == UNSUPPORTED_OPERATION) {
            true => Ok(()),
            false => split_reply(reply, false).map(drop),
        }
    }

    /// Lets the open requests end, and the plugin clean up.
    pub async fn stop(&self) {
        self.client.drain().await;
        let _ =
            tokio::time::timeout(CLEANUP_DEADLINE, self.client.channel.call::<(), ()>("/pb.Backend/Cleanup", ())).await;
    }

    pub async fn renew_login(&self, path: &str, auth: Auth, connection: Option<Connection>) -> Result<Auth> {
        let request = Request { auth: Some(auth), connection, ..internal_request(&self.mount, "renew", path) };
        let renewed = split_reply(self.send(request).await?, true)?.and_then(|success| success.response.auth);
        renewed.ok_or_else(|| Error::invalid("the plugin did not renew the token"))
    }

    async fn send(&self, request: Request) -> Result<RequestReply> {
        let reply: RequestReply =
            self.client.call("/pb.Backend/HandleRequest", RequestArguments { request: Some(request) }).await?;
        // After a refused write, the plugin repeats that error. It does not say what the request has already changed.
        if reply.error.is_some() && !self.client.is_running() {
            return Err(Error::Unknown("the plugin was stopped during the request".into()));
        }
        Ok(reply)
    }
}

impl PluginInstance for Instance {
    fn exists<'a>(&'a self, call: PluginCall<'a>) -> BoxResult<'a, bool> {
        Box::pin(async move {
            let request = Some(client_request(PluginCall { operation: Operation::Create, ..call }));
            let reply = self.client.call("/pb.Backend/HandleExistenceCheck", RequestArguments { request }).await;
            // The check changes nothing.
            let ExistenceReply { has_check, exists, error } = reply.map_err(|error| match error {
                Error::Unknown(reason) => Error::Unavailable(reason),
                error => error,
            })?;
            match error {
                None => Ok(exists || !has_check),
                Some(error) if error.kind == UNSUPPORTED_PATH => Ok(true),
                Some(error) if error.kind == USER_ERROR => Err(Error::invalid(error.message)),
                // No policy has allowed the request yet, so only the log gets the reason.
                Some(error) => {
                    Err(Error::Internal(format!("a plugin could not check for an object: {}", error.message)))
                }
            }
        })
    }

    fn handle<'a>(&'a self, call: PluginCall<'a>) -> BoxResult<'a, PluginAnswer> {
        Box::pin(async move { response::to_answer(self.send(client_request(call)).await?, call, self.clock.now()) })
    }

    fn renew<'a>(&'a self, secret: &'a Value, issued: UnixTime, increment: Duration) -> BoxResult<'a, PluginRenewal> {
        Box::pin(async move {
            let kept: LeasedSecret = decode(secret)?;
            let reply = self.send(kept.to_request(&self.mount, "renew", issued, increment)).await?;
            let Success { response, data } = split_reply(reply, false)?.ok_or_else(|| broken("no renewed lease"))?;
            let renewed = response.secret.ok_or_else(|| broken("no renewed lease"))?;
            let lifetime = renewed.lifetime.unwrap_or_default();
            let (ttl, max_ttl) = (duration(lifetime.ttl), duration(lifetime.max_ttl));
            Ok(PluginRenewal {
                limits: RenewalLimits { ttl, max_ttl, ..RenewalLimits::default() },
                secret: json!(LeasedSecret { internal_data: renewed.internal_data, ttl, max_ttl, ..kept }),
                response: Response { data, warnings: response.warnings, ..Response::default() },
            })
        })
    }

    fn revoke<'a>(&'a self, secret: &'a Value, issued: UnixTime) -> BoxResult<'a> {
        Box::pin(async move {
            let request = decode::<LeasedSecret>(secret)?.to_request(&self.mount, "revoke", issued, Duration::ZERO);
            split_reply(self.send(request).await?, false).map(drop)
        })
    }
}
