//! What a fence costs beside the bare access: one client that holds its lock, and writes 64 bytes again and again.

mod files;
mod http;
mod servers;

use std::{cell::RefCell, path::PathBuf, pin::Pin, rc::Rc, time::Duration};

use cerrojo::{Instant, StoreId, fence::PresentedGrant};
use tokio::runtime::Runtime;

pub(super) use self::{
    files::{file, log, log_size},
    http::{empty_service, syncing_service},
    servers::{etcd, postgres, redis, syncing_redis, zookeeper},
};
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question, length},
    store,
};

const FIGURE: &str = "access";
const BARE: &str = "bare";
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const ROUNDS: u32 = 11;
const LENGTH_MS: u64 = 300;

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

/// A storage with its clients.
trait Site {
    /// One access in the way of this contestant.
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()>;
}

type Open = fn(Place) -> Pending<'static, Box<dyn Site>>;

#[derive(Clone)]
struct Place {
    folder: PathBuf,
    /// The program `cerrojo`, if it is built.
    program: Option<PathBuf>,
}

/// The site starts when it is first needed.
struct Lazy {
    running: Option<(Box<dyn Site>, Runtime)>,
    place: Place,
    open: Open,
}

fn question(
    args: &Args,
    about: (&'static str, &'static str),
    fenced: &[&'static str],
    open: Open,
) -> Result<Question> {
    compared_with(BARE, args, about, fenced, open)
}

fn compared_with(
    base: &'static str,
    args: &Args,
    (name, asks): (&'static str, &'static str),
    fenced: &[&'static str],
    open: Open,
) -> Result<Question> {
    let mut question = Question::new(args, name, asks)?.compared_with(base, ROUNDS);
    let place = Place { folder: question.folder.path().to_owned(), program: args.cerrojo().ok() };
    let (site, length) =
        (Rc::new(RefCell::new(Lazy { running: None, place, open })), length(args, LENGTH_MS));
    for contestant in [base].iter().chain(fenced).copied() {
        let site = Rc::clone(&site);
        question.add(contestant, move || site.borrow_mut().measure(contestant, length));
    }
    Ok(question)
}

impl Lazy {
    fn measure(&mut self, contestant: &str, length: Duration) -> Result<Measurement> {
        let (site, runtime) = match &mut self.running {
            Some(running) => running,
            None => {
                let runtime = store::one_thread()?;
                self.running.insert((runtime.block_on((self.open)(self.place.clone()))?, runtime))
            }
        };
        runtime.block_on(async {
            let (end, mut took) = (Instant::now() + length, Vec::new());
            while Instant::now() < end {
                let begun = Instant::now();
                site.access(contestant).await?;
                took.push(Instant::now().since(begun).as_secs_f64() * 1e6);
            }
            Ok(Measurement::default().figure(FIGURE, "µs", took))
        })
    }
}

/// With a token as long as those of the embedded store.
fn grant() -> Result<PresentedGrant> {
    Ok(PresentedGrant::parse("1766000000000000", &StoreId::random().to_string())?)
}
