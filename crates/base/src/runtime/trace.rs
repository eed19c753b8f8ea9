//! Events of a simulation's trace. They describe data before its encryption, never TLS bytes or their lengths: the
//! random numbers of aws-lc cannot be seeded.

use std::fmt;
use std::sync::Arc;

/// Receives events. Each has a kind of a few letters, and a text.
pub trait TraceSink: Send + Sync + 'static {
    /// Records one event.
    fn event(&self, kind: &'static str, text: fmt::Arguments<'_>);
}

/// A handle to the trace; silent by default.
#[derive(Clone, Default)]
pub struct Trace(Option<Arc<dyn TraceSink>>);

impl Trace {
    pub fn new(sink: impl TraceSink) -> Trace {
        Trace(Some(Arc::new(sink)))
    }

    /// Returns whether there is a receiver.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Records one event. Without a receiver this costs only one branch.
    pub fn event(&self, kind: &'static str, text: fmt::Arguments<'_>) {
        if let Some(sink) = &self.0 {
            sink.event(kind, text);
        }
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}
