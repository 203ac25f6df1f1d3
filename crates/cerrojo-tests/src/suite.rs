//! Runs the conformance suite on the set-ups of one store, and gives each case its own part of the servers.

mod erased;
mod selection;

use std::{io, process::ExitCode, sync::Arc};

use cerrojo::{
    Error, ErrorKind, Result,
    conformance::{Harness, Instance, Severed},
    spi::{Backend, Lease},
};
use cerrojo_testbed::{Direction, Proxy};
use libtest_mimic::{Arguments, Trial};

use self::erased::{ErasedHarness, SetUp, SuiteToken};
use crate::{
    admission::Admission,
    test::{self, Group, is_long, needing},
};

/// The set-ups of one store.
///
/// Each set-up runs behind [`cerrojo::Erased`], as it does for `FencedLocker`, the command and the server. The stores' own tests
/// use the typed backends.
#[must_use]
pub struct Suite {
    parts: Vec<Part>,
    needs: Vec<&'static str>,
}

struct Part {
    set_up: Box<dyn SetUp>,
    is_variant: bool,
    needs: Vec<&'static str>,
}

impl Suite {
    /// The main set-up, which runs every case. The cases are ignored if a program of `needs` is not installed.
    pub fn new<H: Harness<Backend: Backend<Lease: Lease<Token: SuiteToken>>>>(
        main: &H,
        needs: &[&'static str],
    ) -> Self {
        Self { parts: Vec::new(), needs: needs.to_vec() }.add(ErasedHarness::of(main), false)
    }

    /// A further store, which runs every case on its typed backend.
    pub fn other_store(self, harness: impl Harness) -> Self {
        self.add(Box::new(harness), false)
    }

    /// A set-up that runs the cases of `selection.rs`, and every case in `cargo xtask long variants`.
    pub fn variant<H: Harness<Backend: Backend<Lease: Lease<Token: SuiteToken>>>>(
        self,
        harness: &H,
    ) -> Self {
        self.add(ErasedHarness::of(harness), true)
    }

    pub fn further_variants_need(mut self, program: &'static str) -> Self {
        self.needs.push(program);
        self
    }

    fn add(mut self, set_up: Box<dyn SetUp>, is_variant: bool) -> Self {
        self.parts.push(Part { set_up, is_variant, needs: self.needs.clone() });
        self
    }

    /// Runs the suite beside the other groups. In a child process of a case it plays that child instead.
    pub fn run_with(self, others: fn() -> Vec<Group>) -> ExitCode {
        if let Some(code) = self.parts.iter().find_map(|part| part.set_up.child_main()) {
            return code;
        }
        let suite = Group::waiting("suite", self.tests(false));
        let variants = Group::waiting("variants", self.tests(true));
        let stores = self.parts.iter().filter(|part| !part.is_variant).count();
        // A test that is still to start keeps its servers. The suite must not keep them for longer.
        drop(self);
        // Most cases are short, so they fill the time beside the last of the store's own tests.
        test::run_for_stores(others().into_iter().chain([suite, variants]), stores)
    }

    /// The cases of the variants, or of the other set-ups. Unless a filter is given, it prints what is left out.
    fn tests(&self, is_variant: bool) -> Vec<Trial> {
        let (mut all, mut left_out) = (Vec::new(), String::new());
        let parts = self.parts.iter().filter(|part| part.is_variant == is_variant);
        for Part { set_up, needs, .. } in parts {
            let mut tests = set_up.tests();
            selection::check_names(&tests, &set_up.left_out());
            left_out += &set_up.left_out();
            if is_variant && !is_long() {
                left_out += &selection::select(&set_up.name(), &mut tests);
            }
            all.extend(needing(needs, tests));
        }
        if Arguments::from_args().filter.is_none() {
            eprint!("{left_out}");
        }
        all
    }
}

pub fn broken(error: io::Error) -> Error {
    Error::new(ErrorKind::Unavailable, "the servers did not start").with_source(error)
}

/// A prefix, table or database on shared servers. The servers run as long as their harness lives.
pub struct Namespace<H> {
    harness: H,
    url: String,
    /// The proxies that the URL leads through. Without any, the servers cannot be cut off.
    proxies: Vec<Arc<Proxy>>,
    _admission: Admission,
}

impl<H> Namespace<H> {
    /// Blocks while the machine is too busy for one more case.
    pub fn new(harness: H, url: String, proxies: Vec<Arc<Proxy>>) -> Self {
        Self { harness, url, proxies, _admission: Admission::wait() }
    }
}

impl<H: Harness> Instance for Namespace<H> {
    type Backend = H::Backend;

    async fn connect(&self) -> Result<H::Backend> {
        self.harness.open(&self.url).await
    }

    fn url(&self) -> Option<String> {
        Some(self.url.clone())
    }

    /// A network that delivers nothing.
    fn sever(&self) -> Option<Severed> {
        for proxy in &self.proxies {
            proxy.hold(Direction::ToServer).ok()?;
            proxy.hold(Direction::ToClient).ok()?;
        }
        (!self.proxies.is_empty()).then(|| Severed::new(Heals(self.proxies.clone())))
    }
}

struct Heals(Vec<Arc<Proxy>>);

impl Drop for Heals {
    fn drop(&mut self) {
        self.0.iter().for_each(|proxy| proxy.heal().expect("a proxy that heals"));
    }
}
