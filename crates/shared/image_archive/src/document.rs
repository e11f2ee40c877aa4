//! The JSON documents of an image: index, manifest, configuration (OCI image spec 1.1 and Docker's v2 schema 2).
//!
//! These types replace those of `oci-spec`, because images come from the tools of ten years: with `null` in place of
//! lists, missing media types, and unknown keys. Only the fields that this crate uses are parsed. The document itself
//! is stored byte for byte, since its digest identifies the image.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

use image_name::Digest;
use tarball::shown;

pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";

/// The media types of layers that contain a tar archive. The compression is detected by content instead of this type:
/// some tools write a wrong suffix, and the digest of the uncompressed archive is checked in any case.
const LAYERS: [&str; 10] = [
    "application/vnd.oci.image.layer.v1.tar",
    "application/vnd.oci.image.layer.v1.tar+gzip",
    "application/vnd.oci.image.layer.v1.tar+zstd",
    "application/vnd.docker.image.rootfs.diff.tar",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
    "application/vnd.docker.image.rootfs.diff.tar.zstd",
    "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
    "application/vnd.oci.image.layer.nondistributable.v1.tar",
    "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
    "application/vnd.oci.image.layer.nondistributable.v1.tar+zstd",
];

/// Parses a document. An error does not quote long texts of the document.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(bytes).map_err(|error| {
        let (text, line, column) = (error.to_string(), error.line(), error.column());
        match shown(text.as_bytes()) {
            whole if whole == text => error,
            begin => serde::de::Error::custom(format!("{begin} at line {line} column {column}")),
        }
    })
}

/// The kind of a document by its media type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DocumentKind {
    Index,
    Manifest,
    Other,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    pub digest: Digest,
    pub size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(default, deserialize_with = "null_is_empty", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub architecture: String,
    #[serde(default)]
    pub os: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

/// The media type that a document states for itself.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Typed {
    #[serde(default)]
    pub media_type: String,
}

/// The fields by which an index and a manifest without a media type are distinguished.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListOrManifest {
    #[serde(default)]
    pub manifests: Option<Vec<Descriptor>>,
    #[serde(default)]
    pub config: Option<Descriptor>,
    #[serde(default)]
    pub layers: Option<Vec<Descriptor>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IndexDocument {
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: String,
    #[serde(default, deserialize_with = "null_is_empty")]
    pub manifests: Vec<Descriptor>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: String,
    pub config: Descriptor,
    pub layers: Vec<Descriptor>,
}

/// The image configuration: the command to run, and the uncompressed layers of the root file system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfigDocument {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(default)]
    pub architecture: String,
    #[serde(default)]
    pub os: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    #[serde(default)]
    pub config: Option<RunConfig>,
    pub rootfs: RootFs,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RootFs {
    #[serde(rename = "type", default)]
    pub(crate) kind: String,
    #[serde(default, deserialize_with = "null_is_empty")]
    pub diff_ids: Vec<Digest>,
}

/// The `config` object. Ports and volumes are sets, written as maps to empty objects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RunConfig {
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "String::is_empty")]
    user: String,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "BTreeMap::is_empty")]
    exposed_ports: BTreeMap<String, Empty>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "Vec::is_empty")]
    env: Vec<String>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "Vec::is_empty")]
    entrypoint: Vec<String>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "Vec::is_empty")]
    cmd: Vec<String>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "BTreeMap::is_empty")]
    volumes: BTreeMap<String, Empty>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "String::is_empty")]
    working_dir: String,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "String::is_empty")]
    stop_signal: String,
    #[serde(deserialize_with = "healthcheck", skip_serializing_if = "Option::is_none")]
    healthcheck: Option<Healthcheck>,
}

/// Docker's extension of the configuration for `HEALTHCHECK`. Durations are in nanoseconds; 0 means Docker's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Healthcheck {
    /// `["CMD", program, arguments...]`, `["CMD-SHELL", line]` or `["NONE"]`. An empty list inherits the check of the
    /// base image, which a built image already contains.
    #[serde(deserialize_with = "null_is_empty")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub interval: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub timeout: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_period: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_interval: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A health check in an unknown form is ignored, as in runtimes that do not support health checks.
fn healthcheck<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Healthcheck>, D::Error> {
    let written = serde_json::Value::deserialize(deserializer)?;
    Ok(serde_json::from_value::<Option<Healthcheck>>(written).unwrap_or_default())
}

/// The value of a set in JSON: `{}`, or `null` from some tools. Its content is ignored.
#[derive(Clone, Copy, Debug, Default)]
pub struct Empty;

impl Serialize for Empty {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(std::iter::empty::<((), ())>())
    }
}

impl<'de> Deserialize<'de> for Empty {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Empty, D::Error> {
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| Empty)
    }
}

/// The defaults of an image for running it. Empty fields are not set by the image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// `NAME=value`, in the order of the image.
    pub env: Vec<String>,
    /// `""`, `user`, `uid`, `user:group` or `uid:gid`; see `Store::user`.
    pub user: String,
    pub working_dir: String,
    pub stop_signal: Option<String>,
    /// Ports such as `8080/tcp`, sorted.
    pub exposed_ports: Vec<String>,
    pub labels: BTreeMap<String, String>,
    /// The paths that should be volumes, sorted.
    pub volumes: Vec<String>,
    pub healthcheck: Option<Healthcheck>,
}

impl From<RunConfig> for ImageConfig {
    fn from(run: RunConfig) -> ImageConfig {
        ImageConfig {
            entrypoint: run.entrypoint,
            cmd: run.cmd,
            env: run.env,
            user: run.user,
            working_dir: run.working_dir,
            stop_signal: Some(run.stop_signal).filter(|signal| !signal.is_empty()),
            exposed_ports: run.exposed_ports.into_keys().collect(),
            labels: run.labels,
            volumes: run.volumes.into_keys().collect(),
            healthcheck: run.healthcheck,
        }
    }
}

impl From<ImageConfig> for RunConfig {
    fn from(config: ImageConfig) -> RunConfig {
        RunConfig {
            user: config.user,
            exposed_ports: config.exposed_ports.into_iter().map(|port| (port, Empty)).collect(),
            env: config.env,
            entrypoint: config.entrypoint,
            cmd: config.cmd,
            volumes: config.volumes.into_iter().map(|path| (path, Empty)).collect(),
            working_dir: config.working_dir,
            labels: config.labels,
            stop_signal: config.stop_signal.unwrap_or_default(),
            healthcheck: config.healthcheck,
        }
    }
}

impl ConfigDocument {
    /// Returns the platform of the image; `None` if it is not Linux. Hand-made images may omit it, and are then assumed
    /// to match this host.
    pub fn platform(&self) -> Option<image_name::Platform> {
        let architecture =
            if self.architecture.is_empty() { host_architecture() } else { &self.architecture };
        image_name::Platform::linux(architecture).ok().filter(|_| self.os.is_empty() || self.os == "linux")
    }
}

impl Platform {
    /// Returns the platform without its variant; `None` if it is not Linux.
    pub fn parsed(&self) -> Option<image_name::Platform> {
        image_name::Platform::linux(&self.architecture).ok().filter(|_| self.os == "linux")
    }
}

impl Descriptor {
    pub(crate) fn kind(&self) -> DocumentKind {
        match self.media_type.as_str() {
            OCI_INDEX | DOCKER_LIST => DocumentKind::Index,
            OCI_MANIFEST | DOCKER_MANIFEST => DocumentKind::Manifest,
            _ => DocumentKind::Other,
        }
    }

    pub(crate) fn is_layer(&self) -> bool {
        LAYERS.contains(&self.media_type.as_str())
    }

    /// Whether the media type is that of a layer, including layers that cannot be unpacked here, such as encrypted
    /// ones.
    pub(crate) fn is_like_layer(&self) -> bool {
        let prefixes = ["application/vnd.oci.image.layer.", "application/vnd.docker.image.rootfs."];
        prefixes.iter().any(|prefix| self.media_type.starts_with(prefix))
    }

    pub(crate) fn is_config(&self) -> bool {
        matches!(self.media_type.as_str(), OCI_CONFIG | DOCKER_CONFIG)
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key).map(String::as_str)
    }
}

/// Returns the architecture of this host as the OCI specification names it (Go's GOARCH).
pub(crate) fn host_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

fn null_is_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_full_of_nulls_is_an_empty_config() {
        let text = r#"{"architecture":"amd64","os":"linux","config":{"User":null,"Env":null,"Cmd":null,
            "Entrypoint":null,"Volumes":null,"ExposedPorts":null,"Labels":null,"OnBuild":null,"WorkingDir":""},
            "rootfs":{"type":"layers","diff_ids":null},"history":[]}"#;
        let document: ConfigDocument = serde_json::from_str(text).unwrap();
        assert_eq!(ImageConfig::from(document.config.unwrap()), ImageConfig::default());
    }

    #[test]
    fn unknown_forms_of_a_health_check_are_ignored() {
        for text in ["null", "7", r#"{"Test":"curl"}"#, r#"{"Test":["CMD","x"],"Interval":-1}"#] {
            let run: RunConfig = serde_json::from_str(&format!(r#"{{"Healthcheck":{text}}}"#)).unwrap();
            assert_eq!(ImageConfig::from(run).healthcheck, None, "{text}");
        }
    }

    #[test]
    fn a_config_survives_being_written_and_read() {
        let config = ImageConfig {
            entrypoint: vec!["/bin/wharf".into()],
            cmd: vec!["hello".into()],
            env: vec!["PATH=/bin".into()],
            user: "1000:1000".into(),
            working_dir: "/srv".into(),
            stop_signal: Some("SIGINT".into()),
            exposed_ports: vec!["8080/tcp".into()],
            labels: [("a".to_owned(), "b".to_owned())].into(),
            volumes: vec!["/data".into()],
            healthcheck: Some(Healthcheck {
                test: vec!["CMD-SHELL".into(), "curl -f http://localhost/".into()],
                interval: 5_000_000_000,
                ..Healthcheck::default()
            }),
        };
        let text = serde_json::to_string(&RunConfig::from(config.clone())).unwrap();
        assert!(text.contains(r#""ExposedPorts":{"8080/tcp":{}}"#), "{text}");
        assert_eq!(ImageConfig::from(serde_json::from_str::<RunConfig>(&text).unwrap()), config);
    }
}
