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
        #[tonic::async_trait]
        impl $service for $name {
            $(async fn $read(&self, request: Request<$query>) -> Answer<$answer> {
                let asked = self.authorizer.read(request)?;
                self.$reader(asked).await.map(Response::new)
            })*

            $(async fn $write(&self, request: Request<$change>) -> Answer<$result> {
                let (asked, write) = self.authorizer.write(request)?;
                write.finish(self.$writer(asked).await)
            })*

            $($others)*
        }
    };
}
pub(crate) use authorized_calls;
