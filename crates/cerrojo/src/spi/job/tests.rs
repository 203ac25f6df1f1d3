//! The bounds and the format of a record. The conformance suite has the rules of runs.

use super::*;

const DAY: Duration = Duration::from_secs(86_400);
const SAMPLE: &str = r#"{"v":1,"schedule":"every 1h","kept_until":"2028-02-06T03:00:00Z","runs":[{"period":"2027-01-02T02:00:00Z","next_period":"2027-01-02T03:00:00Z","attempt":2,"owner":"5f0c6a1e000000000000000000000000","token":"7","store_id":"0a1b2c3d4e5f60718293a4b5c6d7e8f9","host":"app-1","pid":41,"started_at":"2027-01-02T02:00:00.100Z","ended_at":"2027-01-02T02:00:09Z","state":"failed","exit_code":3}]}"#;

fn name() -> LockName {
    "job".parse().unwrap()
}

fn change(record: &mut JobRecord, change: &JobChange) -> Result<JobChanged> {
    let (write, changed) = change.apply(&name(), record)?;
    write.into_iter().for_each(|write| record.text = write.text);
    Ok(changed)
}

fn asked(occasion: Occasion) -> RunStart {
    let (owner, identity) = (OwnerId::random(), Identity::default());
    let holder = RunHolder { owner, token: None, store_id: None, identity };
    RunStart { holder, occasion, next_period: None, schedule: None, retries: 0 }
}

/// False: the run was not due.
fn run(record: &mut JobRecord, asked: RunStart, exit_code: i32) -> bool {
    let end = JobChange::End { owner: asked.holder.owner, exit_code, took: None };
    change(record, &JobChange::Start(asked.into())).unwrap().count == 1
        && change(record, &end).unwrap().count == 1
}

#[test]
fn format_1_reads_and_writes_alike() {
    let job = JobRecord { text: SAMPLE.to_owned(), store_time: None }.parse(&name()).unwrap();
    let shown = "2027-01-02T02:00:00Z, attempt 2: failed with exit code 3; app-1 pid 41 from 2027-01-02T02:00:00Z for 8.9 s, token 7";
    assert_eq!(job.runs[0].to_string(), shown);
    assert_eq!(format::write(&job), SAMPLE);
    assert!(!format!("{job:?}").contains("5f0c6a1e0"));
}

#[test]
fn a_damaged_record_starts_nothing_until_it_is_forgotten() {
    for text in [&SAMPLE[..200], "{}", r#"{"v":2}"#, &SAMPLE.replace("failed", "succeeded")] {
        let mut record = JobRecord { text: text.to_owned(), store_time: None };
        let asked = asked(Occasion::Key("k".to_owned()));
        let error = change(&mut record, &JobChange::Start(asked.clone().into())).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt);
        assert!(error.to_string().contains("`cerrojo jobs forget --all job`"), "{error}");
        change(&mut record, &JobChange::Forget(Forget::All)).unwrap();
        assert!(run(&mut record, asked, 0));
    }
}

// Proves: once-per-key
#[test]
fn the_last_100_keys_are_remembered_however_often_one_fails() {
    let (mut record, key) = (JobRecord::default(), |n: u32| asked(Occasion::Key(n.to_string())));
    assert!((0..100).all(|number| run(&mut record, key(number), 0)));
    assert!((0..30).all(|_| run(&mut record, key(100), 1)));
    assert_eq!(record.parse(&name()).unwrap().runs[0].attempt, 30);
    assert!(!run(&mut record, key(1), 0));
    assert!(run(&mut record, key(0), 0));
}

#[test]
fn the_last_success_outlasts_any_number_of_failures() {
    let (mut record, period) =
        (JobRecord::default(), |ms| Occasion::Period(UtcTime::from_millis(ms)));
    assert!((0..50).all(|ms| run(&mut record, asked(period(ms)), i32::from(ms > 1))));
    let job = record.parse(&name()).unwrap();
    assert_eq!((job.runs.len(), &job.last_success().unwrap().occasion), (21, &period(1)));
}

// Proves: bounded-cost
#[test]
fn the_longest_record_has_less_than_512_kib() {
    let mut job = JobRecord::default().without_runs(&name());
    for number in 0..300_u32 {
        let mut asked = asked(Occasion::Key(format!("{:\"<256}", number.min(200))));
        let (host, label) = (Some("\u{1}".repeat(9_000)), Some("\u{1}".repeat(256)));
        asked.holder.identity = Identity { host, pid: Some(u32::MAX), label };
        (asked.holder.token, asked.holder.store_id) = (Some(u64::MAX), Some(StoreId::random()));
        assert!(start(&mut job, &asked).unwrap());
        end(&mut job, asked.holder.owner, if number == 0 { 0 } else { i32::MIN }, None).unwrap();
        trim(&mut job);
    }
    assert_eq!(job.runs.len(), 120);
    assert!(format::write(&job).len() < 512 * 1_024);
}

// Proves: clean-up
#[test]
fn a_yearly_job_is_pruned_400_days_after_the_period_that_it_missed() {
    let now = UtcTime::now();
    let mut record = JobRecord { text: String::new(), store_time: Some(now) };
    let yearly = RunStart { next_period: Some(now + 365 * DAY), ..asked(Occasion::Period(now)) };
    assert!(run(&mut record, yearly, 0));
    for (days, count) in [(366, 0), (765, 0), (766, 1)] {
        assert_eq!(
            change(&mut record, &JobChange::Prune(days * DAY)).unwrap().count,
            count,
            "day {days}"
        );
    }
    assert_eq!(record.text, "");
}

#[test]
fn a_token_is_compared_only_with_those_of_its_own_store() {
    let mut record = JobRecord { text: SAMPLE.to_owned(), store_time: None };
    let mut stale = asked(Occasion::Period("2027-01-02T03:00:00Z".parse().unwrap()));
    stale.holder.token = Some(6);
    stale.holder.store_id = record.parse(&name()).unwrap().runs[0].store_id;
    let refused = change(&mut record, &JobChange::Start(stale.clone().into()));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Lost);
    stale.holder.store_id = Some(StoreId::random());
    assert!(run(&mut record, stale, 0));
}

#[test]
fn a_start_behind_a_period_a_year_ahead_names_the_command_that_forgets_it() {
    let (mut record, now) = (JobRecord::default(), UtcTime::now());
    assert!(run(&mut record, asked(Occasion::Period(now + 365 * DAY)), 0));
    let error =
        change(&mut record, &JobChange::Start(asked(Occasion::Period(now)).into())).unwrap_err();
    assert!(error.to_string().contains("`cerrojo jobs forget --from "), "{error}");
}
