//! Reads a tar stream by blocks: headers with a size limit, and the stored data of one member at a time.

use std::io::{self, Read};

use crate::header::{BLOCK, Header};
use crate::{Rules, TarError};

#[derive(Debug)]
pub(crate) struct Stream<R> {
    input: R,
    rules: Rules,
    position: u64,
    /// The unread stored bytes of the current member, and the padding after them.
    stored_left: u64,
    padding: u64,
    header_left: u64,
}

impl<R: Read> Stream<R> {
    pub(crate) fn new(input: R, rules: Rules) -> Stream<R> {
        Stream { input, rules, position: 0, stored_left: 0, padding: 0, header_left: 0 }
    }

    /// The number of bytes read, for errors.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    pub(crate) fn stored_left(&self) -> u64 {
        self.stored_left
    }

    /// Skips the unread data of the current member, and resets the header limit for the next one.
    pub(crate) fn end_member(&mut self) -> Result<(), TarError> {
        self.skip(self.stored_left)?;
        self.stored_left = 0;
        self.skip_padding()?;
        self.header_left = self.rules.max_header_mib() << 20;
        Ok(())
    }

    /// Reads a header block; `None` at the end of the archive.
    pub(crate) fn header(&mut self) -> Result<Option<Header>, TarError> {
        let at = self.position;
        self.charge_header(at, BLOCK as u64)?;
        let mut block = [0; BLOCK];
        let mut filled = 0;
        while filled < BLOCK {
            match self.read_some(&mut block[filled..])? {
                0 if self.rules == Rules::Image && filled == 0 => return Ok(None),
                0 if self.rules == Rules::Backup && at == 0 => return Err(TarError::NotAHeader { at }),
                0 => return Err(TarError::Truncated),
                n => filled += n,
            }
        }
        if block.iter().all(|byte| *byte == 0) {
            return if self.rules == Rules::Backup { self.check_end(at).map(|()| None) } else { Ok(None) };
        }
        Header::parse(block, self.rules).ok_or(TarError::NotAHeader { at }).map(Some)
    }

    /// Reads everything after the block of zeros at `at`, because compressed streams end with a checksum. Further data
    /// means that the block is a damaged header, or that several archives were joined.
    fn check_end(&mut self, at: u64) -> Result<(), TarError> {
        match io::BufReader::new(&mut self.input).bytes().find(|byte| !matches!(byte, Ok(0))) {
            None => Ok(()),
            Some(Ok(_)) => Err(TarError::DataAfterEnd { at }),
            Some(Err(error)) => Err(TarError::Read(error)),
        }
    }

    /// Returns the data of an extension header.
    pub(crate) fn extension(&mut self, at: u64, size: u64) -> Result<Vec<u8>, TarError> {
        self.charge_header(at, size)?;
        self.begin_data(at, size)?;
        // `charge_header` has limited the size.
        let mut bytes =
            vec![0; usize::try_from(size).map_err(|_| TarError::Malformed { at, field: "size" })?];
        self.fill(&mut bytes)?;
        self.skip_padding()?;
        Ok(bytes)
    }

    /// Reads a block that continues a header.
    pub(crate) fn header_block(&mut self, at: u64) -> Result<[u8; BLOCK], TarError> {
        let mut block = [0; BLOCK];
        self.charge_header(at, BLOCK as u64)?;
        self.read_exact(&mut block)?;
        Ok(block)
    }

    /// Reads a block of the stored data that belongs to a sparse map.
    pub(crate) fn header_block_in_data(&mut self, at: u64) -> Result<[u8; BLOCK], TarError> {
        let block = self.header_block(at)?;
        let left = self.stored_left.checked_sub(BLOCK as u64);
        self.stored_left = left.ok_or(TarError::Malformed { at, field: "sparse map" })?;
        Ok(block)
    }

    /// Starts the data of a member: `size` stored bytes and their padding.
    pub(crate) fn begin_data(&mut self, at: u64, size: u64) -> Result<(), TarError> {
        let padded = size.checked_next_multiple_of(BLOCK as u64);
        self.padding = padded.ok_or(TarError::Malformed { at, field: "size" })? - size;
        self.stored_left = size;
        Ok(())
    }

    /// Reads stored bytes of the current member; returns 0 at its end.
    pub(crate) fn read_stored(&mut self, buffer: &mut [u8]) -> Result<usize, TarError> {
        let want = buffer.len().min(usize::try_from(self.stored_left).unwrap_or(usize::MAX));
        if want == 0 {
            return Ok(0);
        }
        let n = self.read_some(&mut buffer[..want])?;
        if n == 0 {
            return Err(TarError::Truncated);
        }
        self.stored_left -= n as u64;
        Ok(n)
    }

    /// Fills a buffer with stored bytes of the current member.
    pub(crate) fn fill(&mut self, buffer: &mut [u8]) -> Result<(), TarError> {
        self.stored_left = self.stored_left.checked_sub(buffer.len() as u64).ok_or(TarError::Truncated)?;
        self.read_exact(buffer)
    }

    pub(crate) fn drain(&mut self) -> Result<(), TarError> {
        let mut buffer = vec![0; 64 * 1024];
        while self.read_some(&mut buffer)? > 0 {}
        Ok(())
    }

    fn charge_header(&mut self, at: u64, bytes: u64) -> Result<(), TarError> {
        let too_large = TarError::HeaderTooLarge { at, limit_mib: self.rules.max_header_mib() };
        self.header_left = self.header_left.checked_sub(bytes).ok_or(too_large)?;
        Ok(())
    }

    fn skip(&mut self, bytes: u64) -> Result<(), TarError> {
        let mut buffer = [0; 8 * 1024];
        let mut left = bytes;
        while left > 0 {
            let want = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            match self.read_some(&mut buffer[..want])? {
                0 => return Err(TarError::Truncated),
                n => left -= n as u64,
            }
        }
        Ok(())
    }

    fn skip_padding(&mut self) -> Result<(), TarError> {
        let padding = std::mem::take(&mut self.padding);
        self.skip(padding)
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), TarError> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_some(&mut buffer[filled..])? {
                0 => return Err(TarError::Truncated),
                n => filled += n,
            }
        }
        Ok(())
    }

    fn read_some(&mut self, buffer: &mut [u8]) -> Result<usize, TarError> {
        loop {
            match self.input.read(buffer) {
                Ok(n) => {
                    self.position += n as u64;
                    return Ok(n);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Decompressors return this error if their input ends too early.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(TarError::Truncated);
                }
                Err(error) => return Err(TarError::Read(error)),
            }
        }
    }
}
