//! Reads PAX extended headers of tar archives: records of the form `length key=value\n`, where the length includes
//! itself. Source: POSIX, pax, "Extended Header".

/// Returns the key and the value of each record. The last item is `None` if a record is malformed.
pub(crate) fn records(mut bytes: &[u8]) -> impl Iterator<Item = Option<(&[u8], &[u8])>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let Some((key, value, rest)) = split_record(bytes) else {
            bytes = &[];
            return Some(None);
        };
        bytes = rest;
        Some(Some((key, value)))
    })
}

/// Returns the key, the value and the remaining records.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let space = bytes.iter().position(|byte| *byte == b' ')?;
    let length = usize::try_from(number(&bytes[..space])?).ok()?;
    let (record, rest) = bytes.split_at_checked(length)?;
    let record = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = record.iter().position(|byte| *byte == b'=')?;
    Some((&record[..equals], &record[equals + 1..], rest))
}

/// Parses digits only, without a sign or spaces.
pub(crate) fn number(bytes: &[u8]) -> Option<u64> {
    let is_number = !bytes.is_empty() && bytes.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(bytes).ok().filter(|_| is_number)?.parse().ok()
}

/// Parses seconds with an optional fraction, such as `1350244992.023960108` or `-1.5`. Returns seconds and nanoseconds.
pub(crate) fn time(bytes: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain(std::iter::repeat('0')).take(9).collect();
    let (seconds, nanoseconds) =
        (whole.parse::<i64>().ok()?, u32::try_from(number(digits.as_bytes())?).ok()?);
    // The fraction of a time before 1970 counts away from zero, whereas a timespec always counts up.
    if whole.starts_with('-') && nanoseconds > 0 {
        return Some((seconds.checked_sub(1)?, 1_000_000_000 - nanoseconds));
    }
    Some((seconds, nanoseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_values_keep_their_newlines() {
        let read: Vec<_> = records(b"31 SCHILY.xattr.user.a=x\ny=1\nz\n12 path=a\nb\n").collect();
        let expected = [(&b"SCHILY.xattr.user.a"[..], &b"x\ny=1\nz"[..]), (b"path", b"a\nb")];
        assert_eq!(read, expected.map(Some));
    }

    #[test]
    fn a_malformed_record_ends_the_list() {
        for text in ["9 path=a", "x path=a\n", "99 path=a\n", "9 path a\n", "0 path=a\n"] {
            let bytes = format!("12 path=a\nb\n{text}");
            let read: Vec<_> = records(bytes.as_bytes()).collect();
            assert_eq!(read, [Some((&b"path"[..], &b"a\nb"[..])), None], "{text:?}");
        }
        assert_eq!(number(b"-1"), None);
    }

    #[test]
    fn times_can_have_fractions_and_signs() {
        for (text, expected) in [
            ("12", Some((12, 0))),
            ("12.5", Some((12, 500_000_000))),
            ("12.0239601081", Some((12, 23_960_108))),
            ("-1.5", Some((-2, 500_000_000))),
            ("-0.000000001", Some((-1, 999_999_999))),
            ("1.x", None),
            ("", None),
        ] {
            assert_eq!(time(text.as_bytes()), expected, "{text:?}");
        }
    }
}
