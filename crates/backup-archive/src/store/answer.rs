//! Checks that an answer comes from a store. `object_store` would read a proxy's web page as an empty listing.

use object_store::path::Path;

/// Whether a body is HTML.
pub(super) fn is_web_page(body: &[u8]) -> bool {
    let head = String::from_utf8_lossy(&body[..body.len().min(512)]).to_ascii_lowercase();
    let head = head.trim_start_matches('\u{feff}').trim_start();
    head.starts_with('<')
        && ["<!doctype html", "<html"]
            .iter()
            .any(|it| head.contains(it))
}

/// A page of a listing, without the foreign keys that `object_store` refuses. Fails unless the page is complete.
pub(super) fn listing(body: &[u8]) -> Result<String, &'static str> {
    const WRONG: &str =
        "the answer is not an S3 listing: check the endpoint, and any proxy before it";
    let text = String::from_utf8_lossy(body);
    let mut root = text.trim_start_matches('\u{feff}').trim();
    if root.starts_with("<?xml") {
        root = root.split_once("?>").ok_or(WRONG)?.1.trim_start();
    }
    let is_listing =
        |name| root.starts_with(&format!("<{name}")) && root.ends_with(&format!("</{name}>"));
    // Some servers use the name of the API's type.
    if ![
        "ListBucketResult",
        "ListBucketV2Result",
        "ListObjectsV2Output",
    ]
    .into_iter()
    .any(is_listing)
    {
        return Err(WRONG);
    }
    let is_truncated = element(root, "IsTruncated").is_some_and(|it| it.trim() == "true");
    if is_truncated && element(root, "NextContinuationToken").is_none_or(str::is_empty) {
        return Err(
            "the listing is truncated and names no next page: the server must support ListObjectsV2",
        );
    }
    without_invalid_keys(root, ["<Contents>", "</Contents>"], "Key").ok_or(WRONG)
}

/// As [`listing`], for Azure.
pub(super) fn blob_listing(body: &[u8]) -> Result<String, &'static str> {
    let text = String::from_utf8_lossy(body);
    Some(text.trim_start_matches('\u{feff}').trim())
        .filter(|it| it.ends_with("</EnumerationResults>"))
        .and_then(|it| without_invalid_keys(it, ["<Blob>", "</Blob>"], "Name"))
        .ok_or("the answer is not a listing of blobs: check the endpoint, and any proxy before it")
}

fn without_invalid_keys(page: &str, [open, close]: [&str; 2], key: &str) -> Option<String> {
    let mut rows = page.split(open);
    let mut kept = rows.next().unwrap_or_default().to_owned();
    for row in rows {
        let (fields, rest) = row.split_once(close)?;
        let key = element(fields, key)?;
        // A control character is escaped as a number.
        let has_control = [
            "&#x0", "&#x1", "&#x7F", "&#x9;", "&#xA;", "&#xD;", "&#9;", "&#10;", "&#13;",
        ]
        .iter()
        .any(|it| key.contains(it));
        if Path::parse(key).is_ok() && !has_control {
            kept.extend([open, fields, close]);
        }
        kept.push_str(rest);
    }
    Some(kept)
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}
