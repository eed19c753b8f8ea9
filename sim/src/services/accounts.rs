//! The accounts of the outside services. A database and an HTTP service share them. Both are as slow and as faulty as
//! the scenario says.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::providers::ProviderState;
use crate::base::rng::SeededRng;
use crate::base::trace::TraceLog;
use crate::fault::ServiceFaultMode;
use crate::history::leases::{Account, Outage};

#[derive(Clone)]
pub struct Accounts(Arc<AccountsInner>);

struct AccountsInner {
    trace: TraceLog,
    draw: SeededRng,
    state: Mutex<AccountsState>,
    providers: Mutex<ProviderState>,
}

#[derive(Default)]
struct AccountsState {
    fault_mode: ServiceFaultMode,
    /// All accounts that ever existed by name, with their passwords.
    accounts: BTreeMap<String, (Account, String)>,
    /// Password of the user that creates the accounts.
    root: String,
    /// Passwords of the users with [`STATIC_USER_PREFIX`], the current one last.
    static_passwords: BTreeMap<String, Vec<String>>,
    /// Whether the step `strict-database` has run.
    is_strict: bool,
    outages: Vec<Outage>,
    loses_next_answer: bool,
}

/// What a service does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// Makes the change and answers.
    Done,
    /// Breaks the connection without a change.
    Lost,
    /// Makes the change, then breaks the connection.
    Unanswered,
    /// Breaks the connection and makes the change much later.
    Late(Duration),
}

/// Longest delay of [`CallOutcome::Late`].
pub const LATE_MAX: Duration = Duration::from_secs(90);

/// The database user that creates the accounts.
pub const ROOT: &str = "root";

/// The first password of that user.
pub const ROOT_PASSWORD: &str = "first";

/// Users with this prefix exist from the start and have no lease. Static roles set their passwords.
pub const STATIC_USER_PREFIX: &str = "app-";

impl Accounts {
    /// Creates the services without accounts.
    pub fn new(seed: u64, trace: TraceLog) -> Accounts {
        let state = AccountsState { root: ROOT_PASSWORD.to_string(), ..AccountsState::default() };
        Accounts(Arc::new(AccountsInner {
            trace,
            draw: SeededRng::new(seed, "accounts"),
            state: Mutex::new(state),
            providers: Mutex::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, AccountsState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn providers(&self) -> MutexGuard<'_, ProviderState> {
        self.0.providers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.0.trace.now().as_nanos() as u64
    }

    pub fn set_fault_mode(&self, mood: ServiceFaultMode) {
        self.record_outage(mood != ServiceFaultMode::Well);
        self.state().fault_mode = mood;
    }

    /// Begins or ends a time in which nodes may be unable to remove an account.
    pub fn record_outage(&self, begins: bool) {
        let now = self.now_ns();
        let mut state = self.state();
        if let Some(last) = state.outages.last_mut().filter(|last| last.end_ns == u64::MAX) {
            last.end_ns = now;
        }
        if begins {
            state.outages.push(Outage { start_ns: now, end_ns: u64::MAX });
        }
    }

    /// Lets the next call have its effect without an answer, or withdraws that.
    pub fn set_answer_loss(&self, loses: bool) {
        self.state().loses_next_answer = loses;
    }

    pub(super) fn take_answer_loss(&self) -> bool {
        std::mem::take(&mut self.state().loses_next_answer)
    }

    pub fn fault_mode(&self) -> ServiceFaultMode {
        self.state().fault_mode
    }

    /// Draws a number below 100, for a service with further faults.
    pub fn draw_percent(&self) -> u64 {
        self.0.draw.number_below(100)
    }

    /// Waits for as long as a request takes, and returns what the service does with it.
    pub async fn draw_outcome(&self) -> CallOutcome {
        let ms = |from, to| self.0.draw.duration(&(Duration::from_millis(from)..Duration::from_millis(to)));
        match self.fault_mode() {
            ServiceFaultMode::Well => {
                tokio::time::sleep(ms(1, 20)).await;
                if self.take_answer_loss() { CallOutcome::Unanswered } else { CallOutcome::Done }
            }
            ServiceFaultMode::Down => CallOutcome::Lost,
            ServiceFaultMode::Shaky => {
                tokio::time::sleep(ms(10, 3000)).await;
                match self.0.draw.number_below(10) {
                    0 | 1 => CallOutcome::Lost,
                    2 | 3 => CallOutcome::Unanswered,
                    4 => CallOutcome::Late(ms(5_000, LATE_MAX.as_secs() * 1000)),
                    _ => CallOutcome::Done,
                }
            }
        }
    }

    pub fn create(&self, name: &str, password: &str) {
        self.0.trace.event("world", "account", format_args!("make {name}"));
        let account = Account { name: name.to_string(), created_ns: self.now_ns(), removed_ns: None };
        self.state().accounts.insert(name.to_string(), (account, password.to_string()));
    }

    /// Returns the time since the creation of an account.
    pub(super) fn age(&self, name: &str) -> Option<Duration> {
        let now = self.now_ns();
        self.state().accounts.get(name).map(|(account, _)| Duration::from_nanos(now.saturating_sub(account.created_ns)))
    }

    /// Removes an account, if it exists.
    pub fn remove(&self, name: &str) {
        let now = self.now_ns();
        if let Some((account, _)) =
            self.state().accounts.get_mut(name).filter(|(account, _)| account.removed_ns.is_none())
        {
            account.removed_ns = Some(now);
            self.0.trace.event("world", "account", format_args!("remove {name}"));
        }
    }

    pub fn make_strict(&self) {
        self.state().is_strict = true;
    }

    pub(super) fn refuses_password(&self, name: &str, password: &str) -> bool {
        let state = self.state();
        state.is_strict && state.static_passwords.get(name).is_some_and(|all| all.iter().any(|old| old == password))
    }

    /// Draws whether the database refuses a login whatever its password is, as a rule about hosts would.
    pub(super) fn draw_login_refusal(&self, name: &str) -> bool {
        self.state().is_strict && name.starts_with(STATIC_USER_PREFIX) && self.0.draw.one_in(2)
    }

    /// Changes a password. Returns whether the user exists.
    pub fn set_password(&self, name: &str, password: &str) -> bool {
        self.0.trace.event("world", "account", format_args!("change the password of {name}"));
        let mut state = self.state();
        if name == ROOT {
            state.root = password.to_string();
            return true;
        }
        if name.starts_with(STATIC_USER_PREFIX) {
            state.static_passwords.entry(name.to_string()).or_default().push(password.to_string());
            return true;
        }
        let found = state.accounts.get_mut(name).filter(|(account, _)| account.removed_ns.is_none());
        found.map(|(_, own)| *own = password.to_string()).is_some()
    }

    /// Whether this name and password allow a login.
    pub fn accepts_login(&self, name: &str, password: &str) -> bool {
        let state = self.state();
        let own = match name {
            ROOT => Some(&state.root),
            _ if name.starts_with(STATIC_USER_PREFIX) => state.static_passwords.get(name).and_then(|all| all.last()),
            _ => state.accounts.get(name).filter(|(account, _)| account.removed_ns.is_none()).map(|(_, own)| own),
        };
        own.is_some_and(|own| own == password)
    }

    /// Returns all accounts that ever existed.
    pub fn all(&self) -> Vec<Account> {
        self.state().accounts.values().map(|(account, _)| account.clone()).collect()
    }

    /// Returns the times at which the services failed or were slow.
    pub fn outages(&self) -> Vec<Outage> {
        self.state().outages.clone()
    }
}
