//! The Unix socket of a server: which processes may listen and connect.

use std::{
    fs::{self, Permissions},
    io::{ErrorKind, Read, Write},
    os::unix::{
        fs::PermissionsExt,
        net::{UnixListener, UnixStream},
    },
    path::Path,
    thread,
};

use crate::fixture::{Home, Server, generations};

const NOBODY: u32 = 65_534;

/// Connects as another user, and returns the answer. Only the thread changes its user.
fn as_nobody(socket: &Path) -> std::io::Result<Vec<u8>> {
    let socket = socket.to_owned();
    let connect = move || {
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(NOBODY))?;
        let mut stream = UnixStream::connect(&socket)?;
        // Every HTTP/2 connection begins with this.
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        Ok(answer)
    };
    thread::spawn(connect).join().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_root_may_connect() {
    let server = Server::start().await;
    let socket = &server.home.socket;
    fs::set_permissions(socket.parent().unwrap(), Permissions::from_mode(0o755)).unwrap();
    assert_eq!(fs::metadata(socket).unwrap().permissions().mode() & 0o777, 0o600);
    let refused = as_nobody(socket).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied);

    // Wider permissions of the socket give no access, because the server checks the user.
    fs::set_permissions(socket, Permissions::from_mode(0o666)).unwrap();
    match as_nobody(socket) {
        Ok(answer) => assert_eq!(answer, b"", "the server answers another user"),
        Err(error) => {
            assert!(matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset), "{error}")
        }
    }
    assert!(generations(&mut server.control().await).await.is_empty(), "root is served");
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_a_socket_that_another_server_listens_on() {
    let server = Server::start().await;
    let mut other = Home::new();
    other.socket.clone_from(&server.home.socket);
    let refused = server::run(other.config(), std::future::pending()).await.unwrap_err();
    let server::Error::Listen { path, source } = &refused else { panic!("{refused:?}") };
    assert_eq!(path, &server.home.socket);
    assert!(source.to_string().contains("another server listens there"), "{source}");
    assert!(generations(&mut server.control().await).await.is_empty(), "the first goes on");

    // The refused server left nothing behind, so it can start once the first has stopped.
    let _first = server.stop().await;
    let second = Server::start_in(other).await;
    assert!(generations(&mut second.control().await).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_the_socket_of_a_crashed_server() {
    let home = Home::new();
    drop(UnixListener::bind(&home.socket).unwrap());
    assert!(home.socket.exists());
    let server = Server::start_in(home).await;
    assert!(generations(&mut server.control().await).await.is_empty());
    let home = server.stop().await;
    assert!(!home.socket.exists(), "a stopped server removes its socket");
}

#[tokio::test(flavor = "multi_thread")]
async fn does_not_replace_a_file_that_is_not_a_socket() {
    let home = Home::new();
    fs::write(&home.socket, "precious").unwrap();
    let refused = server::run(home.config(), std::future::pending()).await.unwrap_err();
    assert!(matches!(refused, server::Error::Listen { .. }), "{refused:?}");
    assert_eq!(fs::read_to_string(&home.socket).unwrap(), "precious");
}

#[tokio::test(flavor = "multi_thread")]
async fn does_not_remove_the_socket_of_another_process() {
    let server = Server::start().await;
    fs::remove_file(&server.home.socket).unwrap();
    let _other = UnixListener::bind(&server.home.socket).unwrap();
    let home = server.stop().await;
    assert!(home.socket.exists(), "it was not this server's");
}
