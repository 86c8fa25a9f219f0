//! Output that is safe for a terminal, whatever a server has sent.

pub use rusd_doctor::units::millis;
pub use rusd_proto::text::{bytes, json, key_text, printable, table};
