//! The name servers in a `resolv.conf`, and the options that say how to ask them. Source of the defaults and limits:
//! resolv.conf(5).

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    time::Duration,
};

pub const DNS_PORT: u16 = 53;
const MAX_SERVERS: usize = 3;
const MAX_TIMEOUT_S: u64 = 30;
const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    /// The servers in the order in which they are asked.
    pub servers: Vec<SocketAddr>,
    /// The time that one server has for its answer.
    pub timeout: Duration,
    /// How many times the list of servers is tried.
    pub attempts: usize,
    /// Whether each query starts with another server.
    pub rotate: bool,
    /// Whether queries are sent over TCP (`use-vc`).
    pub use_tcp: bool,
}

impl ResolvConf {
    /// Reads the file, and ignores lines and options that it does not understand. Without `nameserver` lines, the server
    /// is that of the local machine.
    ///
    /// An address can have a port, as in `192.0.2.1#5353`. `interface_index` returns the index of a network link, for
    /// link-local addresses such as `fe80::1%eth0`.
    pub fn parse(text: &str, interface_index: impl Fn(&str) -> Option<u32>) -> ResolvConf {
        let mut conf = ResolvConf {
            servers: Vec::new(),
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotate: false,
            use_tcp: false,
        };
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") if conf.servers.len() < MAX_SERVERS => {
                    let server = words.next().and_then(|word| name_server(word, &interface_index));
                    conf.servers.extend(server.filter(|server| !conf.servers.contains(server)));
                }
                Some("options") => words.for_each(|option| conf.set(option)),
                _ => {}
            }
        }
        if conf.servers.is_empty() {
            conf.servers.push((Ipv4Addr::LOCALHOST, DNS_PORT).into());
        }
        conf
    }

    fn set(&mut self, option: &str) {
        match option.split_once(':') {
            Some(("timeout", value)) => {
                if let Ok(seconds) = value.parse::<u64>() {
                    self.timeout = Duration::from_secs(seconds.clamp(1, MAX_TIMEOUT_S));
                }
            }
            Some(("attempts", value)) => {
                if let Ok(count) = value.parse::<usize>() {
                    self.attempts = count.clamp(1, MAX_ATTEMPTS);
                }
            }
            None if option == "rotate" => self.rotate = true,
            None if option == "use-vc" => self.use_tcp = true,
            _ => {}
        }
    }
}

fn name_server(word: &str, interface_index: impl Fn(&str) -> Option<u32>) -> Option<SocketAddr> {
    let (address, port) = match word.split_once('#') {
        Some((address, port)) => (address, port.parse().ok().filter(|&port| port != 0)?),
        None => (word, DNS_PORT),
    };
    let Some((address, link)) = address.split_once('%') else {
        return Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, port));
    };
    let scope = link.parse().ok().or_else(|| interface_index(link))?;
    Some(SocketAddrV6::new(address.parse::<Ipv6Addr>().ok()?, port, 0, scope).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_server_lines_are_read() {
        let check = |text: &str, expected: &[&str]| {
            let servers = ResolvConf::parse(text, |link| (link == "eth0").then_some(3)).servers;
            assert_eq!(servers.iter().map(SocketAddr::to_string).collect::<Vec<_>>(), expected, "{text}");
        };
        let local = ["127.0.0.1:53"];
        check("", &local);
        check("search example.com\noptions ndots:2\n# nameserver 192.0.2.9\n;nameserver 192.0.2.9\n", &local);
        check(
            "nameserver 192.0.2.1\n\tnameserver\t2001:db8::1 # office\n",
            &["192.0.2.1:53", "[2001:db8::1]:53"],
        );
        check("nameserver 192.0.2.1\r\nnameserver 192.0.2.1\r\n", &["192.0.2.1:53"]);
        check("nameserver 127.0.0.1#5353\nnameserver ::1#54", &["127.0.0.1:5353", "[::1]:54"]);
        check("nameserver fe80::1%eth0\nnameserver fe80::2%7", &["[fe80::1%3]:53", "[fe80::2%7]:53"]);
        check("nameserver fe80::1%wlan0\nnameserver 192.0.2.1%eth0", &local);
        check("nameserver\nnameserver example.com\nnameserver 192.0.2.1#0\nnameservers 192.0.2.1", &local);
        check(
            "nameserver ::1\nnameserver ::2\nnameserver ::3\nnameserver ::4",
            &["[::1]:53", "[::2]:53", "[::3]:53"],
        );
    }

    #[test]
    fn options_are_read_and_limited() {
        for (text, expected) in [
            ("", (5, 2, false, false)),
            ("options ndots:2 timeout:3 rotate\noptions attempts:4 use-vc", (3, 4, true, true)),
            ("options timeout:3\noptions timeout:99 attempts:99", (30, 5, false, false)),
            ("options timeout:0 attempts:0", (1, 1, false, false)),
            ("options timeout: attempts:x # rotate\n;options use-vc", (5, 2, false, false)),
        ] {
            let conf = ResolvConf::parse(text, |_| None);
            assert_eq!(
                (conf.timeout.as_secs(), conf.attempts, conf.rotate, conf.use_tcp),
                expected,
                "{text}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_gives_usable_settings(
            text in "(nameserver (::[0-9]|[0-9.#%]{0,9})\n|options (timeout|attempts):-?[0-9]{0,25}\n|\\PC{0,9}\n){0,12}",
        ) {
            let conf = ResolvConf::parse(&text, |_| None);
            assert!((1..=MAX_SERVERS).contains(&conf.servers.len()));
            assert!((1..=MAX_TIMEOUT_S).contains(&conf.timeout.as_secs()));
            assert!((1..=MAX_ATTEMPTS).contains(&conf.attempts));
        }
    }
}
