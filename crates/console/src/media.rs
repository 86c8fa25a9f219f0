//! Which files are assets. The build script includes this module too.

/// Files that configure the type checker or the linter.
const FOR_TOOLS: [&str; 3] = ["jsconfig.json", "package.json", "tsconfig.json"];

/// The media type of an asset. None for any other path, such as one with a hidden or empty segment.
pub fn type_of(path: &str) -> Option<&'static str> {
    let is_excluded = |it: &str| it.is_empty() || it.starts_with('.') || FOR_TOOLS.contains(&it);
    if path.split('/').any(is_excluded) {
        return None;
    }
    match path.rsplit_once('.')?.1 {
        "html" => Some("text/html; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "json" => Some("application/json"),
        "svg" => Some("image/svg+xml"),
        "png" => Some("image/png"),
        "ico" => Some("image/x-icon"),
        "woff2" => Some("font/woff2"),
        _ => None,
    }
}
