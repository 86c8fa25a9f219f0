//! The auth actor: logins, password hashes, and the tokens that callers prove their identity with. What a user may do
//! is a rule of the state machine.
//!
//! ```text
//!   Login, HashPassword --> +------+ --Work--> bcrypt workers
//!   ReloadKeys, Tick    --> | Auth | --Propose--> Raft --> state machine: enters the simple token
//!                           +------+ --publishes--> the key for signed tokens
//!                              ^---- reads the published users and roles
//! ```
//!
//! A request that carries a token sends no message. It reads the published key or the table of simple tokens.
//!
//! `core` decides, and `scheduler` orders the work for the `workers`. `keys` publishes the key that `jwt` signs and
//! verifies with. `start` is how the actor is started, and `actor` is the shell.
//! [`initial_root`] decides whether a starting member enables authentication.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

mod actor;
pub mod core;
mod fair_queue;
pub mod initial_root;
mod jwt;
mod keys;
mod scheduler;
mod sign_method;
mod start;
mod stored_hash;
mod workers;

pub use self::core::{AuthConfig, TokenKind};
pub use actor::{AuthActor, Links};
pub use jwt::{Claims, Jwt};
pub use keys::SigningKeys;
pub use rusd_messages::auth::Source;
pub use sign_method::SignMethod;
pub use start::{Ports, mailbox, start};
pub use workers::{Work, spawn_workers};
