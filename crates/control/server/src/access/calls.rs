//! Implements a gRPC service of users from a table of its calls.

/// Each line of `reads` and `writes` is `call(request) -> response = handler`. The call is authorized, and the handler gets
/// the [`super::Authorized`] request. Writes are also recorded in the audit log. `others` contains the remaining items.
macro_rules! authorized_calls {
    (
        impl $service:path => $name:ident;
        reads { $($read:ident($query:ty) -> $answer:ty = $reader:ident;)* }
        writes { $($write:ident($change:ty) -> $result:ty = $writer:ident;)* }
        others { $($others:tt)* }
    ) => {
        impl $name {
            /// Returns the service with an event loop that handles all requests on behalf of the caller.
            fn acting_for<M>(&self, asked: &$crate::access::Authorized<M>) -> $name {
                $name { event_loop: self.event_loop.on_behalf_of(asked.requester().clone()), ..self.clone() }
            }
        }

        #[tonic::async_trait]
        impl $service for $name {
            $(async fn $read(&self, request: Request<$query>) -> Answer<$answer> {
                let asked = self.authorizer.read(request)?;
                self.$reader(asked).await.map(Response::new)
            })*

            $(async fn $write(&self, request: Request<$change>) -> Answer<$result> {
                let (asked, write) = self.authorizer.write(request)?;
                write.finish(self.acting_for(&asked).$writer(asked).await)
            })*

            $($others)*
        }
    };
}
pub(crate) use authorized_calls;
