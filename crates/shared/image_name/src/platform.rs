//! The platform of a node or an image: Linux on one processor architecture.

use std::{fmt, str::FromStr};

/// A platform such as `linux/arm64`. Architectures have the names of the OCI image specification. Variants such as
/// `arm64/v8` belong to the same platform. The default is `linux/amd64`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Platform {
    architecture: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a platform such as linux/amd64 or linux/arm64")]
pub struct PlatformError;

impl Platform {
    /// The most platforms of one image.
    pub const MAX_PER_IMAGE: usize = 32;
    const MAX_ARCHITECTURE_BYTES: usize = 16;

    /// Returns Linux on an architecture. The names of `uname -m` are accepted too.
    pub fn linux(architecture: &str) -> Result<Platform, PlatformError> {
        let architecture = match architecture {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let is_valid = (1..=Platform::MAX_ARCHITECTURE_BYTES).contains(&architecture.len())
            && architecture.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        is_valid.then(|| Platform { architecture: architecture.to_owned() }).ok_or(PlatformError)
    }

    pub fn architecture(&self) -> &str {
        &self.architecture
    }

    pub fn is_amd64(&self) -> bool {
        self.architecture == "amd64"
    }

    /// Returns the platforms as a text, separated by commas.
    pub fn list<'a>(platforms: impl IntoIterator<Item = &'a Platform>) -> String {
        platforms.into_iter().map(Platform::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl Default for Platform {
    fn default() -> Platform {
        Platform { architecture: "amd64".to_owned() }
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    /// Parses `linux/ARCHITECTURE`, with or without a variant after it.
    fn from_str(text: &str) -> Result<Platform, PlatformError> {
        let rest = text.strip_prefix("linux/").ok_or(PlatformError)?;
        Platform::linux(rest.split_once('/').map_or(rest, |(architecture, _)| architecture))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "linux/{}", self.architecture)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn variants_and_the_names_of_uname_are_the_same_platform() {
        for text in ["linux/arm64", "linux/arm64/v8", "linux/aarch64"] {
            assert_eq!(text.parse::<Platform>().unwrap().to_string(), "linux/arm64");
        }
        for text in ["", "linux", "linux/", "windows/amd64", "unknown/unknown", "linux/\u{1b}[2J"] {
            assert_eq!(text.parse::<Platform>(), Err(PlatformError), "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsed_platforms_are_short_and_survive_a_round_trip(text in "linux/([a-z0-9/]{0,20}|.*)") {
            if let Ok(platform) = text.parse::<Platform>() {
                let written = platform.to_string();
                prop_assert!(written.len() <= 22 && written.bytes().all(|byte| byte.is_ascii_graphic()));
                prop_assert_eq!(written.parse(), Ok(platform));
            }
        }
    }
}
