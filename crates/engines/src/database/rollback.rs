//! What a rollback keeps of a database mount: the passwords that the databases have now. Later connections stay too, because
//! their leases need them.

use futures_util::future::BoxFuture;

use super::config::{self, CONFIGS, Connection, ROOTS, RootPassword};
use super::role::{ROLES, STATIC_ROLES, StaticRole};
use holdfast_backend::json;
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{RecordClass, RecordClasses, RecordMerge};

pub(super) const CLASSES: RecordClasses = &[
    (CONFIGS, RecordClass::Mixed(merge_connection)),
    (ROOTS, RecordClass::Mixed(merge_root_password)),
    (STATIC_ROLES, RecordClass::Mixed(merge_static_role)),
    ("static-passwords/", RecordClass::Outside),
    (ROLES, RecordClass::Data),
    ("locks/", RecordClass::Data),
];

/// Whether the two sides of a connection log in as the same user at the same address, and which side's password counts.
struct Logins {
    are_same: bool,
    present_wins: bool,
}

/// A password that a client wrote is data. A rotated one exists nowhere else.
async fn compare_logins(merge: &mut RecordMerge<'_>, name: &str) -> Result<Logins> {
    let (key, root_key) = (config::connection_key(name), config::root_password_key(name));
    let past: Option<Connection> = json::get(merge.past, &key).await?;
    let present: Option<Connection> = json::get(merge.present, &key).await?;
    let (Some(past), Some(present)) = (&past, &present) else {
        return Ok(Logins { are_same: false, present_wins: present.is_some() });
    };
    let root: RootPassword = json::get(merge.present, &root_key).await?.unwrap_or_default();
    let are_same = (&past.kind, &past.url, &past.username) == (&present.kind, &present.url, &present.username);
    let has_rotated = (root.former.is_some() || root.next.is_some()) && merge.has_changed(&root_key).await?;
    // A rollback keeps every rotated password, so its undo has nothing newer to take from it.
    Ok(Logins { are_same, present_wins: has_rotated && !merge.is_unchanged_since_undone_rollback(&root_key).await? })
}

fn merge_connection(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let name = &merge.key[CONFIGS.len()..];
        match compare_logins(&mut merge, name).await? {
            Logins { are_same: false, present_wins: true } => merge.take_present().await,
            _ => Ok(()),
        }
    })
}

fn merge_root_password(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let name = &merge.key[ROOTS.len()..];
        let Logins { are_same, present_wins } = compare_logins(&mut merge, name).await?;
        match merge.load::<RootPassword>().await? {
            _ if present_wins => merge.take_present().await?,
            // Nobody knows which of the two passwords the database has, so a refused login tries the other one.
            (Some(mut past), Some(present)) if are_same => {
                present
                    .unconfirmed
                    .iter()
                    .rev()
                    .chain([&present.password])
                    .for_each(|other| past.add_unconfirmed(other));
                json::put(merge.past, merge.key, &past);
            }
            _ => {}
        }
        Ok(())
    })
}

/// The present password belongs to the present role's user.
fn merge_static_role(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        match merge.load::<StaticRole>().await? {
            (Some(past), Some(present))
                if (&past.database, &past.username) == (&present.database, &present.username) =>
            {
                Ok(())
            }
            // The undone rollback has brought a deleted role back, which would go on changing its user's password.
            (None, Some(_)) if merge.denials.is_from_undone_rollback(merge.revision) => Ok(()),
            (_, Some(_)) => merge.take_present().await,
            (_, None) => Ok(()),
        }
    })
}
