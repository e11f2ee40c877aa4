//! Reduces the resident memory of idle daemons.
//!
//! Code that runs only at startup (arguments, opening stores, creating keys, connecting) is about a third of the
//! resident memory of an idle agent. It would stay mapped until the host runs short of memory. [`release_code_pages`]
//! drops it.
//!
//! With transparent huge pages, the kernel may back a few hundred KiB of data with several pages of 2 MiB.
//! [`disable_huge_pages`] prevents that.

use std::{fs, io, time::Duration};

use rustix::mm::{Advice, madvise};

/// Startup is complete after this time.
const STARTUP: Duration = Duration::from_secs(10);
/// The interval of later releases, for example after a large deployment.
const RELEASE_INTERVAL: Duration = Duration::from_secs(600);

/// Disables transparent huge pages for this process. Child processes inherit the setting, so an agent must call this
/// after it has forked the launcher: containers keep the setting of the host.
pub fn disable_huge_pages() {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%error, "transparent huge pages cannot be disabled");
    }
}

/// Releases the pages with code after startup and then periodically. Code that is still in use comes back from the page
/// cache.
pub async fn release_code_pages() {
    let mut pause = STARTUP;
    loop {
        tokio::time::sleep(pause).await;
        if let Err(error) = release() {
            tracing::debug!(%error, "unused code pages cannot be released");
        }
        pause = RELEASE_INTERVAL;
    }
}

fn release() -> io::Result<()> {
    for (start, end) in code_mappings()? {
        // SAFETY: the range is a read-only file mapping, so dropped pages are read from the file again at the next
        // access.
        unsafe { madvise(start as *mut _, end - start, Advice::LinuxDontNeed) }?;
    }
    Ok(())
}

/// Returns the address ranges of this program's code, which are mapped from its file and not writable.
fn code_mappings() -> io::Result<Vec<(usize, usize)>> {
    let program = fs::read_link("/proc/self/exe")?;
    let program = program.to_string_lossy();
    let maps = fs::read_to_string("/proc/self/maps")?;
    // Format: address-address permissions offset device inode path. Source: proc_pid_maps(5).
    let own = maps.lines().filter(|line| line.ends_with(&*program) && line.contains(" r-xp "));
    let range = |line: &str| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        Some((usize::from_str_radix(start, 16).ok()?, usize::from_str_radix(end, 16).ok()?))
    };
    Ok(own.filter_map(range).collect())
}

#[cfg(test)]
mod tests {
    use super::{code_mappings, release};

    /// The resident size of all file mappings, in KiB.
    fn resident() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").expect("proc is mounted");
        let line = status.lines().find_map(|line| line.strip_prefix("RssFile:")).expect("RssFile");
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    }

    #[test]
    fn releasing_code_pages_reduces_resident_memory() {
        assert_eq!(code_mappings().expect("the maps").len(), 1, "a program's instructions are one mapping");
        let before = resident();
        release().expect("the kernel does it");
        let after = resident();
        assert!(after < before, "{after} KiB are resident, {before} KiB were");
    }
}
