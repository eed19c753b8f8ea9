//! `sys/reports/expiring`: the CAs, certificates, tokens, secret IDs and policies that end soon.

use crate::inventory::{Item, Source};
use crate::walk::Walk;
use holdfast_backend::logical::{Response, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;

const COLUMNS: &[&str] = &["expires", "namespace", "kind", "name", "label"];

pub(crate) async fn report(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (now, within) = (context.now, context.request.duration("within")?.unwrap_or_default());
    // An expired CA stays in its mount, and may still be the one that issues.
    let is_due =
        |item: &Item| item.expires.is_some_and(|end| end <= now.plus(within) && (end > now || item.kind == "CA"));
    let can_expire = |source: &Source| matches!(source, Source::Policies | Source::Tokens | Source::Credentials(..));
    let mut walk: Walk<'_, ()> = Walk::resume(core, context, COLUMNS).await?;
    while let Some(mut viewer) = walk.enter().await? {
        let namespace = viewer.namespace();
        for source in walk.sources(&viewer, can_expire).await? {
            while let Some(items) = walk.step(&mut viewer, &source, &is_due).await? {
                for item in items {
                    let expires = item.expires.map(UnixTime::rfc3339).unwrap_or_default();
                    walk.push([&expires, namespace.path(), item.kind, &item.name, &item.label]);
                }
            }
        }
        if !walk.is_full() {
            walk.leave();
        }
    }
    walk.finish()
}
