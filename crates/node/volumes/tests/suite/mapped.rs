//! Writes through shared mappings, which the kernel does not always record in the ctime.
//!
//! Any call of syncfs makes the kernel record the next write, so other tests would hide an error. `.config/nextest.toml`
//! therefore runs the tests of single writes alone.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use volumes::{Copying, LocalVolume, Writers};

use crate::sources::{Disturbed, Moment, directories, wait_until};

/// Sets single bytes of a mapped file on request.
const ON_REQUEST: &str = "
import mmap, sys
file = open(sys.argv[1], 'r+b')
pages = mmap.mmap(file.fileno(), 0)
for line in sys.stdin:
    offset, value = map(int, line.split())
    pages[offset] = value
    print('done', flush=True)
";

/// Changes files in every way until its input ends.
const WITHOUT_PAUSE: &str = "
import mmap, os, random, select, sys
os.chdir(sys.argv[1])
file = open('mapped', 'r+b')
pages = mmap.mmap(file.fileno(), 0)
table = os.open('table', os.O_RDWR)
count = 0
while not select.select([sys.stdin], [], [], 0)[0]:
    count += 1
    pages[random.randrange(len(pages))] = count % 256
    os.pwrite(table, count.to_bytes(8, 'big') * 1024, random.randrange(4 << 20))
    with open(f'log.{count % 50}', 'wb') as log:
        log.write(b'x' * random.randrange(9000))
    os.rename(f'log.{count % 50}', f'old.{count % 7}')
    os.truncate('table', random.randrange(4 << 20, 5 << 20))
    if count == 20:
        print('writing', flush=True)
";

struct Program {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Program {
    fn start(script: &str, argument: &Path) -> Program {
        let mut command = Command::new("python3");
        command.args(["-c", script]).arg(argument).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("python3, which this test needs");
        let (input, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Program { child, input, output: BufReader::new(output) }
    }

    fn expect(&mut self, expected: &str) {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        assert_eq!(line.trim(), expected);
    }

    fn set(&mut self, offset: u64, value: u8) {
        writeln!(self.input, "{offset} {value}").unwrap();
        self.expect("done");
    }

    fn stop(self) {
        let Program { mut child, input, output: _output } = self;
        drop(input);
        assert!(child.wait().unwrap().success());
    }
}

#[test]
fn a_directory_that_changes_without_pause_is_equal_after_the_final_pass() {
    let (_dir, source, target) = directories();
    fs::write(source.join("mapped"), vec![0; 3 << 20]).unwrap();
    fs::write(source.join("table"), vec![0; 5 << 20]).unwrap();
    let mut program = Program::start(WITHOUT_PAUSE, &source);
    program.expect("writing");
    let directory = LocalVolume::open(&source).unwrap();
    let mut copying = Copying::new(&target).unwrap();
    for _ in 0..5 {
        copying.pass(&directory, Writers::Running).unwrap();
    }
    program.stop();
    copying.pass(&directory, Writers::Stopped).unwrap();
    crate::snapshot::assert_equal(&source, &target);
}

mod exclusive {
    use super::*;

    /// Without syncfs before the listing, the write after the page was sent would not set the ctime, and the final pass
    /// would miss it.
    #[test]
    fn writes_to_pages_that_were_writable_before_a_pass_are_found_after_it() {
        let (_dir, source, target) = directories();
        let file = source.join("database");
        fs::write(&file, vec![0; 1 << 20]).unwrap();
        let mut program = Program::start(ON_REQUEST, &file);
        program.set(5000, 1);
        let ctime = || fs::metadata(&file).unwrap().ctime();
        wait_until("the ctime to be settled", || {
            rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse).tv_sec > ctime() + 3
        });
        let directory = LocalVolume::open(&source).unwrap();
        let mut copying = Copying::new(&target).unwrap();
        let disturb = |moment| {
            if moment == Moment::Sent {
                program.set(5000, 2);
            }
            Ok(())
        };
        let disturbed = Disturbed { source: &directory, disturb: Mutex::new(disturb) };
        copying.pass(&disturbed, Writers::Running).unwrap();
        let last = copying.pass(&directory, Writers::Stopped).unwrap();
        assert_eq!((last.changed, last.bytes_sent), (1, volumes::BLOCK_BYTES));
        crate::snapshot::assert_equal(&source, &target);
        program.stop();
    }

    /// Without a flush of the file, the second write would not set the ctime, and its entry would be kept.
    #[test]
    fn writes_to_pages_that_were_writable_before_a_listing_change_the_next_one() {
        let (_dir, source, _) = directories();
        let file = source.join("database");
        fs::write(&file, vec![0; 1 << 20]).unwrap();
        let mut program = Program::start(ON_REQUEST, &file);
        program.set(5000, 1);
        let (directory, mut listing) = (LocalVolume::open(&source).unwrap(), Vec::new());
        let mut relist = || {
            directory.relist(&mut listing, Writers::Running, || {}).unwrap();
            listing.iter().find(|entry| entry.path == b"database").unwrap().clone()
        };
        let ctime = || fs::metadata(&file).unwrap().ctime();
        wait_until("the ctime to be settled", || {
            rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse).tv_sec > ctime() + 3
        });
        let settled = relist();
        assert!(settled.is_settled && relist() == settled);
        program.set(5000, 2);
        assert_ne!(relist().version, settled.version);
        program.stop();
    }

    /// A page that becomes writable between syncfs and the listing of its file can change again without a new ctime. So
    /// this ctime must not count as settled.
    #[test]
    fn writes_to_pages_that_became_writable_during_a_pass_are_found_after_it() {
        let (_dir, source, target) = directories();
        // Enough files for several batches. The last one is listed after the first batch was received.
        for number in 0..5000 {
            File::create(source.join(format!("file-{number}"))).unwrap();
        }
        let file = source.join("last");
        fs::write(&file, vec![0; 1 << 20]).unwrap();
        let mut program = Program::start(ON_REQUEST, &file);
        let directory = LocalVolume::open(&source).unwrap();
        let mut copying = Copying::new(&target).unwrap();
        let mut value = 0;
        let mut listed = 0;
        let disturb = |moment| {
            listed += u32::from(moment == Moment::Listed);
            if moment == Moment::Sent || listed == 1 {
                value += 1;
                program.set(5000, value);
            }
            Ok(())
        };
        let disturbed = Disturbed { source: &directory, disturb: Mutex::new(disturb) };
        copying.pass(&disturbed, Writers::Running).unwrap();
        copying.pass(&directory, Writers::Stopped).unwrap();
        assert!(listed > 1, "{listed} batch");
        crate::snapshot::assert_equal(&source, &target);
        program.stop();
    }
}
