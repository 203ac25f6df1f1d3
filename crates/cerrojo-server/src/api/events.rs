//! `GET /v1/events`

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    response::Response,
};
use cerrojo::{Instant, LockName, clock};
use tokio::sync::{broadcast, watch};

use super::{
    caller::Caller,
    json::{self, Query},
};
use crate::{
    access::{Client, Right},
    events::Event,
    limits::Counted,
    protocol::{Kind, Problem, requests::EventsQuery, values},
};

/// How often a silent stream's credentials are checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Follow grants, downgrades, releases and losses
///
/// The events are `ready`, and then `granted`, `downgraded`, `released` and `lost`. Their data is a JSON object with `name`,
/// `owner`, `share`, `token`, `host`, `pid`, `label`, `reason` and `exact`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/events", params(EventsQuery),
    responses((status = 200, description = "Server-sent events, without an end.",
        content_type = "text/event-stream"))))]
pub(super) async fn events(
    caller: Caller,
    Query(query): Query<EventsQuery>,
) -> Result<Response, Problem> {
    caller.client.check_right(Right::Look)?;
    let filter = match (query.name, query.prefix) {
        (Some(name), None) => Filter::Name(caller.lock(Right::Look, &name)?),
        (None, prefix) => Filter::Prefix(values::prefix(prefix)?),
        _ => return Err(Problem::new(Kind::Invalid, "give `name` or `prefix`, not both")),
    };
    caller.check_room(true)?;
    let counted = caller.state.limiter.wait(&caller.usage)?;
    let (events, is_ready) = caller.state.events.listen();
    // The first listing of a large store takes a while, so the first comment comes soon.
    let (is_ready, comment_at) = (Some(is_ready), Instant::now() + CHECK_INTERVAL);
    let listener = Listener { caller, filter, events, is_ready, comment_at, _counted: counted };
    let texts = futures_util::stream::unfold(listener, async |mut listener| {
        Some((Ok::<_, Infallible>(listener.next().await?), listener))
    });
    Ok(json::stream("text/event-stream", Body::from_stream(texts)))
}

enum Filter {
    Name(LockName),
    Prefix(String),
}

struct Listener {
    caller: Caller,
    filter: Filter,
    events: broadcast::Receiver<Arc<Event>>,
    /// `None` once `ready` is sent.
    is_ready: Option<watch::Receiver<bool>>,
    comment_at: Instant,
    _counted: Counted,
}

impl Listener {
    /// `None` ends the stream.
    async fn next(&mut self) -> Option<Bytes> {
        let stopping = self.caller.state.stopping.clone();
        while Instant::now() < self.comment_at {
            let step = clock::within(CHECK_INTERVAL, self.step());
            match stopping.run_until_cancelled(step).await? {
                Ok(text) => return text,
                Err(_) => drop(self.client()?),
            }
        }
        // The loop may end one check late.
        self.comment_at = Instant::now() + values::SILENCE_MAX.saturating_sub(CHECK_INTERVAL);
        Some(Bytes::from_static(b":\n\n"))
    }

    /// Waits for the next event that this listener wants and may see. Cancel safe.
    async fn step(&mut self) -> Option<Bytes> {
        if let Some(is_ready) = &mut self.is_ready {
            is_ready.wait_for(|is_ready| *is_ready).await.ok()?;
            self.is_ready = None;
            return Some(Bytes::from_static(b"event: ready\ndata: {}\n\n"));
        }
        loop {
            let event = self.events.recv().await.ok()?;
            let is_wanted = match &self.filter {
                Filter::Name(name) => event.name == *name,
                Filter::Prefix(prefix) => event.name.as_str().starts_with(prefix.as_str()),
            };
            if is_wanted && self.client()?.may(Right::Look, event.name.as_str()) {
                return Some(event.text.clone());
            }
        }
    }

    /// The client as the file has it now, if it may still look.
    fn client(&self) -> Option<Arc<Client>> {
        let client = self.caller.state.access.client(&self.caller.credentials).ok()?;
        client.rights.contains(&Right::Look).then_some(client)
    }
}
