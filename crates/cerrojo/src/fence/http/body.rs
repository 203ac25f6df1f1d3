//! The body of requests and answers on both sides of the layer.

use std::{
    error::Error as StdError,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use http_body_util::{BodyExt, combinators::UnsyncBoxBody};

use crate::clock;

pub(super) type BoxError = Box<dyn StdError + Send + Sync>;

/// A body that the layer has read whole, or one that it passes on as it comes.
#[derive(Debug)]
pub struct Body(Content);

#[derive(Debug)]
enum Content {
    Whole { data: Bytes, trailers: Option<HeaderMap> },
    Stream(UnsyncBoxBody<Bytes, BoxError>),
}

/// Why a body was not read whole.
pub(super) enum Unread {
    TooLarge,
    Broken(BoxError),
}

impl Body {
    pub(super) fn of<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(Content::Stream(body.map_err(Into::into).boxed_unsync()))
    }

    pub(super) fn whole(data: Vec<u8>, trailers: Option<HeaderMap>) -> Self {
        Self(Content::Whole { data: data.into(), trailers })
    }

    /// Returns a copy in memory. A body counts as broken if no part of it comes for `silence_max`.
    pub(super) async fn read(
        &mut self,
        bytes_max: usize,
        silence_max: Duration,
    ) -> Result<Self, Unread> {
        let (mut data, mut trailers) = (Vec::new(), None);
        let silent = |elapsed: clock::Elapsed| Unread::Broken(elapsed.into());
        while let Some(frame) = clock::within(silence_max, self.frame()).await.map_err(silent)? {
            match frame.map_err(Unread::Broken)?.into_data() {
                Ok(more) if more.len() > bytes_max - data.len() => return Err(Unread::TooLarge),
                Ok(more) => data.extend_from_slice(&more),
                Err(other) => trailers = other.into_trailers().ok(),
            }
        }
        Ok(Self::whole(data, trailers))
    }

    /// Reads to the end, and keeps nothing.
    pub(super) async fn discard(&mut self) -> Result<(), BoxError> {
        while self.frame().await.transpose()?.is_some() {}
        Ok(())
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = match &mut self.0 {
            Content::Stream(stream) => return Pin::new(stream).poll_frame(context),
            Content::Whole { data, trailers } if data.is_empty() => {
                trailers.take().map(Frame::trailers)
            }
            Content::Whole { data, .. } => Some(Frame::data(std::mem::take(data))),
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Content::Stream(stream) => stream.is_end_stream(),
            Content::Whole { data, trailers } => data.is_empty() && trailers.is_none(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Content::Stream(stream) => stream.size_hint(),
            Content::Whole { data, trailers: None } => SizeHint::with_exact(data.len() as u64),
            // With a known length, HTTP/1.1 could not send the trailers.
            Content::Whole { .. } => SizeHint::default(),
        }
    }
}
