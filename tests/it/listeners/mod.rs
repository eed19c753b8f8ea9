//! The HTTP listeners of a real server.

mod limits;
mod reload;
mod settings;
mod transports;
