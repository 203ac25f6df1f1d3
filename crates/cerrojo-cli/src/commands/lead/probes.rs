//! The probes of `--probes`. A program without the feature `serve` has none.

use cerrojo::{AnyLocker, JointSignal};

use crate::{args::LeadArgs, exit::Failure, output::Output};

#[derive(Default)]
pub(super) struct Probes(#[cfg(feature = "serve")] Option<cerrojo_server::Probes>);

#[cfg(feature = "serve")]
impl Probes {
    pub(super) fn start(args: &LeadArgs, output: Output) -> Result<Self, Failure> {
        let Some(address) = args.probes else { return Ok(Self::default()) };
        let probes = cerrojo_server::Probes::start(address, args.name.clone())?;
        if address.port() == 0 {
            output.probes(&probes.url());
        }
        Ok(Self(Some(probes)))
    }

    pub(super) fn set_store(&self, store: &AnyLocker) {
        self.0.iter().for_each(|probes| probes.set_store(store));
    }

    pub(super) fn set_term(&self, term: Option<JointSignal>) {
        if let Some(probes) = &self.0 {
            probes.set_term(term);
        }
    }
}

#[cfg(not(feature = "serve"))]
#[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "as with the feature")]
impl Probes {
    pub(super) fn start(_: &LeadArgs, _: Output) -> Result<Self, Failure> {
        Ok(Self::default())
    }

    pub(super) fn set_store(&self, _: &AnyLocker) {}

    pub(super) fn set_term(&self, _: Option<JointSignal>) {}
}
