//! The values of the metrics. Each node has its own registry, which is cloned into all code that counts. There is no
//! global state, so that the nodes of a simulation have separate metrics.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::runtime::{Clock, UnixTime};
use crate::sync::{Mutex, RwLock};

use super::dependencies::Failures;
use super::export::Exporter;
use super::naming::MetricNaming;
use super::otlp::Tracer;
use super::table::{ALL, Metric, MetricKind};
use super::window::{SlidingWindow, WindowStats};

/// A handle to a node's metrics.
#[derive(Clone)]
pub struct Metrics(Arc<Registry>);

struct Registry {
    clock: Clock,
    metrics: Vec<MetricStorage>,
    /// The cluster's name, as soon as it is known.
    cluster: OnceLock<String>,
    /// Maximum number of series of one metric.
    series_max: AtomicUsize,
    naming: OnceLock<MetricNaming>,
    /// Receives each change too.
    exporters: OnceLock<Vec<Exporter>>,
    /// Receives traces of requests.
    tracer: OnceLock<Tracer>,
    dependency_failures: Mutex<Failures>,
    began: UnixTime,
}

/// The values of a metric.
enum MetricStorage {
    One(MetricValue),
    /// One value for each combination of labels, sorted by them.
    Many(RwLock<Vec<(Labels, MetricValue)>>),
}

/// The values of the labels, in the order of the table.
type Labels = Box<[Box<str>]>;

enum MetricValue {
    Counter(AtomicU64),
    /// The bits of an `f64`; [`UNSET`] until the first value, so that a metric that does not apply to a node is not
    /// shown as zero.
    Gauge(AtomicU64),
    Summary(Mutex<SlidingWindow>),
    Histogram(Box<Histogram>),
}

#[derive(Default)]
struct Histogram {
    buckets: [AtomicU64; BOUNDS.len()],
    count: AtomicU64,
    nanos: AtomicU64,
}

/// Upper bounds of the histograms' buckets in seconds.
pub const BOUNDS: [f64; 18] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 90.0];

/// A value for the renderers.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MetricReading {
    Counter(u64),
    Gauge(f64),
    Summary(WindowStats),
    /// Cumulative counts by [`BOUNDS`], the count of all, and their sum in seconds.
    Histogram(Vec<u64>, u64, f64),
}

impl Metrics {
    /// Returns a registry in which all counters are zero and all gauges unset.
    pub fn new(clock: Clock) -> Metrics {
        let stored = |figure: &Metric| match figure.explicit_labels() {
            [] if !figure.spec().labels.contains(&"namespace") => {
                MetricStorage::One(MetricValue::new(figure.spec().kind))
            }
            _ => MetricStorage::Many(RwLock::default()),
        };
        let began = clock.now();
        let metrics = Metrics(Arc::new(Registry {
            clock,
            metrics: ALL.iter().map(stored).collect(),
            cluster: OnceLock::new(),
            series_max: AtomicUsize::new(SERIES_MAX),
            naming: OnceLock::new(),
            exporters: OnceLock::new(),
            tracer: OnceLock::new(),
            dependency_failures: Mutex::default(),
            began,
        }));
        metrics.set(Metric::ProcessStart, began.0 as f64 / 1e9);
        for never in [Metric::RuntimeGcPause, Metric::RuntimeGcRuns] {
            metrics.set(never, 0.0);
        }
        metrics
    }

    /// Sets the cluster's name for the label `cluster`. It never changes.
    pub fn set_cluster(&self, name: &str) {
        self.0.cluster.get_or_init(|| name.to_string());
    }

    /// Returns `None` until the name is known.
    pub(super) fn cluster(&self) -> Option<&str> {
        self.0.cluster.get().map(String::as_str)
    }

    /// Sets the maximum number of series of one metric. Further series are not counted.
    pub fn set_series_max(&self, most: usize) {
        self.0.series_max.store(most, Ordering::Relaxed);
    }

    /// Sets the names of the series. Only the first call counts.
    pub fn set_naming(&self, naming: MetricNaming) {
        let _ = self.0.naming.set(naming);
    }

    /// Returns whether the counts of leases by expiry have the label `namespace`.
    pub fn labels_leases_by_namespace(&self) -> bool {
        self.naming().namespaces
    }

    pub(super) fn naming(&self) -> &MetricNaming {
        self.0.naming.get_or_init(MetricNaming::default)
    }

    /// Sends each change from now on to these exporters. Only the first call counts.
    pub fn set_exporters(&self, exporters: Vec<Exporter>) {
        let _ = self.0.exporters.set(exporters);
    }

    /// Sends traces of requests to this tracer. Only the first call counts.
    pub fn set_tracer(&self, tracer: Tracer) {
        let _ = self.0.tracer.set(tracer);
    }

    /// Returns `None` if requests are not traced.
    pub fn tracer(&self) -> Option<&Tracer> {
        self.0.tracer.get()
    }

    /// Increases a counter.
    pub fn add(&self, figure: Metric, by: u64) {
        self.add_with_labels(figure, &[], by);
    }

    /// Like [`Metrics::add`], for these values of the metric's labels.
    pub fn add_with_labels(&self, figure: Metric, labels: &[&str], by: u64) {
        self.update_value(figure, labels, |value| match value {
            MetricValue::Counter(count) => drop(count.fetch_add(by, Ordering::Relaxed)),
            _ => debug_assert!(false, "{figure:?} is no counter"),
        });
        self.export(figure, labels, "c", || by as f64);
    }

    /// Sets a gauge, which keeps the value until the next call.
    pub fn set(&self, figure: Metric, value: f64) {
        self.set_with_labels(figure, &[], value);
    }

    /// Like [`Metrics::set`], for these values of the metric's labels.
    pub fn set_with_labels(&self, figure: Metric, labels: &[&str], value: f64) {
        self.update_value(figure, labels, |stored| match stored {
            MetricValue::Gauge(bits) => bits.store(value.to_bits(), Ordering::Relaxed),
            _ => debug_assert!(false, "{figure:?} is no gauge"),
        });
        self.export(figure, labels, "g", || value);
    }

    /// Replaces all series of a gauge at once.
    pub fn replace_series(&self, figure: Metric, series: impl IntoIterator<Item = (Vec<String>, f64)>) {
        let MetricStorage::Many(known) = &self.0.metrics[figure as usize] else {
            return debug_assert!(false, "{figure:?} has no labels");
        };
        let mut all: Vec<(Labels, MetricValue)> = Vec::new();
        for (labels, value) in series.into_iter().take(self.0.series_max.load(Ordering::Relaxed)) {
            let label_values: Vec<&str> = labels.iter().map(String::as_str).collect();
            self.export(figure, &label_values, "g", || value);
            let value = MetricValue::Gauge(AtomicU64::new(value.to_bits()));
            all.push((labels.into_iter().map(String::into_boxed_str).collect(), value));
        }
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        *known.write() = all;
    }

    /// Removes a gauge that does not apply to this node any more, until it is set again.
    pub fn clear(&self, figure: Metric) {
        match &self.0.metrics[figure as usize] {
            MetricStorage::One(MetricValue::Gauge(bits)) => bits.store(UNSET, Ordering::Relaxed),
            MetricStorage::One(_) => {}
            MetricStorage::Many(series) => series.write().clear(),
        }
    }

    /// Sets a gauge to 1 or 0.
    pub fn set_flag(&self, figure: Metric, value: bool) {
        self.set(figure, if value { 1.0 } else { 0.0 });
    }

    /// Adds to a gauge, from zero if it was unset.
    pub fn add_to_gauge(&self, figure: Metric, by: f64) {
        self.update_value(figure, &[], |value| match value {
            MetricValue::Gauge(bits) => {
                let shifted = |bits| Some((by + if bits == UNSET { 0.0 } else { f64::from_bits(bits) }).to_bits());
                let _ = bits.fetch_update(Ordering::Relaxed, Ordering::Relaxed, shifted);
            }
            _ => debug_assert!(false, "{figure:?} is no gauge"),
        });
    }

    /// Adds a duration to a summary or histogram.
    pub fn observe(&self, figure: Metric, duration: Duration) {
        self.observe_with_labels(figure, &[], duration);
    }

    /// Like [`Metrics::observe`], for these values of the metric's labels.
    pub fn observe_with_labels(&self, figure: Metric, labels: &[&str], duration: Duration) {
        self.update_value(figure, labels, |value| match value {
            MetricValue::Summary(window) => {
                let now = self.0.clock.boot();
                window.lock().add(duration, now);
            }
            MetricValue::Histogram(histogram) => histogram.add(duration),
            _ => debug_assert!(false, "{figure:?} holds no durations"),
        });
        // Exporters get the same duration from the summary already.
        if figure.spec().kind == MetricKind::Summary {
            self.export(figure, labels, "ms", || duration.as_secs_f64() * 1000.0);
        }
    }

    /// Counts a running request until the value is dropped.
    pub fn request_started(&self) -> InFlight {
        self.add_to_gauge(Metric::InFlightRequests, 1.0);
        InFlight { metrics: self.clone(), began: Instant::now() }
    }

    /// Records the duration of a request.
    pub fn observe_request(&self, duration: Duration) {
        self.observe(Metric::HandleRequest, duration);
        self.observe(Metric::HandleRequestSeconds, duration);
    }

    /// Records the duration of a commit at the leader.
    pub fn observe_commit(&self, duration: Duration) {
        self.observe(Metric::RaftCommitTime, duration);
        self.observe(Metric::RaftCommitTimeSeconds, duration);
    }

    /// Records the duration of reading and decrypting a value.
    pub fn observe_barrier_get(&self, duration: Duration) {
        self.observe(Metric::BarrierGet, duration);
        self.observe(Metric::BarrierGetSeconds, duration);
    }

    /// Records the duration of a sync of the log.
    pub fn observe_fsync(&self, duration: Duration) {
        self.observe(Metric::RaftFsync, duration);
        self.observe(Metric::RaftFsyncSeconds, duration);
    }

    /// Returns the total duration of the log's syncs since the start.
    pub fn total_sync_time(&self) -> Duration {
        match &self.0.metrics[Metric::RaftFsyncSeconds as usize] {
            MetricStorage::One(MetricValue::Histogram(syncs)) => {
                Duration::from_nanos(syncs.nanos.load(Ordering::Relaxed))
            }
            _ => Duration::ZERO,
        }
    }

    /// Records the time since a quorum last acknowledged the leader.
    pub fn observe_last_contact(&self, duration: Duration) {
        self.observe(Metric::RaftLastContact, duration);
        self.set(Metric::RaftLastContactSeconds, duration.as_secs_f64());
    }

    /// Returns the series of a metric with their labels, without unset gauges.
    pub(super) fn read_series(&self, figure: Metric) -> Vec<(Vec<String>, MetricReading)> {
        let now = self.0.clock.boot();
        match &self.0.metrics[figure as usize] {
            MetricStorage::One(value) => value.reading(now).map(|shown| (Vec::new(), shown)).into_iter().collect(),
            MetricStorage::Many(series) => {
                let series = series.read();
                let owned = |labels: &Labels| labels.iter().map(|label| label.to_string()).collect();
                series.iter().filter_map(|(labels, value)| Some((owned(labels), value.reading(now)?))).collect()
            }
        }
    }

    /// Returns the start time of the counters.
    pub(super) fn start_time(&self) -> UnixTime {
        self.0.began
    }

    pub(super) fn dependency_failures(&self) -> &Mutex<Failures> {
        &self.0.dependency_failures
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Changes the value for these labels, or creates it.
    fn update_value(&self, figure: Metric, labels: &[&str], change: impl FnOnce(&MetricValue)) {
        let series = match &self.0.metrics[figure as usize] {
            MetricStorage::One(value) => return change(value),
            MetricStorage::Many(series) => series,
        };
        debug_assert!(
            matches!(labels.len().checked_sub(figure.explicit_labels().len()), Some(0 | 1)),
            "labels of {figure:?}"
        );
        let find = |series: &[(Labels, MetricValue)]| {
            series.binary_search_by(|(known, _)| known.iter().map(|label| &**label).cmp(labels.iter().copied()))
        };
        let known = series.read();
        if let Ok(at) = find(&known) {
            return change(&known[at].1);
        }
        drop(known);
        let mut series = series.write();
        // Child namespaces have one more value, and a maximum of their own, so they cannot displace the root.
        let used = series.iter().filter(|(known, _)| known.len() == labels.len()).count();
        match find(&series) {
            Ok(at) => change(&series[at].1),
            Err(at) if used < self.0.series_max.load(Ordering::Relaxed) => {
                let value = MetricValue::new(figure.spec().kind);
                change(&value);
                series.insert(at, (labels.iter().map(|label| Box::from(*label)).collect(), value));
            }
            Err(_) => {}
        }
    }

    fn export(&self, figure: Metric, labels: &[&str], kind: &str, value: impl FnOnce() -> f64) {
        if let Some(exporters) = self.0.exporters.get()
            && let Some(named) = self.naming().name(figure, self.cluster(), labels)
        {
            let value = value();
            exporters.iter().for_each(|exporter| exporter.send(&named, kind, value));
        }
    }
}

impl MetricValue {
    fn new(kind: MetricKind) -> MetricValue {
        match kind {
            MetricKind::Counter => MetricValue::Counter(AtomicU64::new(0)),
            MetricKind::Gauge | MetricKind::Total => MetricValue::Gauge(AtomicU64::new(UNSET)),
            MetricKind::Summary => MetricValue::Summary(Mutex::default()),
            MetricKind::Histogram => MetricValue::Histogram(Box::default()),
        }
    }

    /// Returns `None` for an unset gauge.
    fn reading(&self, now: Duration) -> Option<MetricReading> {
        Some(match self {
            MetricValue::Counter(count) => MetricReading::Counter(count.load(Ordering::Relaxed)),
            MetricValue::Gauge(bits) => match bits.load(Ordering::Relaxed) {
                UNSET => return None,
                bits => MetricReading::Gauge(f64::from_bits(bits)),
            },
            MetricValue::Summary(window) => MetricReading::Summary(window.lock().stats(now)),
            MetricValue::Histogram(histogram) => histogram.reading(),
        })
    }
}

impl Histogram {
    fn add(&self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        if let Some(bucket) = BOUNDS.iter().position(|bound| seconds <= *bound) {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
        self.nanos.fetch_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    fn reading(&self) -> MetricReading {
        let mut below = 0;
        let cumulative = self.buckets.iter().map(|bucket| {
            below += bucket.load(Ordering::Relaxed);
            below
        });
        let cumulative: Vec<u64> = cumulative.collect();
        // The count is read separately from the buckets and may be behind them. The total must never be smaller than a
        // bucket.
        let count = self.count.load(Ordering::Relaxed).max(below);
        MetricReading::Histogram(cumulative, count, self.nanos.load(Ordering::Relaxed) as f64 / 1e9)
    }
}

/// A running request; dropping it, also in a panic, decreases the gauge.
pub struct InFlight {
    metrics: Metrics,
    began: Instant,
}

impl InFlight {
    /// Records the duration of the completed request.
    pub fn record_duration(self) {
        self.metrics.observe_request(self.began.elapsed());
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.metrics.add_to_gauge(Metric::InFlightRequests, -1.0);
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metrics")
    }
}

/// A NaN that no calculation returns.
const UNSET: u64 = u64::MAX;

/// Default for the most series of one metric.
const SERIES_MAX: usize = 500;
