//! Checks that an answer comes from a store. `object_store` would read a proxy's web page as an empty listing.

use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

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
    // Some servers use the name of the API's type.
    let roots = [
        "ListBucketResult",
        "ListBucketV2Result",
        "ListObjectsV2Output",
    ];
    let page = without_invalid_keys(body, &roots, "Contents", "Key")
        .ok_or("the answer is not an S3 listing: check the endpoint, and any proxy before it")?;
    let is_truncated = element(&page, "IsTruncated").is_some_and(|it| it.trim() == "true");
    if is_truncated && element(&page, "NextContinuationToken").is_none_or(|it| it.is_empty()) {
        return Err(
            "the listing is truncated and names no next page: the server must support ListObjectsV2",
        );
    }
    Ok(page)
}

/// As [`listing`], for Azure.
pub(super) fn blob_listing(body: &[u8]) -> Result<String, &'static str> {
    without_invalid_keys(body, &["EnumerationResults"], "Blob", "Name")
        .ok_or("the answer is not a listing of blobs: check the endpoint, and any proxy before it")
}

/// None unless the body is one complete element of `roots`, in which each `row` has a `key`.
fn without_invalid_keys(body: &[u8], roots: &[&str], row: &str, key: &str) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim();
    let (mut reader, mut kept, mut depth) = (Reader::from_str(text), String::new(), 0);
    loop {
        let (start, mut is_valid) = (reader.buffer_position() as usize, true);
        match reader.read_event().ok()? {
            Event::Start(tag) if depth == 0 && !roots.contains(&tag.name().0) => {
                return None;
            }
            Event::Start(tag) if tag.name().0 == row => {
                let fields = reader.read_text(tag.name()).ok()?;
                is_valid =
                    unescape(&element(&fields, key)?).is_ok_and(|it| Path::parse(it).is_ok());
            }
            Event::Start(_) => depth += 1,
            Event::End(_) if depth == 1 => {
                return (reader.buffer_position() as usize == text.len())
                    .then(|| kept + &text[start..]);
            }
            Event::End(_) => depth -= 1,
            Event::Eof => return None,
            _ => {}
        }
        if is_valid {
            kept += text.get(start..reader.buffer_position() as usize)?;
        }
    }
}

/// The content of the first element with this name, still escaped.
fn element(xml: &str, name: &str) -> Option<String> {
    let mut reader = Reader::from_str(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(tag) if tag.name().0 == name => {
                return Some(reader.read_text(tag.name()).ok()?.into_inner().into());
            }
            Event::Eof => return None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_keys_are_skipped_however_they_are_escaped() {
        let page = |keys: &[&str]| {
            let rows = String::from_iter(
                keys.iter()
                    .map(|it| format!("<Contents><Key>{it}</Key></Contents>")),
            );
            format!(
                "<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"x\"><Prefix/>{rows}</ListBucketResult>"
            )
        };
        let foreign = [
            "p/a",
            "p//b",
            "p/../c",
            "p/&#x1;",
            "p/&#0;",
            "p/&#xa;",
            "p/&#27;",
            "p/&#47;d",
            "p/é&amp;",
        ];
        let body = format!("\u{feff}{}\r\n", page(&foreign));
        assert_eq!(listing(body.as_bytes()), Ok(page(&["p/a", "p/é&amp;"])));
    }

    #[test]
    fn no_part_of_a_listing_is_a_listing() {
        let own = "<Blob><Name>p/a</Name></Blob>";
        let page =
            |rows: &str| format!("<EnumerationResults><Blobs>{rows}</Blobs></EnumerationResults>");
        let body = page(&format!("<Blob><Name>p//b</Name></Blob>{own}"));
        assert_eq!(blob_listing(body.as_bytes()), Ok(page(own)));
        for cut in 1..body.len() {
            for part in [&body[..cut], &body[cut..]] {
                assert!(blob_listing(part.as_bytes()).is_err(), "{part}");
            }
        }
        for wrong in [page("<Blob></Blob>"), page("<Blob>"), body.repeat(2)] {
            assert!(blob_listing(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
