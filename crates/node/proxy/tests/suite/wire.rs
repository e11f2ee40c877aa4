//! One end of an HTTP/1 connection, without a parser that could hide faults.

use std::{
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

pub const PATIENCE: Duration = Duration::from_secs(20);
/// A timeout of the proxy that a test first has to beat and then waits for. It outlasts a stall of the machine.
pub const BEATABLE: Duration = Duration::from_secs(3);

pub struct Wire<S = TcpStream>(pub BufReader<S>);

/// The head of a request or response.
#[derive(Debug)]
pub struct Head(pub String);

impl Head {
    pub fn line(&self) -> &str {
        self.0.lines().next().unwrap()
    }

    pub fn status(&self) -> u16 {
        self.0[9..12].parse().unwrap()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

impl Wire {
    pub fn new(stream: TcpStream) -> Wire {
        stream.set_read_timeout(Some(PATIENCE)).and(stream.set_nodelay(true)).unwrap();
        Wire(BufReader::new(stream))
    }

    pub fn to(address: SocketAddr) -> Wire {
        Wire::new(TcpStream::connect(address).unwrap())
    }
}

impl<S: Read + Write> Wire<S> {
    /// Sends a text in which `\n` stands for CRLF.
    pub fn send(&mut self, text: &str) -> &mut Self {
        self.0.get_mut().write_all(text.replace('\n', "\r\n").as_bytes()).unwrap();
        self
    }

    /// Sends a request without a body. Each of the `headers` ends with `\n`.
    pub fn ask(&mut self, line: &str, headers: &str) -> &mut Self {
        self.send(&format!("{line} HTTP/1.1\nHost: shop.test\n{headers}\n"))
    }

    pub fn post(&mut self) -> &mut Self {
        self.send("POST / HTTP/1.1\nHost: shop.test\nContent-Length: 5\n\norder")
    }

    pub fn reply(&mut self, status: u16, body: &str) -> &mut Self {
        self.send(&format!("HTTP/1.1 {status} X\nContent-Length: {}\n\n{body}", body.len()))
    }

    pub fn head(&mut self) -> Head {
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            assert_ne!(self.0.read_line(&mut text).unwrap(), 0, "closed after {text:?}");
        }
        Head(text)
    }

    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// Reads one chunk. The last one is empty.
    pub fn chunk(&mut self) -> Vec<u8> {
        let mut size = String::new();
        self.0.read_line(&mut size).unwrap();
        let chunk = self.bytes(usize::from_str_radix(size.trim(), 16).unwrap());
        assert_eq!(self.bytes(2), b"\r\n");
        chunk
    }

    /// Reads a message whose body has a declared length, or which has none.
    pub fn message(&mut self) -> (Head, String) {
        let head = self.head();
        let body = self.bytes(head.get("content-length").map_or(0, |length| length.parse().unwrap()));
        (head, String::from_utf8(body).unwrap())
    }

    pub fn status(&mut self) -> u16 {
        self.message().0.status()
    }

    /// Reads a request, answers it with 200, and returns its head.
    pub fn serve(&mut self) -> Head {
        let head = self.message().0;
        self.reply(200, "ok");
        head
    }

    /// Waits until the peer closes the connection, and returns the bytes before that.
    pub fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        if let Err(error) = self.0.read_to_end(&mut bytes) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
        String::from_utf8(bytes).unwrap()
    }
}

#[track_caller]
pub fn eventually<T: PartialEq + std::fmt::Debug>(expected: T, mut observe: impl FnMut() -> T) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let observed = observe();
        if observed == expected || Instant::now() > deadline {
            return assert_eq!(observed, expected);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}
