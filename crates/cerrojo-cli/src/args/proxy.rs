//! The arguments of `cerrojo fence proxy` and `cerrojo fence reopen`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use cerrojo::fence::http::{FenceLayer, FolderTurns, path_resource};

use super::{
    examples,
    serve::address,
    values::{duration, file},
};
use crate::exit;

/// Put a fence in front of an HTTP service that knows no tokens
///
/// A request needs the headers Fencing-Token and Fencing-Store. It gets 428 without them, 400 if they are malformed,
/// and 412 if a greater token was admitted. One request for a resource is in the service at a time. Let the service
/// accept requests from the proxy only.
///
/// A request that gets no answer may still take effect. So its resource stays closed, and answers 503, until
/// `cerrojo fence reopen`. That also holds when the proxy is killed. After TERM or INT, it waits for open answers.
#[derive(Debug, clap::Args)]
#[command(after_help = examples::help(examples::PROXY))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct ProxyArgs {
    /// The service, as http://HOST:PORT or https://HOST:PORT
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,

    /// The address to listen on; port 0 picks a free one
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7421", value_parser = address)]
    pub(crate) listen: SocketAddr,

    /// The folder of the fences; keep it as long as the service's data [default: ~/.local/state/cerrojo-fences/HOST_PORT]
    #[arg(long, value_name = "FOLDER", value_parser = file())]
    pub(crate) state: Option<PathBuf>,

    /// The resource is the first N parts of the path: with 2, /accounts/7/debit is /accounts/7; with 0, the service
    /// has one fence. A state folder keeps its first value [default: the whole path]
    #[arg(long, value_name = "N")]
    pub(crate) segments: Option<usize>,

    /// Let GET, HEAD, OPTIONS and TRACE pass without a token
    #[arg(long)]
    open_reads: bool,

    /// Take every request for a write, for a service that writes on GET
    #[arg(long, conflicts_with = "open_reads")]
    reads_may_write: bool,

    /// Take an answer that has neither a length nor chunks for a broken one
    #[arg(long)]
    pub(crate) require_length: bool,

    /// Send `Connection: close`, for a service whose answers otherwise never end
    #[arg(long)]
    pub(crate) connection_close: bool,

    /// Let a request wait at most this long for an earlier one, then answer 503
    #[arg(short, long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    wait: Duration,

    /// Give up on a request after this time, and reopen its resource. Unsafe if the service can take longer
    #[arg(long, value_name = "DURATION", value_parser = longer_than_zero)]
    reopen_after: Option<Duration>,

    /// The largest body of a request with a token, and of its answer
    #[arg(long, value_name = "BYTES", default_value_t = FenceLayer::BODY_BYTES_MAX)]
    body_bytes_max: usize,
}

/// Let the proxy pass requests for a resource again, after one got no answer
///
/// First make sure that neither the service nor a proxy still works on that request, for example by restarting both.
/// Otherwise the request can land behind a newer one. The fence keeps its greatest token.
///
/// Without RESOURCE and --all, this lists the resources that have a request without an answer.
#[derive(Debug, clap::Args)]
#[command(after_help = exit::table())]
pub(crate) struct ReopenArgs {
    /// The resource, as the proxy's log and its answer 503 name it
    pub(crate) resource: Option<String>,

    /// Reopen every resource, also those whose request is still running
    #[arg(long, conflicts_with = "resource")]
    pub(crate) all: bool,

    /// The proxy's --state
    #[arg(long, value_name = "FOLDER", value_parser = file(), required_unless_present = "to")]
    pub(crate) state: Option<PathBuf>,

    /// The proxy's --to, if it has no --state
    #[arg(long, value_name = "URL", conflicts_with = "state")]
    pub(crate) to: Option<String>,
}

impl ProxyArgs {
    pub(crate) fn fence(&self, turns: FolderTurns) -> FenceLayer {
        let segments = self.segments.unwrap_or(usize::MAX);
        let fence = FenceLayer::new(turns).wait(self.wait).body_bytes_max(self.body_bytes_max);
        let fence = fence.resource(move |head| Some(path_resource(head.uri.path(), segments)));
        let fence = if self.open_reads { fence.open_reads() } else { fence };
        let fence = if self.reads_may_write { fence.reads_may_write() } else { fence };
        self.reopen_after.into_iter().fold(fence, FenceLayer::reopen_after)
    }
}

fn longer_than_zero(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    if limit.is_zero() {
        Err("no request could be answered in that time".to_owned())
    } else {
        Ok(limit)
    }
}
