//! The process: how it ends when something breaks, how it is told to stop, whom it tells that it serves, and what it
//! may use.

#[allow(unsafe_code)]
pub(crate) mod allocator;
mod end;
#[allow(unsafe_code)]
mod files;
// Limits and signals of a process are calls of the C library.
#[allow(unsafe_code)]
mod limits;
mod memory;
mod notify;
mod pools;
mod pressure;
mod restart;
#[allow(unsafe_code)]
mod signals;

pub use allocator::Allocator;
pub(crate) use end::catch_panic;
pub use end::{install_panic_hook, storage_is_open};
pub(crate) use files::has_record_lock;
pub use files::{make_files_private, socket_mode};
pub use limits::{
    lock_memory, open_files, open_files_limit, page_bytes, raise_open_files_limit,
    ticks_per_second, virtual_memory_limit,
};
pub use memory::memory_limit;
pub(crate) use memory::{limit_memory, used_bytes};
pub use notify::{ServiceState, notify_service_manager};
pub(crate) use pools::Pools;
pub(crate) use pressure::{MemoryUse, Pressure};
pub(crate) use restart::{allow_restart, is_restartable, may_restart, restart_in_place};
pub use restart::{restart_if_allowed, set_restartable};
pub use signals::{StopSignal, confine_stop_signals, ignore_stray_signals, stop_signal};
