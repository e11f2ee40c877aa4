//! Detects gzip, zstd, xz, bzip2 and uncompressed data by their first bytes, and decompresses them.
//!
//! Memory is limited independently of what the input declares: zstd windows by the library (128 MiB), xz dictionaries
//! by [`XZ_MEMORY_KIB`], bzip2 by its format (900 kB blocks).

use std::io::{self, BufRead, BufReader, Read};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Plain,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
}

/// The memory limit for decoding xz. `xz -9` needs 65 MiB; the format allows dictionaries of 4 GiB.
const XZ_MEMORY_KIB: u32 = 130 << 10;

/// The longest signature, that of bzip2.
const SIGNATURE_BYTES: u64 = 10;

impl Compression {
    /// Detects the compression by RFC 1952 section 2.3.1, RFC 8878 sections 3.1.1 and 3.1.2, and the .xz file format
    /// 1.2.1 section 2.1.1.1. A bzip2 stream starts with its level, followed by the magic number of a block or, if it
    /// is empty, of its end; `BZh` alone could also start a tar archive.
    fn of(first: &[u8]) -> Compression {
        match first {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Compression::Zstd,
            // A skippable frame; pzstd writes one first.
            [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Compression::Xz,
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, 0x53, 0x59]
            | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, 0x38, 0x50, 0x90] => Compression::Bzip2,
            _ => Compression::Plain,
        }
    }

    /// Returns the suffix of an OCI layer media type.
    ///
    /// There is no suffix for xz and bzip2. Readers of such layers detect the compression by content, as this store
    /// does.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Compression::Plain | Compression::Xz | Compression::Bzip2 => "",
            Compression::Gzip => "+gzip",
            Compression::Zstd => "+zstd",
        }
    }
}

/// Detects the compression of `input`, and returns a reader that still starts at its beginning.
pub(crate) fn sniff(input: impl Read) -> io::Result<(Compression, impl BufRead)> {
    // For a pipe, `fill_buf` may return less than a signature, so the first bytes are read separately.
    let mut input = input;
    let mut first = Vec::new();
    input.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut first)?;
    let compression = Compression::of(&first);
    Ok((compression, BufReader::with_capacity(128 * 1024, io::Cursor::new(first).chain(input))))
}

/// Returns the decompressed bytes of `input`.
pub fn decompress<'a>(input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let (compression, input) = sniff(input)?;
    Ok(match compression {
        Compression::Plain => Box::new(input),
        // Layers with several gzip members are common (pigz, estargz).
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
        Compression::Zstd => Box::new(zstd::Decoder::with_buffer(input)?),
        // Parallel compressors write several streams in these formats, too (pixz, pbzip2).
        Compression::Xz => Box::new(lzma_rust2::XzReader::new_mem_limit(input, true, XZ_MEMORY_KIB)),
        Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(input)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;
    use std::process::{Command, Stdio};

    /// Returns the output of an installed compressor.
    fn packed(command: &[&str], text: &[u8]) -> Vec<u8> {
        let mut child = Command::new(command[0])
            .args(&command[1..])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{} is needed by this test: {error}", command[0]));
        let mut stdin = child.stdin.take().unwrap();
        let output = std::thread::scope(|scope| {
            scope.spawn(move || stdin.write_all(text).unwrap());
            child.wait_with_output().unwrap()
        });
        assert!(output.status.success());
        output.stdout
    }

    fn unpacked(packed: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        decompress(packed)?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn every_compression_gives_the_same_bytes() {
        let text = b"the same bytes".repeat(10_000);
        let commands: [&[&str]; 8] = [
            &["cat"],
            &["gzip"],
            &["xz"],
            &["xz", "-9e", "--check=sha256"],
            &["xz", "--block-size=9000", "--check=crc32"],
            &["xz", "--x86", "--lzma2=preset=6", "--check=none"],
            &["bzip2"],
            &["bzip2", "-1"],
        ];
        let all = commands.iter().map(|command| (format!("{command:?}"), packed(command, &text)));
        let zstd = zstd::encode_all(&text[..], 1).unwrap();
        let skippable = [&b"\x50\x2a\x4d\x18\x04\0\0\0size"[..], &zstd].concat();
        for (name, one) in all.chain([("zstd".to_owned(), zstd), ("pzstd".to_owned(), skippable)]) {
            assert!(unpacked(&one).unwrap() == text, "{name}");
            // Parallel compressors write several streams one after the other.
            assert!(
                unpacked(&[one.clone(), one].concat()).unwrap() == [&text[..], &text].concat(),
                "{name} twice"
            );
        }
        for command in commands {
            assert_eq!(unpacked(&packed(command, b"")).unwrap(), b"", "{command:?}");
        }
        assert_eq!(unpacked(b"BZh9.txt, the name of a file").unwrap(), b"BZh9.txt, the name of a file");
    }

    #[test]
    fn refuses_xz_dictionaries_above_the_memory_limit() {
        assert!(unpacked(&packed(&["xz", "--lzma2=dict=128MiB"], b"small")).is_ok());
        let error = unpacked(&packed(&["xz", "--lzma2=dict=256MiB"], b"small")).unwrap_err();
        assert!(error.to_string().contains("mem"), "{error}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

        /// Damaged or truncated streams cause an error or other bytes, never a panic or an endless loop.
        #[test]
        fn damaged_streams_end(
            which in 0_usize..2,
            damage in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..4),
            cut in any::<proptest::sample::Index>(),
        ) {
            static PACKED: std::sync::OnceLock<[Vec<u8>; 2]> = std::sync::OnceLock::new();
            let text: Vec<u8> = (0..20_000_u32).flat_map(|n| (n / 7).to_string().into_bytes()).collect();
            let good = PACKED.get_or_init(|| [packed(&["xz"], &text), packed(&["bzip2"], &text)]);
            let mut bytes = good[which].clone();
            for (at, value) in &damage {
                let at = at.index(bytes.len());
                bytes[at] = *value;
            }
            let most = 4 << 20;
            let read = |bytes: &[u8]| -> io::Result<u64> {
                io::copy(&mut decompress(bytes)?.take(most), &mut io::sink())
            };
            let _ = read(&bytes);
            let cut = cut.index(good[which].len());
            // A stream that is truncated within its signature is treated as uncompressed.
            if cut >= 10 {
                prop_assert!(read(&good[which][..cut]).is_err(), "cut at {}", cut);
            }
        }
    }
}
