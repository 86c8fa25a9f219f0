//! The web console: its embedded pages, and the routes below `/ui/` that the server and `rusdctl console` share.
//!
//! ```text
//!   request --> guard (Host, Origin) --> serve --+--> assets
//!                                                +--> api/config
//!                                                +--> api/decode, api/diff (on the blocking pool)
//! ```
//!
//! Nothing here reads the store. The pages get their data from the JSON gateway, with the user's own login.

#![forbid(unsafe_code)]

mod assets;
pub mod decode;
pub mod diff;
pub mod guard;
pub mod history;
mod media;
pub mod progress;
mod routes;

pub use routes::{
    Config, Mode, Warning, is_console_path, needs_login, read_json, serve, serve_file,
};

/// A response of the console.
pub type Response = http::Response<http_body_util::Full<bytes::Bytes>>;
