//! Snapshots: how they are saved, where they are stored, and how they are restored.

mod object_store;
mod schedules;
mod snapshots;
