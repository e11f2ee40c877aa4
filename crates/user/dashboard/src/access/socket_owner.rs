//! Finds the user at the other end of a loopback connection. Every failure gives `None`, which admits nobody.

use super::connections::Ends;

#[cfg(not(target_os = "linux"))]
pub(super) use by_lsof as of_client;

/// Reads the table of proc_net(5). Returns `None` if the client is no IPv4 socket of this network namespace.
#[cfg(target_os = "linux")]
pub(super) async fn of_client(ends: Ends) -> Option<u32> {
    let table = tokio::fs::read_to_string("/proc/net/tcp").await.ok()?;
    let (client, server) = (notation(ends.client)?, notation(ends.server)?);
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // Only established sockets count: the table shows closed ones as those of root.
        [_, local, remote, "01", _, _, _, uid, ..] if local == client && remote == server => uid.parse().ok(),
        _ => None,
    })
}

#[cfg(target_os = "linux")]
fn notation(address: std::net::SocketAddr) -> Option<String> {
    let std::net::SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

/// Asks lsof(8), which is a part of macOS. It prints a line with the user of each process, then one for each socket.
#[cfg(any(test, not(target_os = "linux")))]
pub(super) async fn by_lsof(ends: Ends) -> Option<u32> {
    let mut lsof = tokio::process::Command::new("lsof");
    lsof.env("PATH", "/usr/sbin:/usr/bin").kill_on_drop(true);
    lsof.args(["-nP", "-Fun", "-sTCP:ESTABLISHED", &format!("-iTCP:{}", ends.client.port())]);
    let listed = String::from_utf8(lsof.output().await.ok()?.stdout).ok()?;
    let (before, _) = listed.split_once(&format!("\nn{}->{}\n", ends.client, ends.server))?;
    before.lines().rev().find_map(|line| line.strip_prefix('u'))?.parse().ok()
}

#[cfg(test)]
mod needs_tools {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn lsof_names_the_user_of_the_client_only_while_it_is_connected() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let connection = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        let ends = Ends { client, server };
        assert_eq!(by_lsof(ends).await.expect("lsof is installed"), of_client(ends).await.unwrap());
        drop(connection);
        assert_eq!(by_lsof(ends).await, None);
    }
}
