//! One harness type for the erased twins of all stores.
//!
//! The suite is compiled once for each type of harness. So the twins cost two copies, one for each kind of token, instead of one for each store.

use std::sync::Arc;

use cerrojo::{
    Erased, FencingToken, NoToken, Result, Token,
    conformance::{Capabilities, ErasedTwin, Harness, Instance, Severed},
    spi::{Backend, Lease},
};
use futures_util::future::BoxFuture;

use super::set_up;

#[derive(Clone)]
pub struct Twin<T: Token> {
    name: String,
    capabilities: Capabilities,
    harness: Arc<dyn DynHarness<T>>,
}

pub struct TwinInstance<T: Token>(Box<dyn DynInstance<T>>);

impl<T: TwinToken> Twin<T> {
    pub(super) fn of<H: Harness<Backend: Backend<Lease: Lease<Token = T>>>>(
        main: &H,
    ) -> Box<dyn set_up::SetUp> {
        let twin = ErasedTwin(main.clone());
        T::boxed(Self {
            name: twin.name(),
            capabilities: twin.capabilities(),
            harness: Arc::new(twin),
        })
    }
}

/// Its implementations are not generic, so the suite is compiled here and not in each program.
pub trait TwinToken: Token {
    fn boxed(twin: Twin<Self>) -> Box<dyn set_up::SetUp>;
}

impl TwinToken for FencingToken {
    fn boxed(twin: Twin<Self>) -> Box<dyn set_up::SetUp> {
        Box::new(twin)
    }
}

impl TwinToken for NoToken {
    fn boxed(twin: Twin<Self>) -> Box<dyn set_up::SetUp> {
        Box::new(twin)
    }
}

trait DynHarness<T: Token>: Send + Sync {
    fn dyn_fresh(&self) -> BoxFuture<'_, Result<TwinInstance<T>>>;
    fn dyn_open<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Erased<T>>>;
}

impl<T: Token, H: Harness<Backend = Erased<T>>> DynHarness<T> for H {
    fn dyn_fresh(&self) -> BoxFuture<'_, Result<TwinInstance<T>>> {
        Box::pin(async { Ok(TwinInstance(Box::new(self.fresh().await?))) })
    }

    fn dyn_open<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Erased<T>>> {
        Box::pin(self.open(url))
    }
}

trait DynInstance<T: Token>: Send + Sync {
    fn dyn_connect(&self) -> BoxFuture<'_, Result<Erased<T>>>;
    fn dyn_url(&self) -> Option<String>;
    fn dyn_sever(&self) -> Option<Severed>;
}

impl<T: Token, I: Instance<Backend = Erased<T>>> DynInstance<T> for I {
    fn dyn_connect(&self) -> BoxFuture<'_, Result<Erased<T>>> {
        Box::pin(self.connect())
    }

    fn dyn_url(&self) -> Option<String> {
        self.url()
    }

    fn dyn_sever(&self) -> Option<Severed> {
        self.sever()
    }
}

impl<T: Token> Harness for Twin<T> {
    type Backend = Erased<T>;
    type Instance = TwinInstance<T>;

    fn name(&self) -> String {
        self.name.clone()
    }

    fn capabilities(&self) -> Capabilities {
        self.capabilities.clone()
    }

    async fn fresh(&self) -> Result<TwinInstance<T>> {
        self.harness.dyn_fresh().await
    }

    async fn open(&self, url: &str) -> Result<Erased<T>> {
        self.harness.dyn_open(url).await
    }
}

impl<T: Token> Instance for TwinInstance<T> {
    type Backend = Erased<T>;

    async fn connect(&self) -> Result<Erased<T>> {
        self.0.dyn_connect().await
    }

    fn url(&self) -> Option<String> {
        self.0.dyn_url()
    }

    fn sever(&self) -> Option<Severed> {
        self.0.dyn_sever()
    }
}
