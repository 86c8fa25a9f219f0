//! The right to write a cell, and the simplest cells.

use super::moment::Moment;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Waker;
use tokio::sync::Notify;

/// Writes a cell, and reads it too. A cell has no setters itself, so its readers cannot write:
///
/// ```compile_fail
/// rusd_messages::MemberStatus::default().raft.set_is_learner(true);
/// ```
///
/// `tests/architecture/cells.rs` lists the one file that may make the writer of each cell.
#[derive(Debug, Default)]
pub struct Writer<C>(Arc<C>);

impl<C> Writer<C> {
    /// The writer of `cell`.
    pub fn of(cell: &Arc<C>) -> Self {
        Self(cell.clone())
    }
}

impl<C> Deref for Writer<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.0
    }
}

/// Gives the writer of a cell a setter for each of these fields.
macro_rules! setters {
    ($cell:ty: $($setter:ident($field:ident: $value:ty) $(-> $result:ty)?;)*) => {
        impl Writer<$cell> {$(
            #[doc = concat!("Publishes `", stringify!($field), "`.")]
            pub fn $setter(&self, value: $value) $(-> $result)? {
                self.$field.store(value)
            }
        )*}
    };
}
pub(super) use setters;

/// A value that changes seldom.
#[derive(Debug, Default)]
pub struct Value<T>(Mutex<T>);

impl<T: Clone> Value<T> {
    /// The newest value.
    pub fn get(&self) -> T {
        T::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn store(&self, value: T) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = value;
    }
}

impl<T: Clone> Writer<Value<T>> {
    /// Publishes a new value.
    pub fn set(&self, value: T) {
        self.store(value);
    }
}

impl<T: Clone> Writer<Value<Option<T>>> {
    /// Publishes the value, unless there is one.
    pub fn set_once(&self, value: T) {
        self.store(self.get().or(Some(value)));
    }
}

impl Writer<Moment> {
    /// Publishes a time in milliseconds, or none.
    pub fn set(&self, at_ms: Option<u64>) {
        self.store(at_ms);
    }
}

impl Writer<Flag> {
    /// Publishes the condition. True if it has changed.
    pub fn set(&self, holds: bool) -> bool {
        self.store(holds)
    }
}

/// A condition that one thread publishes.
#[derive(Debug, Default)]
pub struct Flag(AtomicBool, Notify, OnceLock<Waker>);

impl Flag {
    /// Whether the condition holds.
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// True if the condition has changed.
    pub(super) fn store(&self, holds: bool) -> bool {
        let has_changed = self.get() != holds && self.0.swap(holds, Ordering::AcqRel) != holds;
        if has_changed && holds {
            self.1.notify_waiters();
        }
        if has_changed && let Some(reader) = self.2.get() {
            reader.wake_by_ref();
        }
        has_changed
    }

    /// Resolves once the condition holds.
    pub async fn raised(&self) {
        let notified = self.1.notified();
        if !self.get() {
            notified.await;
        }
    }

    /// Wakes `reader` at each change. Only the first call counts.
    pub fn wake_on_change(&self, reader: Waker) {
        self.2.get_or_init(|| reader);
    }
}
