//! HTTP/2 clients, and gRPC.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Request, Response,
    body::{Frame, Incoming},
    client::conn::http2::{SendRequest, handshake},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};

use proxy::Limits;
use tokio::{net::TcpStream, runtime::Runtime};

use crate::{
    setup::Setup,
    wire::{BEATABLE, PATIENCE, eventually},
};

fn connect<B>(runtime: &Runtime, setup: &Setup) -> SendRequest<B>
where
    B: hyper::body::Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    runtime.block_on(async {
        let stream = TokioIo::new(TcpStream::connect(setup.http).await.unwrap());
        let (sender, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        sender
    })
}

fn wait<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(async { tokio::time::timeout(PATIENCE, future).await.unwrap() })
}

#[test]
fn an_http1_replica_gets_the_host_one_cookie_header_and_a_length() {
    let (setup, runtime) = (Setup::new(), Runtime::new().unwrap());
    let request = Request::post("http://shop.test:8080/a?b").header("cookie", "a=1").header("cookie", "b=2");
    let mut sender = connect(&runtime, &setup);
    let response = sender.send_request(request.body(Full::from("order")).unwrap());
    let mut replica = setup.accept(1);
    let (head, body) = replica.message();
    assert_eq!((head.line(), body.as_str()), ("POST /a?b HTTP/1.1", "order"));
    assert_eq!([head.get("host"), head.get("cookie")], [Some("shop.test:8080"), Some("a=1; b=2")]);
    replica.send("HTTP/1.1 200 OK\nKeep-Alive: timeout=5\nTransfer-Encoding: chunked\n\n2\nok\n0\n\n");
    let response = wait(&runtime, response).unwrap();
    assert_eq!(wait(&runtime, response.collect()).unwrap().to_bytes(), "ok");
}

#[test]
fn grpc_streams_in_both_directions_with_trailers() {
    let (mut setup, runtime) = (Setup::new(), Runtime::new().unwrap());
    let (frames, mut queue) = tokio::sync::mpsc::unbounded_channel::<Frame<Bytes>>();
    let body =
        StreamBody::new(futures_util::stream::poll_fn(move |cx| queue.poll_recv(cx).map(|it| it.map(Ok))));
    let request = Request::post("http://shop.test/Echo").header("content-type", "application/grpc");
    let mut sender = connect(&runtime, &setup);
    let response = sender.send_request(request.body(body).unwrap());
    let socket = setup.accept(1).0.into_inner();
    socket.set_nonblocking(true).unwrap();
    let replica = runtime.spawn(async {
        let echo = service_fn(|request: Request<Incoming>| async move {
            assert_eq!(
                (request.uri().host(), &request.headers()["te"]),
                (Some("shop.test"), &"trailers".parse().unwrap())
            );
            Ok::<_, Infallible>(Response::new(request.into_body()))
        });
        let io = TokioIo::new(TcpStream::from_std(socket).unwrap());
        hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(io, echo).await
    });
    let mut body = wait(&runtime, response).unwrap().into_body();
    setup.set_ready(&[]);
    let mut echo = |frame| {
        frames.send(frame).unwrap();
        wait(&runtime, body.frame()).unwrap().unwrap()
    };
    assert_eq!(echo(Frame::data("one".into())).into_data().unwrap(), "one");
    assert_eq!(setup.proxy.draining().len(), 1);
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 13.into())]);
    assert_eq!(echo(Frame::trailers(trailers.clone())).into_trailers().unwrap(), trailers);
    eventually(0, || setup.proxy.draining().len());
    eventually(true, || replica.is_finished());
    setup.expect_responses(&[(1, 1, 1)]);
}

#[test]
fn a_retiring_proxy_sends_goaway_and_finishes_running_streams() {
    let (setup, runtime) = (Setup::new(), Runtime::new().unwrap());
    let (mut busy, idle) = (connect(&runtime, &setup), connect::<Full<Bytes>>(&runtime, &setup));
    let response = busy.send_request(Request::post("http://shop.test/").body(Full::from("order")).unwrap());
    let mut replica = setup.accept(1);
    eventually(2, || setup.proxy.status().connections);
    let proxy = setup.proxy.clone();
    let retiring = std::thread::spawn(move || proxy.retire(PATIENCE * 10));
    eventually(true, || idle.is_closed());
    replica.serve();
    assert_eq!(wait(&runtime, response).unwrap().status(), 200);
    eventually(true, || retiring.is_finished());
}

#[test]
fn idle_connections_are_closed_and_running_requests_are_not() {
    let limits = Limits { keep_alive: BEATABLE, ..Limits::default() };
    let (setup, runtime) = (Setup::with(1, limits), Runtime::new().unwrap());
    let mut busy = connect(&runtime, &setup);
    let response = busy.send_request(Request::get("http://shop.test/").body(Full::default()).unwrap());
    let mut replica = setup.accept(1);
    let idle = connect::<Full<Bytes>>(&runtime, &setup);
    eventually(true, || idle.is_closed());
    replica.serve();
    assert_eq!(wait(&runtime, response).unwrap().status(), 200);
    eventually(true, || busy.is_closed());
}
