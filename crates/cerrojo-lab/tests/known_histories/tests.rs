//! One test for each line of `verdicts.tsv`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use cerrojo_lab::{
    history::History,
    judge::{LIMIT, Ruling, Verdict, judge},
};
use libtest_mimic::{Completion, Failed, Trial};

use crate::{
    convert::{Model, events, time_of},
    jepsen::{read_edn, read_log},
};

const HISTORIES: usize = 229;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories")
}

pub(crate) fn all() -> Vec<Trial> {
    let table = fs::read_to_string(folder().join("verdicts.tsv"));
    let rows: Vec<_> = table.iter().flat_map(|table| table.lines().skip(1)).collect();
    let count = table.as_ref().map(|_| rows.len()).map_err(ToString::to_string);
    let complete = Trial::ignorable_test("all_histories_are_there", move || is_complete(count));
    rows.into_iter().map(test).chain([complete]).collect()
}

fn is_complete(count: Result<usize, String>) -> Result<Completion, Failed> {
    if !folder().exists() {
        return Ok(Completion::ignored_with(
            "there is no ../shared/histories beside the repository",
        ));
    }
    match count? {
        HISTORIES => Ok(Completion::Completed),
        count => Err(format!("verdicts.tsv lists {count} histories, not {HISTORIES}").into()),
    }
}

fn test(row: &str) -> Trial {
    let mut columns = row.split('\t').map(str::to_owned);
    let [file, model, expected] = [(); 3].map(|()| columns.next().unwrap_or_default());
    Trial::test(file.clone(), move || compare(&verdict(&file, Model::named(&model)?)?, &expected))
}

fn verdict(file: &str, model: Model) -> Result<Verdict, Failed> {
    let text = fs::read_to_string(folder().join(file))?;
    let entries = if model == Model::EtcdRegister { read_log(&text) } else { read_edn(&text) }?;
    let judgement = judge(&History::from_events(events(model, &entries)?)?, LIMIT);
    Ok(if model == Model::Mutex { judgement.service } else { judgement.resource })
}

fn compare(verdict: &Verdict, expected: &str) -> Result<(), Failed> {
    let first_ns = verdict.findings.first().map(|finding| finding.at_ns);
    let agrees = match expected {
        "linearizable" => verdict.ruling() == Ruling::Holds,
        "NOT linearizable" => verdict.ruling() == Ruling::Violated,
        _ => first_ns == Some(time_of(failing_place(expected)?)),
    };
    if agrees { Ok(()) } else { Err(format!("known: {expected}; ours: {verdict:#?}").into()) }
}

fn failing_place(expected: &str) -> Result<u64, Failed> {
    let place = expected.strip_prefix("NOT linearizable (fails at completion index ");
    let place = place.and_then(|place| place.strip_suffix(')')?.parse().ok());
    place.ok_or_else(|| format!("unknown verdict: {expected}").into())
}
