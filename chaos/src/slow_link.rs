//! Simulates slow links. On each machine of a scenario with slow links, connections to the cluster port of other
//! machines go through this program. It forwards the data in order, after a random delay. Many machines lack the
//! kernel's own tool for this (`netem`).

use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use holdfast_sim::base::rng::SeededRng;
use socket2::{Domain, SockRef, Socket, Type};

/// Returns the firewall rules that redirect a machine's connections to this program. Its own connections are excluded.
pub fn redirect_rules() -> String {
    format!(
        "table ip links {{\n  chain output {{\n    type nat hook output priority -100\n    meta mark {MARK} accept\n    \
         ip daddr 10.0.0.0/16 tcp dport {CLUSTER_PORT} redirect to :{PORT}\n  }}\n}}\n"
    )
}

/// Forwards connections until the process is killed. The file `delays` has one line for each slow link: the address of
/// the other machine, and the maximum delay of a message in milliseconds.
///
/// # Errors
/// If the port is in use.
pub fn serve(delays: &Path, seed: u64) -> Result<i32, String> {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).map_err(|error| error.to_string())?;
    let link = Arc::new(SlowLink { delays: delays.to_path_buf(), draw: SeededRng::new(seed, "links") });
    loop {
        let Ok((near, _)) = listener.accept() else { continue };
        let link = Arc::clone(&link);
        std::thread::spawn(move || {
            if let Some((far, address)) = connect_to_destination(&near) {
                start_forwarding(&link, near, far, address);
            }
        });
    }
}

struct SlowLink {
    delays: PathBuf,
    draw: SeededRng,
}

impl SlowLink {
    /// Returns the delay of the next message from or to a machine.
    fn draw_delay(&self, to: IpAddr) -> Duration {
        let text = std::fs::read_to_string(&self.delays).unwrap_or_default();
        let of =
            |line: &str| line.split_once(' ').filter(|(address, _)| *address == to.to_string())?.1.trim().parse().ok();
        let longest = Duration::from_millis(text.lines().find_map(of).unwrap_or(0));
        self.draw.duration(&(Duration::ZERO..longest))
    }
}

/// Connects to the original destination of a redirected connection.
fn connect_to_destination(near: &TcpStream) -> Option<(TcpStream, IpAddr)> {
    let meant: SocketAddr = SockRef::from(near).original_dst_v4().ok()?.as_socket()?;
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).ok()?;
    socket.set_mark(MARK).ok()?;
    let connected = socket.connect_timeout(&meant.into(), Duration::from_secs(10));
    if connected.is_err() {
        // The client must see an aborted connection, not a normal end.
        let _ = SockRef::from(near).set_linger(Some(Duration::ZERO));
        return None;
    }
    let _ = socket.set_tcp_nodelay(true);
    Some((socket.into(), meant.ip()))
}

fn start_forwarding(link: &Arc<SlowLink>, near: TcpStream, far: TcpStream, address: IpAddr) {
    let _ = near.set_nodelay(true);
    let (Ok(near_again), Ok(far_again)) = (near.try_clone(), far.try_clone()) else { return };
    for (from, to) in [(near, far), (far_again, near_again)] {
        let link = Arc::clone(link);
        std::thread::spawn(move || forward_with_delay(&link, from, to, address));
    }
}

/// Forwards data in one direction. Each piece waits for its delay and for all earlier pieces.
fn forward_with_delay(link: &SlowLink, mut from: TcpStream, mut to: TcpStream, address: IpAddr) {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1024);
    let writer = std::thread::spawn(move || {
        for (due, bytes) in receiver {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    });
    let mut bytes = vec![0; 65536];
    while let Ok(read @ 1..) = from.read(&mut bytes) {
        if sender.send((Instant::now() + link.draw_delay(address), bytes[..read].to_vec())).is_err() {
            break;
        }
    }
    drop(sender);
    let _ = writer.join();
    let _ = from.shutdown(Shutdown::Read);
}

/// Cluster port of the servers.
const CLUSTER_PORT: u16 = 8201;
/// Port of this program.
const PORT: u16 = 8299;
/// Firewall mark of this program's own connections.
const MARK: u32 = 1;
