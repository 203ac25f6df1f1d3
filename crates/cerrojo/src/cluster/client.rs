//! Requests to the API server, and their answers.

use std::{fmt, time::Duration};

use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode,
    body::{Body, Bytes, Incoming},
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT},
};

use super::{access::Access, connections::Connections, user::User};
use crate::net::{
    http::{date_of, last_cause, time_in},
    request::{Answer, Cause, RequestError},
    url::Parsed,
};

const BODY_BYTES_MAX: usize = 64 << 20;
/// A line of a watch has one object, and the API server takes none above 3 MiB.
const LINE_BYTES_MAX: usize = 8 << 20;
const AGENT: HeaderValue = HeaderValue::from_static(concat!("cerrojo/", env!("CARGO_PKG_VERSION")));
const JSON: HeaderValue = HeaderValue::from_static("application/json");

pub(crate) struct Client {
    connections: Connections,
    user: User,
}

/// An answer with any status.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// The server's time in the header `Date`, as a Unix timestamp.
    pub(crate) now_secs: Option<u64>,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) body: Bytes,
}

impl Client {
    /// Checks the files of the certificate authority. It connects to nothing yet.
    pub(crate) fn new(access: Access) -> Parsed<Self> {
        let Access { server, user, .. } = access;
        if let Some(trust) = server.trust.as_ref().filter(|trust| trust.authorities.is_some()) {
            trust.config(None)?;
        }
        Ok(Self { connections: Connections::to(server), user })
    }

    /// Gets the first credential. An exec plugin may need longer for that than a request is given.
    pub(crate) async fn log_in(&self) -> Answer<()> {
        self.user.credential().await.map(drop)
    }

    /// The server's URL. It has no secret.
    pub(crate) fn server(&self) -> &str {
        &self.connections.server.url
    }

    /// Sends a request once, and follows no redirect. Only after a 401, which the server has not executed, it is sent a second
    /// time with a fresh credential. The caller sets the time limit.
    ///
    /// The error is `NoAnswer` if the request may have arrived. With any other cause it was not executed.
    pub(crate) async fn send(
        &self,
        method: Method,
        path_and_query: &str,
        json: Option<Bytes>,
    ) -> Answer<Reply> {
        self.read(self.ask(method, path_and_query, json).await?).await
    }

    /// Sends a `GET` whose answer is a stream of lines, as that of a watch. An answer other than 200 is a `Reply`.
    pub(crate) async fn stream(&self, path_and_query: &str) -> Answer<Result<Lines, Reply>> {
        let answer = self.ask(Method::GET, path_and_query, None).await?;
        Ok(match answer.status() {
            StatusCode::OK => Ok(Lines::of(answer.into_body())),
            _ => Err(self.read(answer).await?),
        })
    }

    async fn ask(
        &self,
        method: Method,
        path_and_query: &str,
        json: Option<Bytes>,
    ) -> Answer<Response<Incoming>> {
        let request = self.request(method, path_and_query, json)?;
        if !self.connections.has_link() {
            self.user.reread_files();
        }
        let answer = self.attempt(request.clone()).await?;
        if answer.status() != StatusCode::UNAUTHORIZED {
            return Ok(answer);
        }
        drop(answer);
        self.attempt(request).await
    }

    async fn attempt(&self, mut request: Request<Full<Bytes>>) -> Answer<Response<Incoming>> {
        let credential = self.user.credential().await?;
        request
            .headers_mut()
            .extend(credential.authorization.clone().map(|it| (AUTHORIZATION, it)));
        let answer = self.connections.send(request, &credential.certificate).await?;
        if answer.status() == StatusCode::UNAUTHORIZED {
            self.user.discard(&credential);
        }
        Ok(answer)
    }

    fn request(
        &self,
        method: Method,
        path_and_query: &str,
        json: Option<Bytes>,
    ) -> Parsed<Request<Full<Bytes>>> {
        let url = format!("{}{path_and_query}", self.server());
        let mut request = Request::builder().method(method).uri(url);
        if let Some(headers) = request.headers_mut() {
            headers.clone_from(&self.user.impersonation);
            headers.extend([(USER_AGENT, AGENT), (ACCEPT, JSON)]);
            headers.extend(json.as_ref().map(|_| (CONTENT_TYPE, JSON)));
        }
        let request = request.body(Full::new(json.unwrap_or_default()));
        request.map_err(|error| format!("cannot ask for {path_and_query}: {error}"))
    }

    async fn read(&self, answer: Response<Incoming>) -> Answer<Reply> {
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| {
            match error.is::<LengthLimitError>() {
                true => broken(format!("the answer of {} is longer than 64 MiB", self.server())),
                false => self.connections.no_answer(&*error),
            }
        })?;
        let (now_secs, retry_after) = (date_of(&head.headers), retry_after(&head.headers));
        Ok(Reply { status: head.status, now_secs, retry_after, body: body.to_bytes() })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.server())
    }
}

/// The API server names seconds. A gateway may name a date instead.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let header = headers.get(RETRY_AFTER)?;
    let until_date = || Some(time_in(header)?.saturating_sub(date_of(headers)?));
    let secs = header.to_str().ok()?.parse::<u32>().ok().map(u64::from).or_else(until_date);
    secs.map(Duration::from_secs)
}

fn broken(text: impl Into<String>) -> RequestError {
    RequestError::new(Cause::NoAnswer, text)
}

/// The body of an answer, line by line. Dropping it ends the request.
#[derive(Debug)]
pub(crate) struct Lines<B = Incoming> {
    body: B,
    /// The start of the next line.
    start: Vec<u8>,
    /// What has arrived after `start`.
    unread: Bytes,
}

impl<B: Body<Data = Bytes, Error: std::error::Error + 'static> + Unpin> Lines<B> {
    fn of(body: B) -> Self {
        Self { body, start: Vec::new(), unread: Bytes::new() }
    }

    /// The next line that is not empty, without its line break. `None` when the server has ended the answer.
    ///
    /// # Cancel safety
    ///
    /// No data is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Answer<Option<Bytes>> {
        loop {
            let end = self.unread.iter().position(|byte| *byte == b'\n');
            let length = end.map_or(self.unread.len(), |end| end + 1);
            if self.start.len() + length > LINE_BYTES_MAX {
                return Err(broken("a line of the watch is longer than 8 MiB"));
            }
            self.start.extend_from_slice(&self.unread.split_to(length));
            if end.is_some() {
                let line = Bytes::from(std::mem::take(&mut self.start));
                match line.trim_ascii() {
                    [] => continue,
                    trimmed => return Ok(Some(line.slice_ref(trimmed))),
                }
            }
            self.unread = match self.body.frame().await {
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
                Some(Err(error)) => {
                    return Err(broken(format!("the watch has broken: {}", last_cause(&error))));
                }
                None if self.start.trim_ascii().is_empty() => return Ok(None),
                None => return Err(broken("the watch has ended in the middle of a line")),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{FutureExt, stream};
    use http_body_util::StreamBody;
    use hyper::{body::Frame, header::DATE};
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn lines_survive_any_cut_into_frames_and_cancelled_calls() {
        let (parts, mut arriving) = mpsc::unbounded_channel::<&str>();
        let frame = |part: &'static str| Ok::<_, Infallible>(Frame::data(Bytes::from(part)));
        let frames = stream::poll_fn(|context| arriving.poll_recv(context).map(|it| it.map(frame)));
        let mut lines = Lines::of(StreamBody::new(frames));
        parts.send("o").unwrap();
        assert!(lines.next().now_or_never().is_none());
        parts.send("ne\r\n\ntwo\nthr").unwrap();
        parts.send("ee\n").unwrap();
        drop(parts);
        for line in ["one", "two", "three"] {
            assert_eq!(lines.next().await.unwrap().unwrap(), line);
        }
        assert_eq!(lines.next().await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_cut_or_endless_line_is_an_error() {
        for body in ["{".to_owned(), "a".repeat(LINE_BYTES_MAX) + "\n"] {
            let error = Lines::of(Full::new(Bytes::from(body))).next().await.unwrap_err();
            assert_eq!(error.cause, Cause::NoAnswer);
        }
    }

    #[test]
    fn retry_after_is_in_seconds_or_a_date_on_the_servers_clock() {
        for (header, secs) in
            [("3", Some(3)), ("Sun, 06 Nov 1994 08:49:44 GMT", Some(7)), ("-1", None)]
        {
            let headers = [(DATE, "Sun, 06 Nov 1994 08:49:37 GMT"), (RETRY_AFTER, header)];
            let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
            let headers = HeaderMap::from_iter(headers);
            assert_eq!(date_of(&headers), Some(784_111_777));
            assert_eq!(retry_after(&headers), secs.map(Duration::from_secs));
        }
    }

    #[test]
    fn a_client_and_its_calls_can_move_between_threads() {
        fn moves<T: Send>(_: T) {}
        let _ = |client: &'static Client, mut lines: Lines| {
            moves((client, client.send(Method::GET, "", None), client.stream("")));
            moves(async move { lines.next().await });
        };
    }
}
