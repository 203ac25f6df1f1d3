//! What many locks and many waiters cost, and ten times as many.

use super::memory::output_of;
use crate::{
    Result,
    args::Args,
    harness::{Measurement, Question},
    load::{Measure, Samples},
    store::Store,
};

pub(super) fn held(args: &Args) -> Result<Question> {
    let asks = "one process holds many locks with a TTL of 30 s, then drops them all";
    let mut question = Question::new(args, "scale-held", asks)?.compared_with("", 3);
    add_stores(&mut question, args, "held", 10_000);
    Ok(question)
}

pub(super) fn calls(args: &Args) -> Result<Question> {
    let asks = "one process holds very many locks, and makes other calls while they are renewed";
    let mut question = Question::new(args, "scale-calls", asks)?;
    add_stores(&mut question, args, "held-and-called", 100_000);
    Ok(question)
}

pub(super) fn names(args: &Args) -> Result<Question> {
    let asks = "many names with a waiter each, which all become free at once";
    let mut question = Question::new(args, "scale-names", asks)?;
    add_stores(&mut question, args, "names", 1_000);
    add_stores(&mut question, args, "names", 10_000);
    Ok(question)
}

pub(super) fn waiters(args: &Args) -> Result<Question> {
    let asks = "many waiters for one name, 10 on each locker, which have one cycle each";
    let mut question = Question::new(args, "scale-waiters", asks)?;
    add_stores(&mut question, args, "waiters", 100);
    add_stores(&mut question, args, "waiters", 1_000);
    Ok(question)
}

fn add_stores(question: &mut Question, args: &Args, load: &'static str, count: u32) {
    let count = if args.quick { count / 10 } else { count };
    for store in args.stores().filter(|store| *store != Store::Redlock) {
        let folder = question.folder.path().to_owned();
        question.add(format!("{}, {count}", store.name()), move || {
            let (worker, running) = (std::env::current_exe()?, store.start(&folder)?);
            measurement(&output_of(&worker, &["load", load], &running.url(), count)?)
        });
    }
}

fn measurement(output: &str) -> Result<Measurement> {
    let samples: Samples = serde_json::from_str(output)?;
    Ok(samples.into_iter().fold(Measurement::default(), |measurement, (measure, samples)| {
        let (name, unit) = title(measure);
        measurement.figure(name, unit, samples)
    }))
}

fn title(measure: Measure) -> (&'static str, &'static str) {
    match measure {
        Measure::Acquisitions => ("acquisitions of 64 tasks", "1/s"),
        Measure::CyclesByEmpty => ("cycles of 1 task by those in the empty store", ""),
        Measure::Processor => ("CPU of the holder", "%"),
        Measure::Call => ("another call", "ms"),
        Measure::LongestCall => ("the longest other call", "ms"),
        Measure::Lost => ("leases lost", ""),
        Measure::ReleasesByAcquisitions => ("releases by acquisitions, a second", ""),
        Measure::HandOffs => ("hand-offs", "1/s"),
    }
}
