//! Uses what ties the server to its build machine: threads, C++, and the paths of sources.

#[cfg(not(tokio_unstable))]
compile_error!("the flags of a release have replaced those of .cargo/config.toml, which the simulator needs");

unsafe extern "C" {
    safe fn power_of_two(exponent: f64) -> f64;
}

fn main() {
    assert_eq!(std::thread::spawn(|| power_of_two(3.0)).join().ok(), Some(8.0));
}
