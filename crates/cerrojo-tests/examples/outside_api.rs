//! Calls an API that knows no token, such as a payment provider's, with the little protection that is possible.
//!
//! `cargo run -p cerrojo-tests -F fenced-value --example outside_api`
//!
//! It starts such an API on this machine. `docs/fences.md` says what this does not protect from.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{Router, http::HeaderMap, routing::post};
use cerrojo::{FencedGuard, FencedLocker, clock};
use hyper::{Request, StatusCode};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use recloser::{AsyncRecloser, Recloser};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A call ends this long before the lease does, so that the API has time to finish.
const MARGIN: Duration = Duration::from_secs(2);
const CALL_LIMIT: Duration = Duration::from_secs(10);
const UNSURE: &str = "the invoice may or may not be charged";
const TRIES: usize = 3;
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Payments {
    url: String,
    client: Client<HttpConnector, String>,
    breaker: AsyncRecloser,
}

impl Payments {
    pub(crate) fn at(url: String) -> Self {
        let breaker =
            Recloser::custom().closed_len(4).error_rate(0.5).open_wait(Duration::from_secs(300));
        let client = Client::builder(TokioExecutor::new()).build_http();
        Self { url, client, breaker: breaker.build().into() }
    }

    /// `guard.run` drops the work when the lease is lost, so no further request leaves.
    pub(crate) async fn charge(&self, guard: &FencedGuard, invoice: u32) -> Result<(), Error> {
        // All tries of this holder have one key. The next holder has another.
        let key = format!("{}-{}-invoice-{invoice}", guard.store_id(), guard.token());
        guard.run(self.try_patiently(guard, &key)).await?
    }

    async fn try_patiently(&self, guard: &FencedGuard, key: &str) -> Result<(), Error> {
        for earlier in 0..TRIES {
            let unsure = if earlier > 0 { UNSURE } else { "nothing was sent" };
            let limit = guard.remaining().saturating_sub(MARGIN).min(CALL_LIMIT);
            if limit.is_zero() {
                return Err(format!("the lease ends too soon: {unsure}").into());
            }
            let call = async { clock::within(limit, self.post(key)).await? };
            match self.breaker.call(call).await {
                Ok(status) if status.is_success() => return Ok(()),
                Ok(status) => return Err(format!("the API refuses: {status}").into()),
                // The API is down: give the lock back, and do not hold it through one time limit after the other.
                Err(recloser::Error::Rejected) => {
                    return Err(format!("the circuit is open: {unsure}").into());
                }
                Err(recloser::Error::Inner(_)) => clock::sleep(PAUSE).await,
            }
        }
        Err(format!("no answer: {UNSURE}").into())
    }

    /// Only a failure of the API counts against the circuit.
    async fn post(&self, key: &str) -> Result<StatusCode, Error> {
        let request = Request::post(&self.url).header("Idempotency-Key", key).body(String::new())?;
        let status = self.client.request(request).await?.status();
        if status.is_server_error() { Err(status.to_string().into()) } else { Ok(status) }
    }
}

/// The keys for which the API has charged.
pub(crate) type Charges = Arc<Mutex<BTreeSet<String>>>;

/// An API that charges once for each key, and whose first answer to each key is an error all the same.
pub(crate) fn unreliable_api(charges: Charges) -> Router {
    let charge = async move |headers: HeaderMap| {
        let key = format!("{:?}", headers.get("Idempotency-Key"));
        let is_new = charges.lock().is_ok_and(|mut charges| charges.insert(key));
        if is_new { StatusCode::BAD_GATEWAY } else { StatusCode::OK }
    };
    Router::new().route("/", post(charge))
}

/// Starts the API, and returns its URL.
pub(crate) async fn start(api: Router) -> Result<String, Error> {
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", socket.local_addr()?);
    tokio::spawn(axum::serve(socket, api).into_future());
    Ok(url)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let (locks, charges) = (FencedLocker::connect("memory:").await?, Charges::default());
    let payments = Payments::at(start(unreliable_api(Arc::clone(&charges))).await?);
    for who in ["One holder tries twice", "The next holder does the same"] {
        let guard = locks.acquire("invoices/42").await?;
        payments.charge(&guard, 42).await?;
        guard.release().await?;
        println!("{who}. Charges so far: {}", charges.lock().map_or(0, |charges| charges.len()));
    }
    println!(
        "So keep a record of what is paid, behind a fence, or leave the token out of the key."
    );
    Ok(())
}
