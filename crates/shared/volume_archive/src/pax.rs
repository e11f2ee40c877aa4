//! Writes the records of PAX extended headers: `length key=value\n`, where the length includes itself.

use crate::entry::{Time, Xattr};

const XATTR: &[u8] = b"SCHILY.xattr.";

/// Adds a record to an extended header.
pub(super) fn add(records: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    // Space, equals sign and newline.
    let rest = key.len() + value.len() + 3;
    let mut length = rest;
    while length != rest + length.to_string().len() {
        length = rest + length.to_string().len();
    }
    records.extend([length.to_string().as_bytes(), b" ", key, b"=", value, b"\n"].concat());
}

pub(super) fn add_xattr(records: &mut Vec<u8>, xattr: &Xattr) {
    let mut key = XATTR.to_vec();
    for byte in &xattr.name {
        match byte {
            // An equals sign would end the key. GNU tar writes both like this.
            b'=' | b'%' => key.extend(format!("%{byte:02X}").as_bytes()),
            byte => key.push(*byte),
        }
    }
    add(records, &key, &xattr.value);
}

/// Formats a time like `12.500000000`. The fraction of a time before 1970 counts away from zero.
pub(super) fn time(time: Time) -> String {
    match time {
        Time { seconds: -1, nanoseconds: 1.. } => format!("-0.{:09}", 1_000_000_000 - time.nanoseconds),
        Time { seconds: ..0, nanoseconds: 1.. } => {
            format!("{}.{:09}", time.seconds + 1, 1_000_000_000 - time.nanoseconds)
        }
        _ => format!("{}.{:09}", time.seconds, time.nanoseconds),
    }
}

/// Reverses the escapes of [`add_xattr`].
pub(super) fn decode_xattr_name(name: &[u8]) -> Vec<u8> {
    let text = name.split_inclusive(|byte| *byte == b'%').collect::<Vec<_>>();
    let mut decoded = Vec::new();
    for (number, part) in text.iter().enumerate() {
        let after_percent = number > 0;
        let (replaced, rest) = match part {
            [b'3', b'D', rest @ ..] if after_percent => (b'=', rest),
            [b'2', b'5', rest @ ..] if after_percent => (b'%', rest),
            _ => {
                decoded.extend(*part);
                continue;
            }
        };
        decoded.pop();
        decoded.push(replaced);
        decoded.extend(rest);
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;

    /// Returns the entry of an empty file with these records; `None` if they are refused.
    fn read(records: &[u8]) -> Option<Entry> {
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, data) in [(tar::EntryType::XHeader, records), (tar::EntryType::Regular, b"")] {
            let mut header = tar::Header::new_ustar();
            header.set_entry_type(kind);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(data.len() as u64);
            archive.append_data(&mut header, "file", data).unwrap();
        }
        let bytes = archive.into_inner().unwrap();
        let mut members = tarball::Members::new(&bytes[..], tarball::Rules::Backup);
        Some(crate::read::next_member(&mut members).ok()??.entry)
    }

    #[test]
    fn records_survive_writing_and_reading() {
        let mut bytes = Vec::new();
        let long = vec![b'\n'; 96];
        let xattrs: Vec<Xattr> = [&b"user.a=%3D%b%"[..], b"security.capability", b"%"]
            .map(|name| Xattr { name: name.to_vec(), value: b"1\n9 path=x\n\0\xff".to_vec() })
            .into();
        add(&mut bytes, b"path", &long);
        xattrs.iter().for_each(|xattr| add_xattr(&mut bytes, xattr));
        let entry = read(&bytes).unwrap();
        assert_eq!((entry.path, entry.attributes.xattrs), (long, xattrs));
        assert!(read(b"11 size=-1\n").is_none());
    }

    #[test]
    fn times_survive_writing_and_reading() {
        for (seconds, nanoseconds, text) in [
            (12, 5, "12.000000005"),
            (0, 0, "0.000000000"),
            (-1, 999_999_999, "-0.000000001"),
            (-1, 0, "-1.000000000"),
            (-2, 500_000_000, "-1.500000000"),
        ] {
            let value = Time { seconds, nanoseconds };
            assert_eq!(time(value), text);
            let mut bytes = Vec::new();
            add(&mut bytes, b"mtime", text.as_bytes());
            assert_eq!(read(&bytes).unwrap().attributes.mtime, value);
        }
    }
}
