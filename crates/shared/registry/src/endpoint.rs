//! Finds the servers that may have an image: its mirrors in order, then the registry itself.
//!
//! Names are in the normal form of `image_name`: `busybox` means `docker.io/library/busybox`.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Uri;

use crate::{Config, ConfigError, error::Problem, origin};

/// The domain in the names of Docker's registry, and the host that serves it.
const DOCKER: &str = "docker.io";
const DOCKER_HOST: &str = "registry-1.docker.io";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Https,
    Http,
    /// HTTPS if the server supports it. Only for servers on this host.
    Detect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A mirror; it gets no credentials.
    Mirror,
    Registry,
}

/// A repository on one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) role: Role,
    pub(crate) scheme: Scheme,
    /// Host and port.
    pub(crate) authority: String,
    /// The repository's name on this server.
    pub(crate) repository: String,
}

impl Endpoint {
    /// Returns the URI of a resource of the repository, such as `manifests/latest` (distribution specification,
    /// "Endpoints").
    pub(crate) fn uri(&self, resource: &str) -> Result<Uri, Problem> {
        self.below_root(&format!("{}/{resource}", self.repository))
    }

    /// Returns the URI of the root of the API.
    pub(crate) fn root(&self) -> Result<Uri, Problem> {
        self.below_root("")
    }

    fn below_root(&self, path: &str) -> Result<Uri, Problem> {
        let scheme = if self.scheme == Scheme::Http { "http" } else { "https" };
        let text = format!("{scheme}://{}/v2/{path}", self.authority);
        text.parse().map_err(|_| Problem::BadRepository(self.repository.clone()))
    }
}

/// Maps repositories to the endpoints that serve them.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    /// The mirrors by the registry's domain. Their `repository` is a prefix, which may be empty.
    mirrors: BTreeMap<String, Vec<Endpoint>>,
    plain_http: BTreeSet<String>,
}

impl Directory {
    pub(crate) fn new(config: &Config) -> Result<Directory, ConfigError> {
        let mut mirrors = BTreeMap::new();
        for (domain, urls) in &config.mirrors {
            let endpoints: Result<Vec<Endpoint>, ConfigError> =
                urls.iter().map(|url| parse_mirror(url)).collect();
            mirrors.insert(domain.to_ascii_lowercase(), endpoints?);
        }
        let plain_http = config.plain_http.iter().map(|domain| domain.to_ascii_lowercase()).collect();
        Ok(Directory { mirrors, plain_http })
    }

    /// Returns the registry's domain and the endpoints in the order of attempts, the registry itself last.
    pub(crate) fn endpoints(&self, repository: &str) -> (String, Vec<Endpoint>) {
        let (domain, path) = split(repository);
        let mirrors = self.mirrors.get(domain).into_iter().flatten();
        let mut endpoints: Vec<Endpoint> = mirrors
            .map(|mirror| Endpoint { repository: format!("{}{path}", mirror.repository), ..mirror.clone() })
            .collect();
        endpoints.push(self.registry(domain, path));
        (domain.to_owned(), endpoints)
    }

    /// Returns the endpoint of a repository at the registry itself.
    pub(crate) fn registry(&self, domain: &str, repository: String) -> Endpoint {
        let scheme = if self.plain_http.contains(domain) {
            Scheme::Http
        } else if origin::is_loopback(domain) {
            Scheme::Detect
        } else {
            Scheme::Https
        };
        let authority = if domain == DOCKER { DOCKER_HOST } else { domain }.to_owned();
        Endpoint { role: Role::Registry, scheme, authority, repository }
    }
}

/// Splits a repository's name into the registry's domain and the name of the repository there.
fn split(repository: &str) -> (&str, String) {
    match repository.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest.to_owned()),
        Some(_) => (DOCKER, repository.to_owned()),
        None => (DOCKER, format!("library/{repository}")),
    }
}

/// Parses `https://HOST[:PORT][/PREFIX]`. The prefix precedes the repository's name; pull-through caches use it to
/// separate registries.
fn parse_mirror(url: &str) -> Result<Endpoint, ConfigError> {
    // The URL may contain a password, so the error does not quote it.
    if url.contains('@') {
        return Err(ConfigError::MirrorWithUser);
    }
    let uri = origin::parse(url).filter(|uri| uri.query().is_none());
    let uri = uri.ok_or_else(|| ConfigError::Mirror(url.to_owned()))?;
    let scheme = if origin::is_https(&uri) { Scheme::Https } else { Scheme::Http };
    let authority = origin::name(&uri).to_ascii_lowercase();
    let prefix = uri.path().trim_matches('/');
    let repository = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    Ok(Endpoint { role: Role::Mirror, scheme, authority, repository })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(mirrors: &[(&str, &[&str])], plain_http: &[&str]) -> Result<Directory, ConfigError> {
        let strings = |list: &[&str]| list.iter().map(|text| text.to_string()).collect::<Vec<_>>();
        Directory::new(&Config {
            mirrors: mirrors.iter().map(|(domain, urls)| (domain.to_string(), strings(urls))).collect(),
            plain_http: strings(plain_http).into_iter().collect(),
            ..Config::default()
        })
    }

    fn addresses(directory: &Directory, repository: &str) -> Vec<String> {
        let (_, endpoints) = directory.endpoints(repository);
        endpoints.iter().map(|endpoint| endpoint.uri("tags").unwrap().to_string()).collect()
    }

    #[test]
    fn maps_names_to_the_hosts_that_serve_them() {
        let directory = directory(&[], &["plain.example:80"]).unwrap();
        for (repository, domain, expected) in [
            ("busybox", "docker.io", "https://registry-1.docker.io/v2/library/busybox/tags"),
            ("team/app", "docker.io", "https://registry-1.docker.io/v2/team/app/tags"),
            ("registry.example/app", "registry.example", "https://registry.example/v2/app/tags"),
            (
                "registry.example:5000/a/b",
                "registry.example:5000",
                "https://registry.example:5000/v2/a/b/tags",
            ),
            ("plain.example:80/a", "plain.example:80", "http://plain.example:80/v2/a/tags"),
            ("plain.example/a", "plain.example", "https://plain.example/v2/a/tags"),
        ] {
            assert_eq!(directory.endpoints(repository).0, domain);
            assert_eq!(addresses(&directory, repository), [expected], "{repository}");
        }
        for (repository, scheme) in [
            ("localhost/a", Scheme::Detect),
            ("localhost:5000/a", Scheme::Detect),
            ("127.1.2.3:5000/a", Scheme::Detect),
            ("localhost.example/a", Scheme::Https),
            ("10.0.0.1:5000/a", Scheme::Https),
        ] {
            assert_eq!(directory.endpoints(repository).1[0].scheme, scheme, "{repository}");
        }
    }

    #[test]
    fn mirrors_come_first_and_may_have_a_prefix() {
        let urls: &[&str] = &["https://mirror.example", "http://cache.example:8080/hub/"];
        let directory = directory(&[("docker.io", urls)], &[]).unwrap();
        assert_eq!(
            addresses(&directory, "busybox"),
            [
                "https://mirror.example/v2/library/busybox/tags",
                "http://cache.example:8080/v2/hub/library/busybox/tags",
                "https://registry-1.docker.io/v2/library/busybox/tags",
            ]
        );
        assert_eq!(addresses(&directory, "other.example/a"), ["https://other.example/v2/a/tags"]);
    }

    #[test]
    fn refuses_bad_mirrors_without_showing_passwords() {
        for (url, expected) in [
            (
                "mirror.example",
                "\"mirror.example\" is not the URL of a mirror; write https://HOST[:PORT][/PREFIX]",
            ),
            ("ftp://a", "\"ftp://a\" is not the URL of a mirror; write https://HOST[:PORT][/PREFIX]"),
            (
                "https://a/?b",
                "\"https://a/?b\" is not the URL of a mirror; write https://HOST[:PORT][/PREFIX]",
            ),
            (
                "https://me:secret@a",
                "the URL of a mirror must not contain a user; mirrors are asked without login",
            ),
        ] {
            assert_eq!(directory(&[("docker.io", &[url])], &[]).unwrap_err().to_string(), expected);
        }
    }
}
