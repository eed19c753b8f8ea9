//! The HTTP listeners of a real server.

mod limits;
mod settings;
mod transports;
