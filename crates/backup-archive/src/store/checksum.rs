//! Adds `Content-MD5` to uploads. The store then rejects damaged bytes, and Object Lock requires a checksum.
//!
//! All three clouds know this header, and so do S3 servers that predate `x-amz-checksum-*`. `object_store` cannot
//! send it, so the request is signed a second time.

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest};

/// Sets the `Authorization` header. It holds the credential provider weakly, because that owns an HTTP client.
#[async_trait::async_trait]
pub(super) trait Signer: std::fmt::Debug + Send + Sync {
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()>;
}

pub(super) async fn add(
    request: HttpRequest,
    signer: Option<&dyn Signer>,
) -> Result<HttpRequest, HttpError> {
    // The first comes from AWS_CHECKSUM_ALGORITHM. The second marks S3 Express, which has no MD5.
    let is_exempt =
        |name: &str| name.starts_with("x-amz-checksum-") || name == "x-amz-s3session-token";
    if request.headers().keys().any(|it| is_exempt(it.as_str())) {
        return Ok(request);
    }
    let (mut parts, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let sum = BASE64_STANDARD.encode(Md5::digest(&body)).parse();
    let sum = sum.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    parts.headers.insert("content-md5", sum);
    let mut request = HttpRequest::from_parts(parts, body.into());
    if let Some(signer) = signer
        && request.headers_mut().remove("authorization").is_some()
    {
        let signed = signer.sign(&mut request).await;
        signed.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    }
    Ok(request)
}
