#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod directory;
mod error;
mod routing;
mod scan;
mod sharded;

pub use error::{Error, Result};
pub use routing::{Routing, SHARDS_MAX};
pub use scan::Scan;
pub use sharded::Sharded;
