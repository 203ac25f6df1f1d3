//! One harness type for the set-ups of all stores.
//!
//! The suite is compiled once for each type of harness. So all stores together cost two copies, one for each kind of
//! token.

use std::{process::ExitCode, sync::Arc};

use cerrojo::{
    Erased, FencingToken, NoToken, Result, Token,
    conformance::{self, Capabilities, ErasedTwin, Harness, Instance, Severed},
    spi::{Backend, Lease},
};
use futures_util::future::BoxFuture;
use libtest_mimic::Trial;

/// A harness behind a pointer, so that one list can hold harnesses of several types.
pub trait SetUp {
    fn name(&self) -> String;
    fn child_main(&self) -> Option<ExitCode>;
    fn tests(&self) -> Vec<Trial>;
    fn left_out(&self) -> String;
}

impl<H: Harness> SetUp for H {
    fn name(&self) -> String {
        Harness::name(self)
    }

    fn child_main(&self) -> Option<ExitCode> {
        conformance::child_main(self)
    }

    fn tests(&self) -> Vec<Trial> {
        conformance::trials(self)
    }

    fn left_out(&self) -> String {
        conformance::left_out(self)
    }
}

#[derive(Clone)]
pub struct ErasedHarness<T: Token> {
    name: String,
    capabilities: Capabilities,
    harness: Arc<dyn DynHarness<T>>,
}

pub struct ErasedInstance<T: Token>(Box<dyn DynInstance<T>>);

impl<T: SuiteToken> ErasedHarness<T> {
    pub(super) fn of<H: Harness<Backend: Backend<Lease: Lease<Token = T>>>>(
        harness: &H,
    ) -> Box<dyn SetUp> {
        T::boxed(Self {
            name: harness.name(),
            capabilities: harness.capabilities(),
            harness: Arc::new(ErasedTwin(harness.clone())),
        })
    }
}

/// Its implementations are not generic, so the suite is compiled here and not in each program.
pub trait SuiteToken: Token {
    fn boxed(harness: ErasedHarness<Self>) -> Box<dyn SetUp>;
}

impl SuiteToken for FencingToken {
    fn boxed(harness: ErasedHarness<Self>) -> Box<dyn SetUp> {
        Box::new(harness)
    }
}

impl SuiteToken for NoToken {
    fn boxed(harness: ErasedHarness<Self>) -> Box<dyn SetUp> {
        Box::new(harness)
    }
}

trait DynHarness<T: Token>: Send + Sync {
    fn dyn_fresh(&self) -> BoxFuture<'_, Result<ErasedInstance<T>>>;
    fn dyn_open<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Erased<T>>>;
}

impl<T: Token, H: Harness<Backend = Erased<T>>> DynHarness<T> for H {
    fn dyn_fresh(&self) -> BoxFuture<'_, Result<ErasedInstance<T>>> {
        Box::pin(async { Ok(ErasedInstance(Box::new(self.fresh().await?))) })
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

impl<T: Token> Harness for ErasedHarness<T> {
    type Backend = Erased<T>;
    type Instance = ErasedInstance<T>;

    fn name(&self) -> String {
        self.name.clone()
    }

    fn capabilities(&self) -> Capabilities {
        self.capabilities.clone()
    }

    async fn fresh(&self) -> Result<ErasedInstance<T>> {
        self.harness.dyn_fresh().await
    }

    async fn open(&self, url: &str) -> Result<Erased<T>> {
        self.harness.dyn_open(url).await
    }
}

impl<T: Token> Instance for ErasedInstance<T> {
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
