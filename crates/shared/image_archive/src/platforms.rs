//! The selection of platforms from an image, and the order of the variants of an architecture.

use image_name::Platform;

use crate::document::host_architecture;
use crate::load::LoadError;

/// The platforms to select from an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Platforms {
    Host,
    /// All that the image lists. A missing one is an error.
    All,
    /// All whose content is present. Docker exports an index with only the platforms that it has pulled.
    Present,
}

/// Returns the platform of this host.
pub fn host_platform() -> Platform {
    Platform::linux(host_architecture()).unwrap_or_default()
}

impl Platforms {
    pub(crate) fn includes(self, platform: &Platform) -> bool {
        self != Platforms::Host || *platform == host_platform()
    }

    /// Returns the error for an image that has none of these platforms.
    pub(crate) fn refuse(self, offered: String) -> LoadError {
        match self {
            Platforms::Host => LoadError::WrongPlatform { offered },
            Platforms::All | Platforms::Present => LoadError::NotLinux { offered },
        }
    }
}

/// Returns the major and minor number of a variant such as `v8.2`. No variant is the lowest, an unknown one the highest.
pub fn rank(variant: Option<&str>) -> (u32, u32) {
    let Some(variant) = variant.filter(|variant| !variant.is_empty()) else { return (0, 0) };
    let numbers = variant.strip_prefix('v').map(|numbers| numbers.split_once('.').unwrap_or((numbers, "0")));
    numbers.and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok())).unwrap_or(UNKNOWN)
}

/// The rank of a variant without a number.
pub const UNKNOWN: (u32, u32) = (u32::MAX, u32::MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn variants_are_ordered_by_their_numbers(major in 1_u32..20, minor in 1_u32..20, other in any::<String>()) {
            let rank_of = |variant: String| rank(Some(&variant));
            let ranks = [format!("v{major}"), format!("v{major}.{minor}"), format!("v{}", major + 1)].map(rank_of);
            prop_assert!(rank(None) < ranks[0] && ranks[0] < ranks[1] && ranks[1] < ranks[2]);
            prop_assert_eq!(rank_of(format!("x{other}")), UNKNOWN);
            rank_of(format!("v{other}"));
        }
    }
}
