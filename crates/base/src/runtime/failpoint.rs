//! Deliberate bugs for the simulator's build, of which one can be activated at run time (`--mutant NAME`). They check
//! that the simulator finds bugs. The program `holdfast` does not compile as a release with the feature `mutants`
//! (`src/main.rs`). Each bug is a [`plant!`] statement, and deleting all of them leaves the correct program.
//!
//! Marks name the branches that exist only for a race or for a second page. The simulator reports those that no run
//! reached, and each needs a line in `scenarios/marks.txt`. Without the feature a mark is empty.

/// Plants the deliberate bug `NAME`, a string. Without the feature `mutants` the statement is empty.
///
/// - `plant!(NAME, return false)` runs a statement or a block if the bug is active.
/// - `plant!(NAME, let is_allowed = true)` shadows a variable, or a tuple of them.
/// - `plant!(NAME if condition, ...)` does either only under this condition.
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! plant {
    ($name:literal $(if $condition:expr)?, let $variables:tt = $value:expr) => {
        let $variables = if $($condition &&)? $crate::runtime::failpoint::mutant($name) { $value } else { $variables };
    };
    ($name:literal $(if $condition:expr)?, $statement:expr) => {
        // A `let` cannot stand inside an expression.
        let () = if $($condition &&)? $crate::runtime::failpoint::mutant($name) {
            $statement;
        };
    };
}

/// Does nothing in this build.
#[cfg(not(feature = "mutants"))]
#[macro_export]
macro_rules! plant {
    ($($bug:tt)*) => {};
}

pub use plant;

/// Whether this build contains the deliberate bugs.
pub const HAS_MUTANTS: bool = cfg!(feature = "mutants");

#[cfg(feature = "mutants")]
static ACTIVE: std::sync::OnceLock<String> = std::sync::OnceLock::new();

/// Activates a deliberate bug in this process. Call this at most once. For tests, the variable `HOLDFAST_TEST_MUTANT`
/// does the same.
#[cfg(feature = "mutants")]
pub fn activate_mutant(name: &str) {
    ACTIVE.get_or_init(|| name.to_string());
}

/// Returns whether the deliberate bug `name` is active. Our own code asks only through [`plant!`].
#[cfg(feature = "mutants")]
pub fn mutant(name: &'static str) -> bool {
    if REACHED.lock().insert(name) {
        print_reached_once(name);
    }
    #[cfg(feature = "testing")]
    if PLANTED_HERE.get() == Some(name) {
        return true;
    }
    ACTIVE.get_or_init(|| std::env::var("HOLDFAST_TEST_MUTANT").unwrap_or_default()) == name
}

/// Prints the name of a place that this process reaches for the first time, if the variable `HOLDFAST_TEST_REACHED` is
/// set.
#[cfg(feature = "mutants")]
fn print_reached_once(name: &str) {
    static WANTED: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    if *WANTED.get_or_init(|| std::env::var_os("HOLDFAST_TEST_REACHED").is_some()) {
        let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("reached the place {name}\n").as_bytes());
    }
}

#[cfg(feature = "mutants")]
static REACHED: crate::sync::Mutex<std::collections::BTreeSet<&'static str>> =
    crate::sync::Mutex::new(std::collections::BTreeSet::new());

/// Returns the names of the deliberate bugs whose places in the code this process has reached.
#[cfg(feature = "mutants")]
pub fn reached_mutants() -> Vec<&'static str> {
    REACHED.lock().iter().copied().collect()
}

/// Notes that the branch `name` was taken.
#[cfg(feature = "mutants")]
pub fn mark(name: &'static str) {
    MARKS.with_borrow_mut(|marks| marks.insert(name));
}

/// Does nothing in this build.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn mark(_name: &'static str) {}

/// Returns `condition`, and notes the mark `name` if it is true.
#[inline(always)]
pub fn mark_if(name: &'static str, condition: bool) -> bool {
    if condition {
        mark(name);
    }
    condition
}

#[cfg(feature = "mutants")]
thread_local! {
    static MARKS: std::cell::RefCell<std::collections::BTreeSet<&'static str>> = std::cell::RefCell::default();
}

/// Returns the marks that the simulation in this thread has reached.
#[cfg(feature = "mutants")]
pub fn reached_marks() -> Vec<&'static str> {
    MARKS.with_borrow(|marks| marks.iter().copied().collect())
}

#[cfg(all(feature = "testing", feature = "mutants"))]
thread_local! {
    static PLANTED_HERE: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Activates a deliberate bug in this thread, and so in all tasks of a `#[tokio::test]`. Tests use it to show that
/// another test finds the bug.
#[cfg(all(feature = "testing", feature = "mutants"))]
pub fn activate_in_thread(name: &'static str) {
    PLANTED_HERE.set(Some(name));
}

/// Returns false: this build contains no deliberate bugs.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn mutant(_name: &'static str) -> bool {
    false
}

#[cfg(feature = "mutants")]
thread_local! {
    static LOSES_ANSWERS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Makes all nodes of the simulation in this thread lose the answers to some transactions, or ends that.
#[cfg(feature = "mutants")]
pub fn set_reply_loss(loses: bool) {
    LOSES_ANSWERS.set(loses);
}

/// Returns whether the simulation is losing answers.
#[cfg(feature = "mutants")]
pub fn is_losing_replies() -> bool {
    LOSES_ANSWERS.get()
}

/// Returns false: only simulations lose answers.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn is_losing_replies() -> bool {
    false
}

#[cfg(feature = "mutants")]
thread_local! {
    static REUSES_NUMBERS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Makes the nodes of the simulation in this thread give few numbers to namespaces. A random number would hardly ever
/// come again after a deletion.
#[cfg(feature = "mutants")]
pub fn reuse_namespace_numbers() {
    REUSES_NUMBERS.set(true);
}

#[cfg(feature = "mutants")]
pub fn is_reusing_namespace_numbers() -> bool {
    REUSES_NUMBERS.get()
}

/// Returns false: only simulations choose numbers.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn is_reusing_namespace_numbers() -> bool {
    false
}

/// Panics if the variable `HOLDFAST_TEST_PANIC_AT` contains this name, for tests. Only builds with debug assertions
/// do that; in a release build this function is empty.
#[cfg(debug_assertions)]
pub fn panic_at(place: &str) {
    static ASKED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let asked = ASKED.get_or_init(|| std::env::var("HOLDFAST_TEST_PANIC_AT").ok());
    assert!(asked.as_deref() != Some(place), "a test requested this panic");
}

/// Ends the process at once, like a crash, if the variable `HOLDFAST_TEST_DIE_AT` contains this name. Only builds
/// with debug assertions do that.
#[cfg(debug_assertions)]
pub fn die_at(place: &str) {
    static ASKED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let asked = ASKED.get_or_init(|| std::env::var("HOLDFAST_TEST_DIE_AT").ok());
    if asked.as_deref() == Some(place) {
        holdfast_allocator::exit(99);
    }
}

/// Does nothing in this build.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn panic_at(_place: &str) {}

/// Does nothing in this build.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn die_at(_place: &str) {}
