//! A lock that a task may hold while it waits.
#![allow(clippy::disallowed_types, reason = "this is the wrapper that all other code uses")]

use tokio::sync::{Mutex, MutexGuard, TryLockError};

use super::delay::{DelayPoint, delay};

/// tokio's mutex. In a simulation a task may come late to it, and may be slow to continue once it has the lock.
#[derive(Debug, Default)]
pub struct TaskLock<T = ()>(Mutex<T>);

impl<T> TaskLock<T> {
    pub fn new(value: T) -> TaskLock<T> {
        TaskLock(Mutex::new(value))
    }

    pub async fn lock(&self) -> MutexGuard<'_, T> {
        delay(DelayPoint::Lock).await;
        let guard = self.0.lock().await;
        delay(DelayPoint::Lock).await;
        guard
    }

    /// # Errors
    /// If another task has the lock.
    pub fn try_lock(&self) -> Result<MutexGuard<'_, T>, TryLockError> {
        self.0.try_lock()
    }
}
