//! Owns the process: its signals, limits, memory and exit, and the log, audit log and metrics that it writes.
//!
//! Of `server`, it may use `settings`.

#![deny(unsafe_code)]

#[allow(unsafe_code)]
pub mod allocator;
pub mod audit;
mod end;
#[allow(unsafe_code)]
mod files;
// Limits and signals of a process are calls of the C library.
#[allow(unsafe_code)]
mod limits;
pub mod logging;
mod memory;
pub mod metrics;
mod notify;
mod pools;
mod pressure;
mod restart;
#[allow(unsafe_code)]
mod signals;
mod work;

pub use allocator::Allocator;
pub use end::catch_panic;
pub use end::{install_panic_hook, storage_is_open};
pub use files::has_record_lock;
pub use files::{make_files_private, socket_mode};
pub(crate) use limits::virtual_memory_limit;
pub use limits::{
    lock_memory, open_files, open_files_limit, page_bytes, raise_open_files_limit, ticks_per_second,
};
pub use memory::memory_limit;
pub use memory::{limit_memory, used_bytes};
pub use notify::{ServiceState, notify_service_manager};
pub use pools::Pools;
pub use pressure::MemoryUse;
pub use restart::{allow_restart, is_restartable, may_restart, restart_in_place};
pub use restart::{restart_if_allowed, set_restartable};
pub use signals::{
    StopSignal, confine_stop_signals, ignore_stray_signals, stop_at_hangup, stop_signal,
};
pub use work::{Pressure, Work};
