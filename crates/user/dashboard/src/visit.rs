//! The input of a page: its session and the parts of its URL.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use axum::{
    extract::{FromRequestParts, Query, RawPathParams},
    http::{StatusCode, request::Parts},
};
use client::{Client, Error};
use model::{BackupSubject, Name, ServiceKey, VolumeKey};
use proto::v1::Reason;

use crate::{session::Session, urls};

/// Also an extractor, for handlers that are not pages.
#[derive(Clone, Debug)]
pub struct Visit {
    pub session: Session,
    /// As the browser has sent it, with percent-encoding.
    pub path: String,
    /// Without empty values, which forms send for empty fields.
    pub query: BTreeMap<String, String>,
    segments: BTreeMap<String, String>,
}

impl<S: Sync + Send> FromRequestParts<S> for Visit {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Visit, Self::Rejection> {
        const INVALID: (StatusCode, &str) = (StatusCode::BAD_REQUEST, "the address of the page is not valid");
        let session = parts.extensions.get::<Session>().cloned();
        let session = session.ok_or((StatusCode::UNAUTHORIZED, "the request has no session"))?;
        let segments = RawPathParams::from_request_parts(parts, state).await.map_err(|_| INVALID)?;
        let segments = segments.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let Query(mut query) =
            Query::<BTreeMap<String, String>>::try_from_uri(&parts.uri).map_err(|_| INVALID)?;
        query.retain(|_, value| !value.is_empty());
        Ok(Visit { session, path: parts.uri.path().to_owned(), query, segments })
    }
}

impl Visit {
    pub fn client(&self) -> Client {
        self.session.client.clone()
    }

    /// Returns a parameter of the route, such as `{name}`.
    pub fn segment(&self, name: &str) -> &str {
        self.segments.get(name).map_or("", String::as_str)
    }

    /// Returns the key in the parameters `{namespace}` and `{name}` of the route.
    pub fn key(&self) -> Result<ServiceKey, Error> {
        Ok(ServiceKey { namespace: name(self.segment("namespace"))?, name: name(self.segment("name"))? })
    }

    /// Returns a parameter of the query.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Error> {
        let parse = |text: &str| text.parse().map_err(|error| invalid(format!("{name}={text}: {error}")));
        self.text(name).map(parse).transpose()
    }

    /// Returns the namespace to which the user has narrowed the lists.
    pub fn namespace(&self) -> Result<Option<Name>, Error> {
        self.text("namespace").map(name).transpose()
    }

    /// Whether the texts of a row contain all words that the user searches for.
    pub fn finds(&self, texts: &[&str]) -> bool {
        let Some(search) = self.text("search") else { return true };
        let all = texts.join(" ").to_lowercase();
        search.to_lowercase().split_whitespace().all(|word| all.contains(word))
    }

    /// Returns the URL of this page with one parameter changed. An empty value removes it.
    pub fn with(&self, name: &str, value: impl Display) -> String {
        let mut query = self.query.clone();
        query.insert(name.to_owned(), value.to_string());
        urls::with_query(&self.path, query)
    }
}

fn name(text: &str) -> Result<Name, Error> {
    Name::new(text).map_err(|error| invalid(error.to_string()))
}

/// Reads the key of a volume. `name` includes the slot: `data.1`.
pub fn volume_key(namespace: &str, name: &str) -> Result<VolumeKey, Error> {
    match format!("/volumes/{namespace}/{name}").parse() {
        Ok(BackupSubject::Volume(key)) => Ok(key),
        _ => Err(invalid("a volume needs a namespace, and a name with a slot, such as data.1")),
    }
}

/// Returns the error for a URL that is not valid.
pub fn invalid(why: impl Into<String>) -> Error {
    Error { reason: Some(Reason::Invalid), ..Error::new("the address of the page is not valid").because(why) }
}

/// Marks an error as one about an object that does not exist.
pub fn not_found(error: Error) -> Error {
    Error { reason: Some(Reason::NotFound), ..error }
}
