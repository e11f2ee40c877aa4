//! Lower-case hexadecimal encoding, as `sha256sum` and `openssl` print it, for pins, secrets and key files.

/// Appends two digits per byte. Reserves the space first, so that no part of a secret remains in a reallocated buffer.
pub(crate) fn write(bytes: &[u8], out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.reserve(bytes.len() * 2);
    for byte in bytes {
        out.push(char::from(DIGITS[usize::from(byte >> 4)]));
        out.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
}

/// Decodes exactly `N` bytes. Returns `None` for any other length and for upper-case digits.
pub(crate) fn read<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digits = text.as_bytes();
    if digits.len() != 2 * N {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
        *byte = pair_value(pair)?;
    }
    Some(bytes)
}

/// Decodes any number of bytes. Not for secrets: the growing vector leaves copies in memory.
pub(crate) fn read_all(text: &str) -> Option<Vec<u8>> {
    text.as_bytes().chunks(2).map(pair_value).collect()
}

/// Decodes a UTF-8 text of any length except 0.
pub(crate) fn read_text(text: &str) -> Option<String> {
    String::from_utf8(read_all(text)?).ok().filter(|text| !text.is_empty())
}

fn pair_value(pair: &[u8]) -> Option<u8> {
    let &[high, low] = pair else { return None };
    Some(digit(high)? << 4 | digit(low)?)
}

fn digit(letter: u8) -> Option<u8> {
    match letter {
        b'0'..=b'9' => Some(letter - b'0'),
        b'a'..=b'f' => Some(letter - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_only_lower_case_digits_of_the_expected_length() {
        let mut text = String::new();
        write(&[0, 0x7f, 0xff], &mut text);
        assert_eq!(text, "007fff");
        assert_eq!(read(&text), Some([0, 0x7f, 0xff]));
        for bad in ["", "007f", "007FFF", "007ff", "007fffff", "00 fff"] {
            assert_eq!(read::<3>(bad), None, "{bad:?}");
        }
        assert_eq!(read_all(&text), Some(vec![0, 0x7f, 0xff]));
        for bad in ["0", "007", "0g", "00FF"] {
            assert_eq!(read_all(bad), None, "{bad:?}");
        }
    }
}
