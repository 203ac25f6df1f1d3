//! Starts the parts of a server, and stops them in order.

use std::{sync::Arc, time::Duration};

use cerrojo::{Result, clock};

use crate::{
    access::Access,
    api::Api,
    events::Events,
    grants::Grants,
    limits::Limiter,
    listener::Listener,
    meters,
    settings::{Limits, Settings},
    state::State,
    store::Store,
};

/// A waiter needs up to two calls to the store to leave its queue.
const STOP_LIMIT: Duration = Duration::from_secs(12);
const LAST_CALL_LIMIT: Duration = Duration::from_secs(1);

/// A server that has its store and its address. A process can have only one, because it installs the recorder of metrics.
#[derive(Debug)]
pub struct Server {
    listener: Listener,
    state: Arc<State>,
}

impl Server {
    /// Reads the files, binds the address, and connects to the store. Raises the process's limit of open files.
    ///
    /// # Errors
    ///
    /// [`Invalid`](cerrojo::ErrorKind::Invalid) for wrong settings or files, and for an address that cannot be bound; else as
    /// [`cerrojo::connect`].
    ///
    /// # Cancel safety
    ///
    /// May be dropped at any time.
    pub async fn start(settings: Settings) -> Result<Self> {
        settings.check()?;
        let (access, listener) = (Access::load(&settings)?, Listener::bind(&settings)?);
        let prometheus = meters::install()?;
        let store = Store::connect(settings.store).await?;
        let host = store.locker().identity().host.clone().unwrap_or_default();
        let limits = Limits { connections_max: listener.connections_max, ..settings.limits };
        let state = State {
            name: format!("{host} ({})", listener.address()),
            store,
            access,
            limiter: Limiter::new(limits),
            grants: Grants::new(),
            owners: Default::default(),
            renewals: Default::default(),
            events: Events::new(),
            job_meters: Default::default(),
            prometheus,
            stopping: Default::default(),
            tasks: Default::default(),
        };
        Ok(Self { listener, state: Arc::new(state) })
    }

    /// Where it listens, such as `http://127.0.0.1:7420`.
    #[must_use]
    pub fn url(&self) -> String {
        self.listener.url()
    }

    /// Serves until `stop` is ready. Then it ends all requests within 12 s, and leaves all locks in the store.
    ///
    /// # Cancel safety
    ///
    /// When dropped, open connections go on until the runtime ends. Locks that are held by a connection may be released then.
    pub async fn run(self, stop: impl Future<Output = ()>) {
        let Self { listener, state } = self;
        let background = tokio::spawn(work_in_background(Arc::clone(&state)));
        tokio::select! {
            () = listener.serve(Api::new(Arc::clone(&state))) => {}
            () = stop => {}
        }
        drop(listener);
        tracing::info!("stopping");
        state.stopping.cancel();
        state.tasks.close();
        let ended = async {
            state.tasks.wait().await;
            // The embedded store removes its waiters in the background, but before it answers a later call.
            let _ = clock::within(LAST_CALL_LIMIT, state.store.check()).await;
        };
        if clock::within(STOP_LIMIT, ended).await.is_err() {
            tracing::warn!(left = state.tasks.len(), "some requests did not end in time");
        }
        background.abort();
    }
}

async fn work_in_background(state: Arc<State>) {
    tokio::join!(
        state.sweep_forever(),
        state.store.check_forever(),
        state.store.watch_files(),
        state.access.watch_file(),
        state.events.watch_store(&state.store),
    );
}
