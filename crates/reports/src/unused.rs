//! `sys/reports/unused`: the secrets, roles, policies and tokens without a use in a period.

use std::time::Duration;

use crate::inventory::{Item, Source};
use crate::last_uses::{self, Counted, KEPT_DAYS};
use crate::walk::Walk;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_core::request::uses::{DAY_NANOS, Day, ObjectId, day_of};

const COLUMNS: &[&str] = &["namespace", "kind", "name", "label", "last_used", "status"];

pub(crate) async fn report(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    last_uses::require_version(core)?;
    let allowed = Duration::from_nanos(DAY_NANOS as u64)..=Duration::from_nanos(DAY_NANOS as u64) * KEPT_DAYS;
    let period = context.request.duration("period")?.filter(|period| allowed.contains(period));
    let period = period.ok_or_else(|| Error::field("period", &format!("must be 1 to {KEPT_DAYS} days")))?;
    let start = UnixTime(context.now.0 - period.as_nanos() as i64);
    let mut walk: Walk<'_, Option<Counted>> = Walk::resume(core, context, COLUMNS).await?;
    let counted = match walk.position.memory.take() {
        Some(counted) => counted,
        None => last_uses::collect_now(core).await,
    };
    let is_covered = counted.as_ref().is_ok_and(|since| *since <= start);
    let is_idle = |day: Option<Day>| day < Some(day_of(start));
    while let Some(mut viewer) = walk.enter().await? {
        let namespace = viewer.namespace();
        for source in
            walk.sources(&viewer, |source| !matches!(source, Source::Credentials(..) | Source::BatchLeases)).await?
        {
            let is_old = |item: &Item| is_idle(item.fresh_at.map(day_of));
            while let Some(items) = walk.step(&mut viewer, &source, &is_old).await? {
                let copy = source.1.mount().map(|mount| ObjectId::of_copied_mount(&mount.uuid));
                let ids = Vec::from_iter(items.iter().filter_map(|item| item.id).chain(copy));
                let days = last_uses::read(core, context.unsealed, &ids).await?;
                let is_known = is_covered && is_idle(days.get(items.len()).copied().flatten());
                for (item, day) in items.iter().zip(days).filter(|(_, day)| is_idle(*day)) {
                    let date = day.map(|day| UnixTime(i64::from(day) * DAY_NANOS).rfc3339()).unwrap_or_default();
                    let (date, status) =
                        (date.get(..10).unwrap_or_default(), if is_known { "unused" } else { "unknown" });
                    walk.push([namespace.path(), item.kind, &item.name, &item.label, date, status]);
                }
            }
        }
        if !walk.is_full() {
            walk.leave();
        }
    }
    walk.position.memory = Some(counted.clone());
    let mut response = walk.finish()?;
    let since = counted.as_ref().map(|since| since.rfc3339()).unwrap_or_default();
    response.data.get_or_insert_default().insert("counted_since".into(), since.clone().into());
    Ok(match counted {
        Ok(_) if is_covered => response,
        Ok(_) => {
            response.warn(format!("Uses are counted without a gap only since {since}, so earlier ones may be missing."))
        }
        Err(reason) => response.warn(format!("Uses may be missing: {reason}.")),
    })
}
