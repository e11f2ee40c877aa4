//! Readers and writers that compute the digest of the data that passes through them.

use std::fmt;
use std::io::{self, Read, Write};

use image_name::Digest;
use ring::digest::{Context, SHA256};

/// Computes a digest incrementally, and counts the bytes.
#[derive(Clone)]
pub struct Hasher {
    /// On processors without instructions for SHA-256, ring is twice as fast as sha2.
    hash: Context,
    count: u64,
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher { hash: Context::new(&SHA256), count: 0 }
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hasher").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Hasher {
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.count += bytes.len() as u64;
    }

    /// The number of bytes so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the digest and the number of the bytes.
    pub fn finish(self) -> (Digest, u64) {
        let hash = self.hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        (Digest::of_hash(hash), self.count)
    }
}

/// A reader or writer that computes the digest of its bytes.
#[derive(Debug)]
pub struct Hashing<R> {
    inner: R,
    hasher: Hasher,
}

impl<R> Hashing<R> {
    pub fn new(inner: R) -> Hashing<R> {
        Hashing { inner, hasher: Hasher::default() }
    }

    pub fn finish(self) -> (Digest, u64) {
        self.hasher.finish()
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..n]);
        Ok(n)
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect(|length| self.hasher.update(&bytes[..*length]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_hashed_and_counted() {
        let mut through = Hashing::new(&b"wharf"[..]);
        io::copy(&mut through, &mut io::sink()).unwrap();
        assert_eq!(through.finish(), (Digest::of(b"wharf"), 5));
    }
}
