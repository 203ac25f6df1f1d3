//! An answer that may take hours. The handler returns it at once, so that the router's memory is free while the request waits.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;

use crate::mutex::Mutex;

#[derive(Clone)]
pub(super) struct Later(Arc<Mutex<Option<BoxFuture<'static, Response>>>>);

impl Later {
    pub(super) fn new(answer: impl Future<Output: IntoResponse> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::pin(async { answer.await.into_response() })))))
    }
}

impl IntoResponse for Later {
    fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(self);
        response
    }
}

/// The real answer.
pub(super) fn of(response: Response) -> BoxFuture<'static, Response> {
    let later = response.extensions().get().and_then(|Later(later)| later.lock().take());
    later.unwrap_or_else(|| Box::pin(std::future::ready(response)))
}
