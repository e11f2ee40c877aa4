//! Fetches the manifest or index of an image, or only its digest.

use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{
    HeaderMap, Method, Response,
    body::Incoming,
    header::{ACCEPT, CONTENT_TYPE, HeaderValue},
};
use image_name::{Digest, Reference};
use serde::Deserialize;
use tokio::time::timeout;

use crate::{Credentials, Error, access::Access, attempts::Attempts, body, endpoint::Role, error::Problem};

/// The largest accepted manifest in bytes. Registries limit manifests to 4 MiB.
const MAX_MANIFEST_BYTES: usize = 8 << 20;

/// Manifests and indexes of the OCI image specification, and their equivalents in Docker's format v2.
const MEDIA_TYPES: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// A manifest or an index, with the exact bytes of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// One of the four types of OCI and Docker v2.
    pub media_type: String,
    pub bytes: Bytes,
}

/// The request for one document.
struct Wanted<'a> {
    access: &'a Access,
    attempts: Attempts,
    /// A tag or a digest.
    target: &'a str,
    expected: Option<&'a Digest>,
    credentials: Option<&'a Credentials>,
}

pub(crate) async fn resolve(
    access: &Access,
    reference: &Reference,
    credentials: Option<&Credentials>,
) -> Result<Document, Error> {
    let mut wanted = Wanted::new(access, reference, credentials)?;
    loop {
        match wanted.document().await {
            Ok(document) => return Ok(document),
            Err(problem) => wanted.attempts.recover(access, problem).await?,
        }
    }
}

pub(crate) async fn look_up(
    access: &Access,
    reference: &Reference,
    credentials: Option<&Credentials>,
    limit: Duration,
) -> Result<Digest, Error> {
    let (mut wanted, deadline) = (Wanted::new(access, reference, credentials)?, Instant::now() + limit);
    wanted.attempts.deadline = Some(deadline);
    loop {
        let (endpoint, left) =
            (wanted.attempts.endpoint(), deadline.saturating_duration_since(Instant::now()));
        // A silent mirror must leave time for the registry.
        let waited = if endpoint.role == Role::Mirror { left / 2 } else { left };
        let problem = match timeout(waited, wanted.digest()).await {
            Ok(Ok(digest)) => return Ok(digest),
            Ok(Err(problem)) => problem,
            Err(_) => {
                let waited = Duration::from_secs_f64(waited.as_secs_f64().round());
                Problem::Silent { server: endpoint.authority.clone(), waited }
            }
        };
        wanted.attempts.recover(access, problem).await?;
    }
}

impl<'a> Wanted<'a> {
    fn new(
        access: &'a Access,
        reference: &'a Reference,
        credentials: Option<&'a Credentials>,
    ) -> Result<Wanted<'a>, Error> {
        let (repository, subject, target, expected) = match reference {
            Reference::Tagged(name) => (name.repository(), name.to_string(), name.tag(), None),
            Reference::Exact { repository: Some(repository), digest } => {
                (repository.as_str(), format!("{repository}@{digest}"), digest.as_str(), Some(digest))
            }
            Reference::Exact { repository: None, digest } => {
                let (subject, registry) = (digest.to_string(), "a registry".to_owned());
                let problem = Box::new(Problem::NoRepository);
                return Err(Error { subject, registry, problem, mirrors: Vec::new() });
            }
        };
        Ok(Wanted {
            access,
            attempts: Attempts::new(access, repository, subject),
            target,
            expected,
            credentials,
        })
    }

    async fn request(&self, method: &Method) -> Result<Response<Incoming>, Problem> {
        let accept = HeaderValue::try_from(MEDIA_TYPES.join(", ")).expect("media types");
        let (resource, headers) =
            (format!("manifests/{}", self.target), HeaderMap::from_iter([(ACCEPT, accept)]));
        self.access.fetch(method, self.attempts.endpoint(), &resource, &headers, self.credentials).await
    }

    /// Asks with `HEAD`, and with `GET` only if that answer is not sufficient.
    async fn digest(&self) -> Result<Digest, Problem> {
        match self.request(&Method::HEAD).await {
            Ok(response) => {
                let digest = announced_digest(&response).or_else(|| self.expected.cloned());
                let is_expected = |digest: &Digest| self.expected.is_none_or(|expected| expected == digest);
                if let Some(digest) = digest.filter(is_expected)
                    && MEDIA_TYPES.contains(&content_type(&response))
                {
                    return Ok(digest);
                }
            }
            // The reason for a refusal is in the body. Some servers also do not support `HEAD`.
            Err(Problem::Denied(reason) | Problem::NotFound(reason)) if reason.as_str().is_empty() => {}
            Err(Problem::Status { status, .. }) if matches!(status.as_u16(), 400 | 405 | 501) => {}
            Err(problem) => return Err(problem),
        }
        Ok(self.document().await?.digest)
    }

    async fn document(&self) -> Result<Document, Problem> {
        let response = self.request(&Method::GET).await?;
        let (content_type, announced) = (content_type(&response).to_owned(), announced_digest(&response));
        let stall = self.access.transport.timeouts.stall;
        let bytes = body::collect(response.into_body(), MAX_MANIFEST_BYTES, stall).await?;
        let digest = Digest::of(&bytes);
        if let Some(expected) = self.expected.or(announced.as_ref()).filter(|expected| **expected != digest) {
            return Err(Problem::Digest { expected: expected.clone(), actual: digest });
        }
        let media_type = media_type(&bytes, &content_type).map_err(Problem::MediaType)?;
        Ok(Document { digest, media_type: media_type.to_owned(), bytes })
    }
}

/// Returns the type of a response without its parameters.
fn content_type(response: &Response<Incoming>) -> &str {
    let header = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    header.and_then(|header| header.split(';').next()).unwrap_or_default().trim()
}

/// Returns `None` also for a digest of another algorithm, which cannot be checked here.
fn announced_digest(response: &Response<Incoming>) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

/// Returns the media type of a document, or the unknown type as an error.
///
/// The type in the document takes precedence, because the digest protects it. OCI documents may omit it; then the
/// header is used.
fn media_type(bytes: &[u8], content_type: &str) -> Result<&'static str, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Typed {
        media_type: Option<String>,
    }
    let header = content_type.split(';').next().unwrap_or_default().trim();
    let claimed = match serde_json::from_slice::<Typed>(bytes) {
        Ok(Typed { media_type: Some(inside) }) if !inside.is_empty() => inside,
        Ok(_) => header.to_owned(),
        Err(_) => return Err(shorten(if header.is_empty() { "not JSON" } else { header })),
    };
    let known = MEDIA_TYPES.into_iter().find(|known| claimed.eq_ignore_ascii_case(known));
    known.ok_or_else(|| shorten(&claimed))
}

fn shorten(text: &str) -> String {
    text.chars().take(100).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_media_type_in_a_document_overrides_the_header() {
        let [index, manifest, list, _] = MEDIA_TYPES;
        for (document, header, expected) in [
            (format!(r#"{{"mediaType":"{list}"}}"#), manifest, Ok(list)),
            (r#"{"schemaVersion":2}"#.to_owned(), index, Ok(index)),
            (r#"{"mediaType":null}"#.to_owned(), &format!("{manifest}; charset=utf-8"), Ok(manifest)),
            (r#"{"mediaType":""}"#.to_owned(), "application/json", Err("application/json")),
            (r#"{"mediaType":"application/x-other"}"#.to_owned(), manifest, Err("application/x-other")),
            ("<html>".to_owned(), "text/html; charset=utf-8", Err("text/html")),
            ("".to_owned(), "", Err("not JSON")),
        ] {
            let seen = media_type(document.as_bytes(), header);
            assert_eq!(seen, expected.map_err(str::to_owned), "{document} as {header}");
        }
    }
}
