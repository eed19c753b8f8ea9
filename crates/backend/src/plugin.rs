//! External plugins, as the mount table and the database engine see them. The crate `plugins` runs them.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::{Backend, BoxResult, MountTxn};
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;

/// The cluster version of plugins. An older node would take their mounts and connections for those of a missing engine.
pub const PLUGINS_VERSION: u32 = 8;

pub trait PluginHost: Send + Sync {
    /// Returns the backend of all mounts of plugins.
    fn backend(&self) -> &dyn Backend;

    /// Starts a process for one connection. It ends when the result is dropped, or when this node is no longer active.
    ///
    /// # Errors
    /// `Invalid` if the plugin refuses the settings, which includes a failed login. Otherwise `Unavailable`.
    fn open_database<'a>(&'a self, settings: DatabaseSettings<'a>) -> BoxResult<'a, Arc<dyn PluginDatabase>>;

    /// The memory of a mount would not do: disabling or tuning the mount clears it before the rollback.
    fn recent_users(&self) -> &RecentUsers;
}

/// The ids of the latest intents, each with the name that a plugin has given to its user.
pub type RecentUsers = Mutex<VecDeque<(String, String)>>;

/// Returns the connections of a mount that name this plugin.
pub type FindPluginUses = for<'a> fn(&'a mut dyn MountTxn, &'a str) -> BoxResult<'a, Vec<PluginUse>>;

pub struct PluginUse {
    /// The connection, as [`crate::Leases::revocation_setting`] names it.
    pub setting: String,
    pub version: String,
    pub is_deleted: bool,
}

pub struct DatabaseSettings<'a> {
    pub plugin: &'a str,
    pub version: &'a str,
    pub details: Map<String, Value>,
    /// Whether the plugin logs in at once.
    pub verifies: bool,
}

pub trait PluginDatabase: Send + Sync {
    /// Returns the settings as the plugin wants them stored.
    fn details(&self) -> &Map<String, Value>;

    fn is_running(&self) -> bool;

    /// Returns the name of a new user, and otherwise nothing.
    ///
    /// # Errors
    /// `Unavailable` if the plugin did not get the request, `Invalid` with its refusal, or `Unknown`.
    fn change<'a>(&'a self, change: UserChange<'a>) -> BoxResult<'a, String>;
}

#[derive(Clone, Copy)]
pub enum UserChange<'a> {
    Create {
        display_name: &'a str,
        role: &'a str,
        password: &'a str,
        until: UnixTime,
        statements: &'a [String],
        rollback: &'a [String],
    },
    SetPassword {
        user: &'a str,
        password: &'a str,
        statements: &'a [String],
    },
    Renew {
        user: &'a str,
        until: UnixTime,
        statements: &'a [String],
    },
    Delete {
        user: &'a str,
        statements: &'a [String],
    },
}
