//! `cerrojo serve`, compared with the HTTP gateway of etcd. One and the same HTTP client asks both.

mod client;
mod crowd;
mod site;

use std::{cell::RefCell, rc::Rc};

pub(super) use self::site::Server;
use self::{
    client::Protocol,
    crowd::{Crowd, Names},
    site::{Service, Site},
};
use crate::{
    Result,
    aim::{Aim, Bound},
    args::Args,
    harness::{Question, length},
};

const ROUNDS: u32 = 4;
const LENGTH_MS: u64 = 1_500;
/// Over all rounds, and without their warm-up, these make the thousand samples that a 99th percentile needs.
const CYCLES_MIN: usize = 320;

const GATEWAY: &str = "etcd's gateway, lease reused";
const ON_LOCAL: &str = "cerrojo serve, local";
const ON_ETCD: &str = "cerrojo serve, etcd";

const CONTESTANTS: [(&str, Service, Protocol); 4] = [
    (GATEWAY, Service::Gateway, Protocol::OneLease),
    ("etcd's gateway, lease per cycle", Service::Gateway, Protocol::LeasePerCycle),
    (ON_LOCAL, Service::OnLocal, Protocol::Ours),
    (ON_ETCD, Service::OnEtcd, Protocol::Ours),
];

pub(super) fn of_1_client(args: &Args) -> Result<Question> {
    let asks = "acquire and release over HTTP/1.1 by 1 client";
    question(args, ("serve-cycles-1", asks), 1, Names::Own)
}

pub(super) fn of_16_clients(args: &Args) -> Result<Question> {
    let asks = "acquire and release over HTTP/1.1 by 16 clients, each its own name";
    question(args, ("serve-cycles-16", asks), 16, Names::Own)
}

pub(super) fn of_64_clients(args: &Args) -> Result<Question> {
    let asks = "acquire and release over HTTP/1.1 by 64 clients, each its own name";
    question(args, ("serve-cycles-64", asks), 64, Names::Own)
}

pub(super) fn between_2(args: &Args) -> Result<Question> {
    let asks = "one lock over HTTP/1.1, 2 clients that ask again right after each release";
    question(args, ("serve-handoff-2", asks), 2, Names::Shared)
}

pub(super) fn among_16(args: &Args) -> Result<Question> {
    let asks = "one lock over HTTP/1.1, 16 clients that ask again right after each release";
    question(args, ("serve-handoff-16", asks), 16, Names::Shared)
}

fn question(
    args: &Args,
    (name, asks): (&'static str, &'static str),
    clients: usize,
    names: Names,
) -> Result<Question> {
    let mut question = Question::new(args, name, asks)?.compared_with(GATEWAY, ROUNDS);
    let cycles_min = if args.quick { 0 } else { CYCLES_MIN };
    let crowd = Crowd { clients, names, length: length(args, LENGTH_MS), cycles_min };
    let site = Rc::new(RefCell::new(Site::new(args.cerrojo()?, question.folder.path())));
    for (contestant, service, protocol) in CONTESTANTS {
        let site = Rc::clone(&site);
        question
            .add(contestant, move || crowd.measure(&site.borrow_mut().start(service)?, protocol));
    }
    let figure = if names == Names::Own { "cycles" } else { "hand-offs" };
    let aim = |contestant, times| Aim::new(figure, contestant, Bound::AtLeast(times)).by(GATEWAY);
    question.aims = vec![aim(ON_LOCAL, 5.0), aim(ON_ETCD, 1.0)];
    Ok(question)
}
