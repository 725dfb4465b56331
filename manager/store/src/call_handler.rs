//! Binds a handler to a [`Call`], so that the compiler compares its bodies with those of the
//! clients.
//!
//! For example, `IsMember` is declared as `Msgpack(u64) => Msgpack(bool)`. Its handler is any axum
//! handler whose last argument is a `Msgpack<u64>`, and that returns a `Msgpack<bool>` or a
//! `Result` with one.

use crate::call::{Msgpack, TextBody};
use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::State,
    handler::Handler,
    routing::{MethodFilter, MethodRouter, on},
};
use swarm_protocol::{Call, call as encoding};

/// Serves the method of the call. The caller adds the result under the call's path.
pub fn bind<C: Call, T: 'static, Arguments, S: Clone + Send + Sync + 'static>(
    _: C,
    handler: impl Handler<T, S> + CallHandler<C, Arguments>,
) -> MethodRouter<S> {
    let method = MethodFilter::try_from(C::METHOD).expect("a call has a standard method");
    on(method, handler)
}

/// Adds calls to a router that checks no permission, such as that of the private socket.
pub trait CallRouter<S> {
    #[must_use]
    fn route_call<C: Call, T: 'static, Arguments>(
        self,
        call: C,
        handler: impl Handler<T, S> + CallHandler<C, Arguments>,
    ) -> Self;
}

impl<S: Clone + Send + Sync + 'static> CallRouter<S> for Router<S> {
    fn route_call<C: Call, T: 'static, Arguments>(
        self,
        call: C,
        handler: impl Handler<T, S> + CallHandler<C, Arguments>,
    ) -> Self {
        self.route(C::PATH, bind(call, handler))
    }
}

/// A function that takes the request of `C` as its last argument, and returns its response.
#[diagnostic::on_unimplemented(message = "the bodies of this handler differ from those of `{C}`")]
pub trait CallHandler<C, Arguments> {}

macro_rules! impl_call_handler {
    ($($extractor:ident),*) => {
        impl<C, F, Pending, $($extractor,)* Last> CallHandler<C, ($($extractor,)* Last,)> for F
        where
            C: Call,
            F: FnOnce($($extractor,)* Last) -> Pending,
            Last: HasBody<C::RequestEncoding, C::Request>,
            Pending: Future<Output: HasBody<C::ResponseEncoding, C::Response>>,
        {
        }
    };
}

impl_call_handler!();
impl_call_handler!(T1);
impl_call_handler!(T1, T2);
impl_call_handler!(T1, T2, T3);

/// An extractor that reads a `T` in the encoding `E`, or a response that writes one.
pub trait HasBody<E, T> {}

impl<T> HasBody<encoding::Msgpack, T> for Msgpack<T> {}
impl<T> HasBody<encoding::Json, T> for Json<T> {}
impl HasBody<encoding::Text, Bytes> for TextBody {}
impl HasBody<encoding::Empty, ()> for () {}
impl<E, T, Success: HasBody<E, T>, Failure> HasBody<E, T> for Result<Success, Failure> {}

// A handler that ends with one of these reads no body.
impl<S> HasBody<encoding::Empty, ()> for State<S> {}
impl<X> HasBody<encoding::Empty, ()> for Extension<X> {}
