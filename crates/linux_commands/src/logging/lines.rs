//! Writes log lines to standard error without waiting for a reader or ending a daemon.
//!
//! A line that cannot be written is dropped and counted: the disk of a log file is full, or the reader of a pipe has
//! ended or stopped reading. The next line that can be written is preceded by the number of dropped lines.
//!
//! Pipes and terminals are opened again in non-blocking mode, because `O_NONBLOCK` would otherwise apply to all
//! processes that share the descriptor. Sockets get a flag with each write. Regular files block only if their disk hangs.

use std::{
    fs::File,
    io::{self, Write},
    os::{fd::AsFd, unix::fs::FileTypeExt},
};

use parking_lot::Mutex;
use rustix::{
    fs::{Mode, OFlags},
    net::SendFlags,
};

const STDERR: &str = "/proc/self/fd/2";

#[derive(Debug)]
pub struct LogLines(Mutex<Lines>);

#[derive(Debug)]
struct Lines {
    out: Out,
    /// The number of lines dropped since the last successful write.
    dropped: u64,
}

#[derive(Debug)]
enum Out {
    File(File),
    Socket(File),
}

impl LogLines {
    /// Fails if the process has no standard error.
    pub fn to_stderr() -> io::Result<LogLines> {
        let shared = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let kind = shared.metadata()?.file_type();
        let out = if kind.is_socket() {
            Out::Socket(shared)
        } else if kind.is_fifo() || kind.is_char_device() {
            let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
            // The terminal of another user cannot be opened again. Then the shared descriptor is used.
            Out::File(rustix::fs::open(STDERR, flags, Mode::empty()).map_or(shared, File::from))
        } else {
            Out::File(shared)
        };
        Ok(LogLines(Mutex::new(Lines { out, dropped: 0 })))
    }

    pub fn may_block(&self) -> bool {
        match &self.0.lock().out {
            Out::File(file) => !rustix::fs::fcntl_getfl(file).is_ok_and(|it| it.contains(OFlags::NONBLOCK)),
            Out::Socket(_) => false,
        }
    }

    /// Counts lines that were dropped on their way here.
    pub fn count_dropped(&self, count: u64) {
        self.0.lock().dropped += count;
    }
}

impl Lines {
    fn write(&mut self, line: &[u8]) {
        if self.dropped > 0 {
            let missing = format!("{} log lines could not be written and are missing here\n", self.dropped);
            if self.out.write(missing.as_bytes()).is_err() {
                self.dropped += 1;
                return;
            }
            self.dropped = 0;
        }
        if self.out.write(line).is_err() {
            self.dropped += 1;
        }
    }
}

impl Out {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Out::File(file) => file.write_all(line),
            Out::Socket(socket) => {
                let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
                Ok(rustix::net::send(socket, line, flags).map(drop)?)
            }
        }
    }
}

/// The formatter writes each line in a single call.
impl Write for &LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn lines(out: Out) -> Lines {
        Lines { out, dropped: 0 }
    }

    /// `/dev/full` fails every write with ENOSPC.
    #[test]
    fn counts_lines_dropped_by_a_full_disk_and_reports_them_after_recovery() {
        let mut log = lines(Out::File(File::options().write(true).open("/dev/full").unwrap()));
        log.write(b"one\n");
        log.write(b"two\n");
        assert_eq!(log.dropped, 2);
        let file = tempfile::NamedTempFile::new().unwrap();
        log.out = Out::File(file.reopen().unwrap());
        log.write(b"three\n");
        let written = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(written, "2 log lines could not be written and are missing here\nthree\n");
    }

    #[test]
    fn drops_lines_while_the_reader_of_a_socket_does_not_read() {
        let (mut reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
        let mut log = lines(Out::Socket(File::from(std::os::fd::OwnedFd::from(writer))));
        while log.dropped == 0 {
            log.write(&[b'x'; 1_000]);
        }
        reader.set_nonblocking(true).unwrap();
        let mut text = Vec::new();
        assert_eq!(reader.read_to_end(&mut text).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        log.write(b"again\n");
        assert_eq!(log.dropped, 0);
    }
}
