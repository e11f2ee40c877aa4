//! Measures passes over 1 GiB in four files, and over 50,000 small files:
//! `cargo run --profile packaged -p volumes --example speed -- DIRECTORY`

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use volumes::{Copying, LocalVolume, Writers};

fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).ok_or("name an existing directory with 4 GiB of free space")?;
    let directory = Path::new(&directory).join("volumes-speed");
    let measured = measure(&directory);
    fs::remove_dir_all(&directory)?;
    measured
}

/// The time that all threads have used. On a busy machine, it is more reliable than the duration.
fn processor_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn measure(directory: &Path) -> Result<(), Box<dyn Error>> {
    let [large, small] = ["large", "small"].map(|name| directory.join(name));
    fs::create_dir_all(&large)?;
    fs::create_dir_all(&small)?;
    let mut seed = 1_u64;
    // Xorshift, because repeated content could be compressed by the disk.
    let mut random = || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };
    for number in 0..4 {
        let mut file = File::create(large.join(format!("table-{number}")))?;
        for _ in 0..256 {
            let block: Vec<u8> = (0..1 << 17).flat_map(|_| random().to_le_bytes()).collect();
            file.write_all(&block)?;
        }
    }
    for number in 0..50_000 {
        let folder = small.join((number / 500).to_string());
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(number.to_string()), vec![random() as u8; 100 + random() as usize % 8000])?;
    }
    // Younger files are read again in the second pass.
    thread::sleep(Duration::from_secs(4));
    for source in [large, small] {
        let target = source.with_extension("copy");
        fs::create_dir(&target)?;
        let directory = LocalVolume::open(&source)?;
        let mut copying = Copying::new(&target)?;
        let mut pass = |what: &str, writers| -> Result<(), volumes::Error> {
            let before = processor_seconds();
            let report = copying.pass(&directory, writers)?;
            println!(
                "{} {what}: {:.2} s ({:.2} s of processor time), {} of {} entries changed, {} MB compared, {} MB sent",
                source.file_name().unwrap_or_default().display(),
                report.duration.as_secs_f64(),
                processor_seconds() - before,
                report.changed,
                report.entries,
                report.bytes_compared / 1_000_000,
                report.bytes_sent / 1_000_000,
            );
            Ok(())
        };
        pass("first", Writers::Running)?;
        pass("unchanged", Writers::Running)?;
        if let Ok(table) = File::options().write(true).open(source.join("table-0")) {
            for page in 0..100 {
                table.write_all_at(&[7; 8192], page * 2_500_000)?;
            }
        }
        pass("final", Writers::Stopped)?;
        let mut copying = Copying::new(&target)?;
        let report = copying.pass(&directory, Writers::Running)?;
        println!("  after a restart: {:.2} s", report.duration.as_secs_f64());
    }
    Ok(())
}
