//! The targets for the first line of a plugin, and for the replies of Redis.

use std::path::Path;

use crate::server::block_on;

/// The socket is always in the plugin's folder.
pub fn fuzz_plugin_greeting(data: &[u8]) {
    let folder = Path::new("/tmp/plugin");
    if let Ok((socket, _)) = holdfast_plugins::parse_greeting(&String::from_utf8_lossy(data), folder) {
        assert_eq!(socket.parent(), Some(folder));
    }
}

pub fn fuzz_redis_reply(data: &[u8]) {
    if let Ok(first_line) = block_on(holdfast_engines::database::redis::read_reply(data)) {
        assert!(data.starts_with(first_line.as_bytes()));
    }
}
