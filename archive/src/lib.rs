//! The archive of a continuous backup: its format and its object store.
