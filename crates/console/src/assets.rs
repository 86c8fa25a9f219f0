//! The files of `assets/`, embedded at build time.

use crate::{Response, media};
use bytes::Bytes;
use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, LazyLock, OnceLock};

/// In a debug build, this variable names a folder to serve instead. A change to a page then needs no build.
const FOLDER_VARIABLE: &str = "RUSD_CONSOLE_ASSETS";

static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

static EMBEDDED: LazyLock<BTreeMap<&str, Arc<Asset>>> = LazyLock::new(|| {
    let asset = |&(path, content): &(&'static str, &'static [u8])| {
        Some((path, Asset::new(media::type_of(path)?, content.into())))
    };
    FILES.iter().filter_map(asset).collect()
});

pub(crate) struct Asset {
    media_type: &'static str,
    content: Bytes,
    /// The quoted part of a weak ETag, which is valid for both encodings.
    tag: String,
    /// Made on first use. None if it is no smaller than the content.
    gzipped: OnceLock<Option<Bytes>>,
}

impl Asset {
    fn new(media_type: &'static str, content: Bytes) -> Arc<Self> {
        let mut crc = Crc::new();
        crc.update(&content);
        Arc::new(Self {
            media_type,
            tag: format!("\"{:x}-{:08x}\"", content.len(), crc.sum()),
            content,
            gzipped: OnceLock::new(),
        })
    }

    /// The asset at a path below `/ui/`.
    pub(crate) fn at(path: &str) -> Option<Arc<Self>> {
        if cfg!(debug_assertions)
            && let Some(folder) = std::env::var_os(FOLDER_VARIABLE)
        {
            let media_type = media::type_of(path)?;
            let content = std::fs::read(Path::new(&folder).join(path)).ok()?;
            return Some(Self::new(media_type, content.into()));
        }
        EMBEDDED.get(path).cloned()
    }

    fn gzipped(&self) -> Option<Bytes> {
        let compress = || {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(&self.content).ok()?;
            let gzipped = encoder.finish().ok()?;
            (gzipped.len() < self.content.len()).then(|| gzipped.into())
        };
        self.gzipped.get_or_init(compress).clone()
    }

    fn is_cached(&self, request: &HeaderMap) -> bool {
        let lists = request.get_all(IF_NONE_MATCH).iter();
        let mut tags = lists.flat_map(|list| list.to_str().unwrap_or_default().split(','));
        tags.any(|tag| tag.trim().trim_start_matches("W/") == self.tag)
    }

    pub(crate) fn respond(&self, request: &HeaderMap, accepts_gzip: bool) -> Response {
        let mut response = Response::default();
        let mut headers = vec![(CACHE_CONTROL, "no-cache"), (VARY, "Accept-Encoding")];
        if self.is_cached(request) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            let gzipped = accepts_gzip.then(|| self.gzipped()).flatten();
            headers.push((CONTENT_TYPE, self.media_type));
            headers.extend(gzipped.as_ref().map(|_| (CONTENT_ENCODING, "gzip")));
            *response.body_mut() = gzipped.unwrap_or_else(|| self.content.clone()).into();
        }
        for (name, value) in headers {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(name, value);
        }
        if let Ok(tag) = HeaderValue::try_from(format!("W/{}", self.tag)) {
            response.headers_mut().insert(ETAG, tag);
        }
        response
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    #[tokio::test]
    async fn an_asset_is_compressed_and_revalidated() {
        let content = "let a;\n".repeat(100);
        let asset = Asset::new("text/javascript", content.clone().into());
        let response = asset.respond(&HeaderMap::new(), true);
        assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
        let cached = HeaderMap::from_iter([(IF_NONE_MATCH, response.headers()[ETAG].clone())]);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let unpacked = std::io::read_to_string(flate2::read::GzDecoder::new(&body[..]));
        assert_eq!(unpacked.unwrap(), content);

        let plain = asset.respond(&HeaderMap::new(), false);
        assert_eq!(plain.headers().get(CONTENT_ENCODING), None);
        assert_eq!(asset.respond(&cached, false).status(), 304);
        let changed = Asset::new("text/javascript", content.replace('a', "b").into());
        assert_eq!(changed.respond(&cached, false).status(), 200);
    }

    #[test]
    fn no_path_leaves_the_folder_or_names_a_file_for_tools() {
        assert!(media::type_of("views/keys.js").is_some());
        for path in [
            "../a.js",
            "a/../../b.js",
            "/a.js",
            ".a.js",
            "a.d.ts",
            "tsconfig.json",
            "",
        ] {
            assert_eq!(media::type_of(path), None, "{path}");
        }
    }

    #[test]
    fn the_assets_stay_under_300_kb() {
        let bytes: usize = FILES.iter().map(|(_, content)| content.len()).sum();
        assert!(bytes < 300_000, "{bytes}");
    }
}
