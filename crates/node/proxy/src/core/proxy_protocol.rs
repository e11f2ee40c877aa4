//! The parser of the header with which a load balancer names its client: HAProxy's PROXY protocol, versions 1 and 2.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const TEXT_SIGNATURE: &[u8] = b"PROXY ";
const MAX_TEXT_BYTES: usize = 107;
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The limit of a header with all its extensions.
const MAX_BINARY_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    Incomplete,
    Invalid,
    /// The client is `None` for the balancer's own connections, such as health checks.
    Header {
        length: usize,
        client: Option<IpAddr>,
    },
}

/// Parses the first bytes of a connection.
pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let agrees = |signature: &[u8]| bytes.iter().zip(signature).all(|(given, expected)| given == expected);
    if agrees(BINARY_SIGNATURE) {
        binary(bytes)
    } else if agrees(TEXT_SIGNATURE) {
        match bytes.iter().take(MAX_TEXT_BYTES).position(|byte| *byte == b'\n') {
            Some(end) => text(&bytes[..=end]).unwrap_or(Parsed::Invalid),
            None if bytes.len() < MAX_TEXT_BYTES => Parsed::Incomplete,
            None => Parsed::Invalid,
        }
    } else {
        Parsed::Invalid
    }
}

fn text(line: &[u8]) -> Option<Parsed> {
    let words: Vec<&str> = str::from_utf8(line).ok()?.strip_suffix("\r\n")?.split(' ').collect();
    let client = match words[1..] {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address =
                |text: &str| text.parse().ok().filter(|it: &IpAddr| it.is_ipv4() == (family == "TCP4"));
            source_port.parse::<u16>().and(destination_port.parse::<u16>()).ok()?;
            Some(address(destination).and(address(source))?.to_canonical())
        }
        _ => return None,
    };
    Some(Parsed::Header { length: line.len(), client })
}

fn binary(bytes: &[u8]) -> Parsed {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    let Some(&[command, family, high, low]) = bytes.get(12..16) else { return Parsed::Incomplete };
    let length = 16 + usize::from(u16::from_be_bytes([high, low]));
    if length > MAX_BINARY_BYTES {
        return Parsed::Invalid;
    }
    let Some(addresses) = bytes.get(16..length) else { return Parsed::Incomplete };
    let client = match (command, family, addresses.len()) {
        (LOCAL, _, _) | (PROXY, 0x00 | 0x31, _) => None,
        (PROXY, 0x11, 12..) => addresses.first_chunk().map(|octets| Ipv4Addr::from_octets(*octets).into()),
        (PROXY, 0x21, 36..) => {
            addresses.first_chunk().map(|octets| Ipv6Addr::from_octets(*octets).to_canonical())
        }
        _ => return Parsed::Invalid,
    };
    Parsed::Header { length, client }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::testing::seeded;

    fn samples() -> Vec<(Vec<u8>, Option<&'static str>)> {
        let binary = |rest: &[&[u8]]| [BINARY_SIGNATURE, &rest.concat()].concat();
        vec![
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 4711 443\r\n".to_vec(), Some("192.0.2.1")),
            (b"PROXY TCP6 ::ffff:192.0.2.1 ::1 4711 443\r\n".to_vec(), Some("192.0.2.1")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(&[&[0x21, 0x11, 0, 15, 192, 0, 2, 1], &[0; 8], &[4, 0, 0]]), Some("192.0.2.1")),
            (binary(&[&[0x21, 0x21, 0, 36, 0x20, 1, 0xd, 0xb8], &[0; 32]]), Some("2001:db8::")),
            (binary(&[&[0x20, 0, 0, 0]]), None),
        ]
    }

    #[test]
    fn reads_both_versions_and_waits_for_their_ends() {
        for (header, client) in samples() {
            let client = client.map(|client| client.parse().unwrap());
            assert_eq!(
                parse(&[&header[..], b"GET"].concat()),
                Parsed::Header { length: header.len(), client }
            );
            assert!((0..header.len()).all(|length| parse(&header[..length]) == Parsed::Incomplete));
        }
    }

    #[test]
    fn refuses_everything_else() {
        let short = [BINARY_SIGNATURE, &[0x21, 0x11, 0, 4, 192, 0, 2, 1]].concat();
        let endless = [TEXT_SIGNATURE, &[b'x'; 101]].concat();
        for bad in [
            &b"GET /"[..],
            b"PROXY TCP4 ::1 ::1 1 1\r\n",
            b"PROXY UNKNOWN\n",
            b"PROXY \r\n",
            &short,
            &endless,
        ] {
            assert_eq!(parse(bad), Parsed::Invalid, "{}", bad.escape_ascii());
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn the_result_for_a_damaged_header_does_not_depend_on_later_bytes(
            (mut bytes, _) in proptest::sample::select(samples()),
            changes: [(prop::sample::Index, u8); 2],
            later: Vec<u8>,
        ) {
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            let first = parse(&bytes);
            if let Parsed::Header { length, .. } = first {
                prop_assert_eq!(parse(&bytes[..length]), first);
            }
            let second = parse(&[bytes, later].concat());
            prop_assert!(first == Parsed::Incomplete || first == second);
        }
    }
}
