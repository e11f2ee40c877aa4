//! A blocking reader for chunks that an async task sends.

use std::io::{self, Read};

use bytes::Bytes;
use tokio::sync::mpsc;

/// An empty chunk marks the end. A channel that closes without one is an error, because the content is incomplete.
pub(crate) struct Chunks {
    received: mpsc::Receiver<io::Result<Bytes>>,
    rest: Bytes,
    ended: bool,
}

impl Chunks {
    pub(crate) fn new(received: mpsc::Receiver<io::Result<Bytes>>) -> Chunks {
        Chunks { received, rest: Bytes::new(), ended: false }
    }
}

/// Sends a chunk to the reader. Returns whether it expects more: false after an empty chunk or an error, and if the
/// reader was dropped.
pub(crate) async fn send(chunks: &mpsc::Sender<io::Result<Bytes>>, chunk: io::Result<Bytes>) -> bool {
    let is_last = chunk.as_ref().map_or(true, Bytes::is_empty);
    chunks.send(chunk).await.is_ok() && !is_last
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && !self.ended {
            self.rest = self.received.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)??;
            self.ended = self.rest.is_empty();
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(chunks: &[&'static [u8]]) -> io::Result<Vec<u8>> {
        let (sender, receiver) = mpsc::channel(8);
        for chunk in chunks {
            sender.blocking_send(Ok(Bytes::from_static(chunk))).unwrap();
        }
        drop(sender);
        let mut all = Vec::new();
        Chunks::new(receiver).read_to_end(&mut all).map(|_| all)
    }

    #[test]
    fn incomplete_content_is_an_error() {
        assert_eq!(read(&[b"ab", b"c", b""]).unwrap(), b"abc");
        assert_eq!(read(&[b"ab", b"c"]).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
