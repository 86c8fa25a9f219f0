//! Frees large collections on another thread. Freeing a million keys takes 100 ms, for which no request should wait.

/// A smaller collection is freed at once.
const ITEMS_MIN: usize = 50_000;

/// Drops a collection of so many items. The threads cannot pile up, because creating items takes longer than freeing
/// them.
pub fn free_in_background(items: usize, collection: impl Send + 'static) {
    if items >= ITEMS_MIN {
        let thread = std::thread::Builder::new().name("bulk-free".to_owned());
        // Without a thread, it is dropped here.
        let _detached = thread.spawn(move || drop(collection));
    }
}
