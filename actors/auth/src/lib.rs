//! How callers prove who they are: passwords and signed tokens. What they may do then is a rule of the state machine.
//!
//! A password takes tens of milliseconds on purpose, so [`Passwords`] has threads of its own and answers by a reply. A
//! token comes with every request, so [`Jwt`] is asked in place.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod fair_queue;
mod jwt;
mod passwords;
mod sign_method;
mod stored_hash;

pub use jwt::{Claims, Jwt};
pub use passwords::{Passwords, Source};
pub use sign_method::SignMethod;
