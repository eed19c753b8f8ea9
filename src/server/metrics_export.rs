//! Applies the configured names to the metrics, and sends metrics to servers.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::export::{Host, LineFormat};
use holdfast_base::telemetry::{Exporter, LogThrottle, MetricNaming, Metrics};
use holdfast_config::telemetry::Telemetry;
use holdfast_core::Core;
use holdfast_core::jobs::gauges::update_gauges;

/// Deadline for a connection and for each message.
const DEADLINE: Duration = Duration::from_secs(5);

/// Maximum size of the content of a usual Ethernet packet in bytes.
const DATAGRAM_BYTES: usize = 1432;

/// Interval at which some values are measured.
const LOOK: Duration = Duration::from_secs(10);

/// Sets the names and starts to send metrics. Returns the tasks.
pub(super) fn start(
    config: &Telemetry,
    runtime: &Runtime,
    metrics: &Metrics,
    core: &Core,
    environment: &BTreeMap<String, String>,
) -> Vec<tokio::task::JoinHandle<()>> {
    metrics.set_series_max(config.maximum_gauge_cardinality as usize);
    metrics.set_naming(MetricNaming {
        prefix: config.metrics_prefix.clone(),
        host: config.enable_hostname_label.then(holdfast_base::runtime::real::host_name),
        namespaces: config.add_lease_metrics_namespace_labels,
        rules: config.prefix_filter.clone(),
        default: config.filter_default,
    });
    let host = config.hostname_in_gauges.then(|| Host {
        name: holdfast_base::runtime::real::host_name(),
        prefix: config.metrics_prefix.clone().unwrap_or_else(|| "vault".into()),
    });
    let plain = LineFormat::Plain(host);
    let (mut exporters, mut tasks) = (Vec::new(), Vec::new());
    if let Some(address) = &config.statsite_address {
        let (exporter, lines) = Exporter::new(plain.clone());
        exporters.push(exporter);
        tasks.push(tokio::spawn(send(runtime.clone(), StatsdTransport::Stream, address.to_string(), lines)));
    }
    let tagged = LineFormat::Tagged(config.dogstatsd_tags.clone());
    for (address, style) in [(&config.statsd_address, plain), (&config.dogstatsd_addr, tagged)] {
        if let Some(address) = address {
            let (exporter, lines) = Exporter::new(style);
            exporters.push(exporter);
            tasks.push(tokio::spawn(send(runtime.clone(), StatsdTransport::Datagrams, address.to_string(), lines)));
        }
    }
    if let Some(config) = &config.otlp {
        tasks.extend(super::otlp::start(config, runtime, metrics, core, environment));
    }
    if !exporters.is_empty() {
        metrics.set_exporters(exporters);
        let core = core.clone();
        tasks.push(tokio::spawn(async move {
            loop {
                update_gauges(&core);
                sleep(LOOK).await;
            }
        }));
    }
    tasks
}

/// The protocol for the lines.
#[derive(Clone, Copy)]
enum StatsdTransport {
    Stream,
    Datagrams,
}

/// Sends lines as they arrive. Lines that cannot be sent are lost, which is logged now and then.
async fn send(runtime: Runtime, way: StatsdTransport, address: String, mut lines: mpsc::Receiver<String>) {
    let throttle = LogThrottle::default();
    loop {
        let sent = match way {
            StatsdTransport::Stream => send_stream(&runtime, &address, &mut lines).await,
            StatsdTransport::Datagrams => send_datagrams(&runtime, &address, &mut lines).await,
        };
        match sent {
            Ok(()) => return,
            Err(error) if throttle.allows(&runtime.clock, &address) => {
                tracing::warn!(target: "telemetry", address, %error, "could not send metrics, will retry");
            }
            Err(_) => {}
        }
        sleep(DEADLINE).await;
    }
}

async fn send_stream(runtime: &Runtime, address: &str, lines: &mut mpsc::Receiver<String>) -> std::io::Result<()> {
    let mut stream = timeout(DEADLINE, runtime.net.connect(address)).await??;
    while let Some(mut line) = lines.recv().await {
        line.push('\n');
        timeout(DEADLINE, stream.write_all(line.as_bytes())).await??;
        if lines.is_empty() {
            timeout(DEADLINE, stream.flush()).await??;
        }
    }
    Ok(())
}

/// Sends several lines in one datagram, up to a size that passes every network.
async fn send_datagrams(runtime: &Runtime, address: &str, lines: &mut mpsc::Receiver<String>) -> std::io::Result<()> {
    let socket = timeout(DEADLINE, runtime.net.connect_datagram(address)).await??;
    let mut next = lines.recv().await;
    while let Some(mut datagram) = next.take() {
        while let Ok(line) = lines.try_recv() {
            if datagram.len() + 1 + line.len() > DATAGRAM_BYTES {
                next = Some(line);
                break;
            }
            datagram.push('\n');
            datagram.push_str(&line);
        }
        timeout(DEADLINE, socket.send(datagram.into())).await??;
        if next.is_none() {
            next = lines.recv().await;
        }
    }
    Ok(())
}
