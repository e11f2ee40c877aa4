//! Middleware between a connection and a gRPC service. It can reject or forward a request before its body is read.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use tonic::{
    Status,
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

type Request = http::Request<Body>;
type Response = http::Response<Body>;

/// A gRPC service: one that tonic generated, or a wrapped one.
pub(crate) trait Inner:
    Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static
{
    /// Calls the service. The response may be an error status.
    fn answer(mut self, request: Request) -> impl Future<Output = Response> + Send {
        async move {
            match self.call(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            }
        }
    }
}

impl<S> Inner for S where
    S: Service<Request, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static
{
}

pub(crate) trait Middleware: Clone + Send + 'static {
    /// Handles a request: passes it to `inner`, rejects it, or has another server answer it.
    fn handle<S: Inner>(
        self,
        request: Request,
        inner: S,
    ) -> impl Future<Output = Result<Response, Status>> + Send;

    fn wrap<S>(&self, inner: S) -> Wrapped<S, Self> {
        Wrapped { inner, middleware: self.clone() }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Wrapped<S, M> {
    inner: S,
    middleware: M,
}

impl<S: NamedService, M> NamedService for Wrapped<S, M> {
    const NAME: &'static str = S::NAME;
}

impl<S: Inner, M: Middleware> Service<Request> for Wrapped<S, M> {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // Call the instance that `poll_ready` has prepared; a new clone may not be ready.
        let waiting = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, waiting);
        let handled = self.middleware.clone().handle(request, inner);
        Box::pin(async move { Ok(handled.await.unwrap_or_else(Status::into_http)) })
    }
}
