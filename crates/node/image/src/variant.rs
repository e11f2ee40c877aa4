//! Variants of an architecture, such as `amd64/v3`: the instructions that an image requires of the processor.
//!
//! Nodes can have different processors, and copy images from each other. So all of them select the lowest variant that
//! an index offers, and each compares it with its own processor only before it runs the image.

use image_archive::platforms::{UNKNOWN, rank};

use crate::error::Error;
use crate::prepare::Prepared;
use crate::store::Store;

impl Store {
    /// Fails if the image is built for another platform, or for a higher level of amd64 than the processor of this host
    /// has.
    pub fn check_processor(&self, image: &Prepared) -> Result<(), Error> {
        let listed = self.inner.state().index.get(&image.digest).cloned();
        let (variant, foreign) = listed.map(|listed| (listed.variant, listed.foreign)).unwrap_or_default();
        if let Some(platform) = foreign {
            return Err(Error::OtherPlatform { image: self.inner.label(&image.digest), platform });
        }
        match (rank(variant.as_deref()), amd64_level()) {
            (rank @ (required, _), Some(supported)) if rank != UNKNOWN && required > supported => {
                Err(Error::Processor { image: self.inner.label(&image.digest), required, supported })
            }
            _ => Ok(()),
        }
    }
}

/// Returns the level of this processor. Source: the x86-64 psABI, "Micro-Architecture Levels".
#[cfg(target_arch = "x86_64")]
fn amd64_level() -> Option<u32> {
    macro_rules! has {
        ($($feature:tt)*) => { $(std::is_x86_feature_detected!($feature))&&* };
    }
    let above_baseline = [
        has!("cmpxchg16b" "popcnt" "sse3" "sse4.1" "sse4.2" "ssse3"),
        has!("avx" "avx2" "bmi1" "bmi2" "f16c" "fma" "lzcnt" "movbe" "xsave"),
        has!("avx512f" "avx512bw" "avx512cd" "avx512dq" "avx512vl"),
    ];
    Some(1 + above_baseline.into_iter().take_while(|is_supported| *is_supported).count() as u32)
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_level() -> Option<u32> {
    None
}
