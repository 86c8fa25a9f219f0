//! Progress requests on behalf of a page.
//!
//! A watch of history is complete when a progress request is answered. A member drops that request while the watch is
//! behind (W-16), so it must be repeated. A page cannot do that, because it sends the whole body of a request at once.

use http::HeaderMap;
use std::time::Duration;

/// The time between two progress requests.
pub const INTERVAL: Duration = Duration::from_millis(100);

/// Whether the page has asked for them.
pub fn is_wanted(request: &HeaderMap) -> bool {
    request.contains_key("x-rusd-progress")
}
