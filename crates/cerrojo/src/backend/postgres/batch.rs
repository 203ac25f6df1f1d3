//! Turns a batch of calls into one statement, and the server's rows into answers.
//!
//! The statement calls an SQL function with one array for each column of the batch. An acquire continues in `lock_acquire`, in
//! `sql/acquire.sql`.

use std::{
    collections::HashMap,
    error::Error,
    fmt::{self, Write},
    num::NonZeroU64,
    time::Duration,
};

use serde::{Deserialize, Deserializer};
use tokio_postgres::{
    Row,
    types::{IsNull, ToSql, Type, private::BytesMut, to_sql_checked},
};

use super::{
    connection::{CachedStatement, Connection, Parameter, StoreInfo},
    error::{CallError, PgError},
};
use crate::{
    HolderInfo, Identity, LockName, OwnerId, Share, Ttl, clock::Instant,
    net::late_requests::ServerClock, spi::note, values::sql::Names,
};

/// A request for one name.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) name: LockName,
    pub(crate) owner: OwnerId,
    /// What is to be acquired, or what the owner is believed to have. `lock_sharing` serves all but the exclusive one.
    pub(crate) share: Share,
    pub(crate) operation: Operation,
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Acquire {
        ttl: Ttl,
        identity: std::sync::Arc<Identity>,
        /// The waiter's notification channel; empty if it polls. `None`: the request does not wait.
        channel: Option<String>,
        asked: Instant,
    },
    Renew {
        ttl: Ttl,
    },
    Release {
        /// The end of the lease to release. `None`: any lease or queue entry of the owner.
        ends_us: Option<i64>,
    },
    Downgrade,
}

/// The answer to one request of a batch.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Granted(Granted),
    Held(Held),
    /// The lease has another end than the request named. Nothing was done.
    Renewed(Held),
    Released,
    /// The name has this number of permits, and the request has named another.
    OtherTotal(u32),
    Gone(CurrentHolder),
    /// Another transaction holds the row: retry.
    Busy,
    /// The call arrived after its time limit, or the server's clock has jumped. Nothing was done: retry.
    Late,
}

/// A lease as the store has granted or renewed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) number: NonZeroU64,
    /// The end of the lease by the server's clock. Each renewal raises it, so it identifies the lease's state. `None`:
    /// not reported, as by a store of the first release.
    pub(crate) ends_us: Option<i64>,
    pub(crate) share: Share,
}

/// Sends the batches of one connection.
pub(crate) struct BatchSender {
    names: Names,
    /// The lock table's OID when the connection was opened.
    table: i64,
    /// The server's clock, as its latest answer has shown it.
    clock: ServerClock,
    /// The statements in use, by [`Batch::functions`].
    statements: HashMap<u8, CachedStatement>,
}

impl BatchSender {
    pub(crate) fn new(names: Names, info: &StoreInfo) -> Self {
        Self { names, table: info.table, clock: info.clock, statements: HashMap::new() }
    }

    /// Runs the calls in one round trip and one commit. Returns one answer for each call, in their order.
    ///
    /// The server gets the deadline `until` in its own clock, and grants nothing after it. Otherwise a delayed acquire could arrive
    /// after its own release, and block the lock for a TTL. A tombstone for each owner would cost a write and a clean-up.
    pub(crate) async fn send(
        &mut self,
        connection: &mut Connection,
        calls: &[Call],
        until: Instant,
        row_wait: Duration,
    ) -> Result<Vec<Answer>, PgError> {
        let options = BatchOptions { table: self.table, until_us: self.clock.at(until), row_wait };
        let batch = Batch::of(calls, &options);
        let statement = self.statements.entry(batch.functions());
        let statement =
            statement.or_insert_with(|| CachedStatement::new(batch.statement(&self.names)));
        match connection.query_cached(until, statement, &batch.parameters()).await {
            Ok(rows) => {
                self.clock = Batch::clock(&rows, Instant::now()).unwrap_or(self.clock);
                batch.answers(&rows)
            }
            Err(error) if error.is_lock_timeout() => Ok(vec![Answer::Busy; calls.len()]),
            Err(error) => Err(error),
        }
    }
}

/// The functions, in the order in which a statement runs them.
const FUNCTIONS: [Function; 5] = [
    Function { name: "acquire", arrays: 6, numbers: 3 },
    Function { name: "renew", arrays: 3, numbers: 1 },
    Function { name: "give_back", arrays: 3, numbers: 1 },
    Function { name: "release", arrays: 2, numbers: 1 },
    Function { name: "sharing", arrays: 7, numbers: 3 },
];

/// An SQL function. Its arguments are the first `arrays` of [`Columns::arrays`], and the last `numbers` of the batch's numbers.
#[derive(Clone, Copy)]
struct Function {
    name: &'static str,
    arrays: usize,
    numbers: usize,
}

/// The calls of one statement, sorted by SQL function. Only calls about shares may have a name in common.
struct Batch {
    columns: [Columns; 5],
    size: usize,
    numbers: [i64; 3],
}

/// The parameters of a whole batch.
struct BatchOptions {
    /// The lock table's OID. A table that was created anew is another store, and refuses the batch.
    table: i64,
    /// Until when grants may be made, by the server's clock.
    until_us: i64,
    /// How long a request that is alone waits for its row.
    row_wait: Duration,
}

impl Batch {
    fn of(calls: &[Call], options: &BatchOptions) -> Self {
        let row_wait_ms = i64::try_from(options.row_wait.as_millis()).unwrap_or(0);
        let numbers = [options.table, options.until_us, row_wait_ms];
        let mut batch = Self { columns: Default::default(), size: calls.len(), numbers };
        let mut order: Vec<_> = calls.iter().enumerate().collect();
        // All batches take their names in the same order, so their inserts cannot deadlock.
        order.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        let [acquire, renew, give_back, release, sharing] = &mut batch.columns;
        for (index, call) in order {
            match (&call.operation, call.share.is_exclusive()) {
                (Operation::Downgrade, _) | (_, false) => sharing.add_sharing(index, call),
                (Operation::Acquire { .. }, _) => acquire.add(index, call),
                (Operation::Renew { .. }, _) => renew.add(index, call),
                // The stored names are the reverse of the SPI's: `lock_give_back` checks the lease's end, and `lock_release` does not.
                (Operation::Release { ends_us: Some(_) }, _) => give_back.add(index, call),
                (Operation::Release { ends_us: None }, _) => release.add(index, call),
            }
        }
        batch
    }

    fn used(&self) -> impl Iterator<Item = (usize, Function, &Columns)> {
        let all = FUNCTIONS.into_iter().zip(&self.columns).enumerate();
        all.filter(|(_, (_, columns))| !columns.indexes.is_empty()).map(|(at, (f, c))| (at, f, c))
    }

    /// The SQL functions that the batch calls, as a bit set. Batches with equal sets have the same statement.
    fn functions(&self) -> u8 {
        self.used().fold(0, |set, (at, ..)| set | (1 << at))
    }

    /// For acquires: `SELECT 0 AS function, * FROM "cerrojo"."lock_acquire"($1, $2::uuid[], ...)`.
    fn statement(&self, names: &Names) -> String {
        let mut text = String::new();
        let mut next = 1;
        for (at, Function { name, arrays, numbers }, _) in self.used() {
            let join = if text.is_empty() { "" } else { " UNION ALL " };
            // Writing to a text does not fail.
            let _ =
                write!(text, "{join}SELECT {at} AS function, * FROM \"cerrojo\".\"lock_{name}\"(");
            for argument in 0..arrays + numbers {
                let comma = if argument == 0 { "" } else { ", " };
                // Owners are sent as text.
                let cast = if argument == 1 { "::uuid[]" } else { "" };
                let _ = write!(text, "{comma}${next}{cast}");
                next += 1;
            }
            text.push(')');
        }
        names.fill_in(&text)
    }

    fn parameters(&self) -> Vec<Parameter<'_>> {
        let mut parameters = Vec::new();
        for (_, Function { arrays, numbers, .. }, columns) in self.used() {
            parameters.extend(columns.arrays().into_iter().take(arrays));
            let unused = self.numbers.len().saturating_sub(numbers);
            let numbers = self.numbers.iter().skip(unused);
            parameters.extend(numbers.map(|number| -> Parameter<'_> { (number, Type::INT8) }));
        }
        parameters
    }

    /// The server's clock during the batch.
    fn clock(rows: &[Row], read_at: Instant) -> Option<ServerClock> {
        let micros = rows.last()?.try_get("clock_us").ok()?;
        Some(ServerClock { read_at, micros })
    }

    /// One answer for each request, in the order in which they were given.
    fn answers(&self, rows: &[Row]) -> Result<Vec<Answer>, PgError> {
        let mut answers = vec![None; self.size];
        for row in rows {
            let function: i32 = row.try_get("function").map_err(PgError::Call)?;
            let columns = usize::try_from(function).ok().and_then(|at| self.columns.get(at));
            for (at, answer) in read_answers(row)? {
                let index = columns.and_then(|columns| columns.indexes.get(at));
                if let Some(slot) = index.and_then(|index| answers.get_mut(*index)) {
                    *slot = Some(answer);
                }
            }
        }
        let all: Option<Vec<_>> = answers.into_iter().collect();
        all.ok_or_else(|| CallError::Answer("fewer results than requests".to_owned()).into())
    }
}

/// Reads one row of arrays. Each answer comes with the index of its request.
fn read_answers(row: &Row) -> Result<Vec<(usize, Answer)>, PgError> {
    let requests: Vec<i64> = row.try_get("requests").map_err(PgError::Call)?;
    let outcomes: Vec<String> = row.try_get("outcomes").map_err(PgError::Call)?;
    let tokens: Vec<Option<i64>> = row.try_get("tokens").map_err(PgError::Call)?;
    let held: Vec<Option<String>> = row.try_get("held").map_err(PgError::Call)?;
    let columns = requests.into_iter().zip(outcomes).zip(tokens.into_iter().zip(held));
    columns
        .map(|((request, outcome), (token, held))| {
            let index = usize::try_from(request - 1).map_err(|_| wrong("a request"))?;
            Ok((index, read_answer(&outcome, token, held.as_deref())?))
        })
        .collect()
}

pub(crate) fn read_answer(
    outcome: &str,
    token: Option<i64>,
    held: Option<&str>,
) -> Result<Answer, PgError> {
    Ok(match (outcome, held) {
        ("granted", ends) => {
            let (ends, share) = with_share(ends.unwrap_or_default(), ' ')?;
            Answer::Granted(Granted { number: number(token)?, ends_us: ends.parse().ok(), share })
        }
        ("total", _) => {
            let total = token.and_then(|total| u32::try_from(total).ok());
            Answer::OtherTotal(total.ok_or_else(|| wrong("a number of permits"))?)
        }
        ("held", Some(held)) => Answer::Held(Held::of_json(held)?),
        ("renewed", Some(held)) => Answer::Renewed(Held::of_json(held)?),
        ("released", _) => Answer::Released,
        ("gone", None) => Answer::Gone(CurrentHolder::Unknown),
        ("gone", Some("null")) => Answer::Gone(CurrentHolder::Nobody),
        ("gone", Some(held)) => Answer::Gone(CurrentHolder::Holder(Held::of_json(held)?)),
        ("busy", _) => Answer::Busy,
        ("late", _) => Answer::Late,
        _ => return Err(wrong(outcome)),
    })
}

fn number(token: Option<i64>) -> Result<NonZeroU64, PgError> {
    let number = token.and_then(|token| u64::try_from(token).ok()).and_then(NonZeroU64::new);
    number.ok_or_else(|| wrong("a token"))
}

/// The columns of one function's requests.
#[derive(Default)]
struct Columns {
    /// The index of each request in the batch.
    indexes: Vec<usize>,
    names: Vec<String>,
    owners: Owners,
    /// TTLs in ms; for releases, ends in µs.
    times: Vec<Option<i64>>,
    identities: Vec<String>,
    channels: Vec<Option<String>>,
    asked: Vec<i64>,
    verbs: Vec<String>,
}

impl Columns {
    fn add(&mut self, index: usize, call: &Call) {
        self.indexes.push(index);
        self.names.push(call.name.as_str().to_owned());
        self.owners.0.push(call.owner.to_hex());
        match &call.operation {
            Operation::Release { ends_us } => self.times.push(*ends_us),
            Operation::Downgrade => self.times.push(None),
            Operation::Renew { ttl } => self.times.push(Some(millis(*ttl))),
            Operation::Acquire { ttl, identity, channel, asked } => {
                self.times.push(Some(millis(*ttl)));
                self.identities.push(note::to_array(identity));
                self.channels.push(channel.clone());
                self.asked.push(i64::try_from(asked.as_nanos()).unwrap_or(i64::MAX));
            }
        }
    }

    /// Requests of all kinds stand side by side here, so each fills all columns.
    fn add_sharing(&mut self, index: usize, call: &Call) {
        self.add(index, call);
        self.verbs.push(match call.operation {
            Operation::Acquire { .. } => call.share.to_string(),
            Operation::Renew { .. } => "renew".to_owned(),
            Operation::Release { .. } => "release".to_owned(),
            Operation::Downgrade => "downgrade".to_owned(),
        });
        self.identities.resize(self.verbs.len(), String::new());
        self.channels.resize(self.verbs.len(), None);
        self.asked.resize(self.verbs.len(), 0);
    }

    fn arrays(&self) -> [Parameter<'_>; 7] {
        [
            (&self.names, Type::TEXT_ARRAY),
            (&self.owners, Type::TEXT_ARRAY),
            (&self.times, Type::INT8_ARRAY),
            (&self.identities, Type::TEXT_ARRAY),
            (&self.channels, Type::TEXT_ARRAY),
            (&self.asked, Type::INT8_ARRAY),
            (&self.verbs, Type::TEXT_ARRAY),
        ]
    }
}

fn millis(ttl: Ttl) -> i64 {
    i64::try_from(ttl.get().as_millis()).unwrap_or(i64::MAX)
}

/// Hides the owner ids: the driver logs the parameters of prepared statements.
#[derive(Default)]
struct Owners(Vec<String>);

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} owners", self.0.len())
    }
}

impl ToSql for Owners {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.0.to_sql(kind, out)
    }

    fn accepts(kind: &Type) -> bool {
        <Vec<String> as ToSql>::accepts(kind)
    }

    to_sql_checked!();
}

/// The current holder of a lock that the request's owner does not hold.
#[derive(Clone, Debug)]
pub(crate) enum CurrentHolder {
    Holder(Held),
    Nobody,
    /// A store of an earlier release does not report the holder.
    Unknown,
}

/// The holder, as the store reports it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Held {
    pub(crate) owner: String,
    pub(crate) token: i64,
    identity: String,
    held_ms: i64,
    ends_ms: i64,
    /// As in [`Granted`].
    pub(crate) ends_us: Option<i64>,
    broken: bool,
    again_ms: i64,
    #[serde(default, deserialize_with = "share_of_json")]
    pub(crate) share: Share,
    /// Whether it is a share of the owner that has asked.
    #[serde(default)]
    pub(crate) is_own: bool,
    /// Whether an operator has removed the waiter that has asked.
    #[serde(default)]
    pub(crate) is_removed: bool,
}

fn share_of_json<'de, D: Deserializer<'de>>(json: D) -> Result<Share, D::Error> {
    String::deserialize(json)?.parse().map_err(serde::de::Error::custom)
}

/// Answers that tell no share are about an exclusive one.
fn share(text: Option<&str>) -> Result<Share, PgError> {
    text.map_or(Ok(Share::Exclusive), |text| text.parse().map_err(|_| wrong("a share")))
}

/// A text, and the share that may follow it.
pub(crate) fn with_share(text: &str, separator: char) -> Result<(&str, Share), PgError> {
    let (first, second) = text.split_once(separator).unzip();
    Ok((first.unwrap_or(text), share(second)?))
}

impl Held {
    /// From a row of `lock_listing` or `lock_leases`, or of their forerunners, which tell neither share nor end.
    pub(crate) fn of_row(row: &Row) -> Result<(LockName, Self), PgError> {
        let name: &str = row.try_get("name").map_err(PgError::Call)?;
        let name = name.parse().map_err(|_| wrong("a name"))?;
        let held = Self {
            owner: row.try_get("owner").map_err(PgError::Call)?,
            token: row.try_get("token").map_err(PgError::Call)?,
            identity: row.try_get("identity").map_err(PgError::Call)?,
            held_ms: row.try_get("held_ms").map_err(PgError::Call)?,
            ends_ms: row.try_get("ends_ms").map_err(PgError::Call)?,
            ends_us: row.try_get("ends_us").ok(),
            broken: row.try_get("broken").map_err(PgError::Call)?,
            again_ms: 0,
            share: share(row.try_get("share").ok())?,
            is_own: false,
            is_removed: false,
        };
        Ok((name, held))
    }

    pub(crate) fn of_json(text: &str) -> Result<Self, PgError> {
        serde_json::from_str(text).map_err(|_| wrong("the holder cannot be read"))
    }

    pub(crate) fn info(&self, name: LockName) -> HolderInfo {
        let (identity, activity) = note::from_array(&self.identity);
        HolderInfo {
            share: self.share,
            name,
            owner: self.owner.clone(),
            token: u64::try_from(self.token).ok(),
            identity,
            activity,
            held_for: Some(duration_of_ms(self.held_ms)),
            ends_in: Some(duration_of_ms(self.ends_ms)),
            broken: self.broken,
        }
    }

    pub(crate) fn ask_again_in(&self) -> Duration {
        duration_of_ms(self.again_ms)
    }
}

fn duration_of_ms(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn wrong(what: &str) -> PgError {
    CallError::Answer(what.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;

    fn call(name: &str, operation: Operation) -> Call {
        Call {
            name: name.parse().unwrap(),
            owner: OwnerId::random(),
            share: Share::Exclusive,
            operation,
        }
    }

    #[test]
    fn names_are_in_order_and_functions_are_joined() {
        let ttl = Ttl::secs(1).unwrap();
        let release = |ends_us| Operation::Release { ends_us };
        let calls = [
            call("c", release(None)),
            call("b", Operation::Renew { ttl }),
            call("a", release(None)),
            call("d", release(Some(7))),
        ];
        let batch =
            Batch::of(&calls, &BatchOptions { table: 0, until_us: 0, row_wait: Duration::ZERO });
        assert_eq!(
            batch.statement(&Names::of("lock")),
            "SELECT 1 AS function, * FROM \"cerrojo\".\"lock_renew\"($1, $2::uuid[], $3, $4) UNION ALL \
             SELECT 2 AS function, * FROM \"cerrojo\".\"lock_give_back\"($5, $6::uuid[], $7, $8) UNION ALL \
             SELECT 3 AS function, * FROM \"cerrojo\".\"lock_release\"($9, $10::uuid[], $11)"
        );
        assert_eq!(batch.parameters().len(), 11);
        assert_eq!(batch.columns[2].times, [Some(7)]);
        assert_eq!(batch.columns[3].names, ["a", "c"]);
        assert_eq!(batch.columns[3].indexes, [2, 0]);
    }

    #[test]
    fn identities_go_both_ways_and_garbage_is_nobody() {
        let identity =
            Identity { host: Some("h\"".to_owned()), pid: Some(7), label: Some("é".to_owned()) };
        assert_eq!(note::from_array(&note::to_array(&identity)).0, identity);
        assert_eq!(note::from_array("x").0, Identity::default());
    }

    #[test]
    fn a_refusal_tells_who_has_it_and_when_to_ask_again() {
        let held = r#"{"owner":"0123abcd","token":9,"identity":"[\"h\",1,null]","held_ms":5,"ends_ms":-3,"broken":false,"again_ms":1500}"#;
        let Answer::Held(held) = read_answer("held", None, Some(held)).unwrap() else { panic!() };
        assert_eq!(held.ask_again_in(), Duration::from_millis(1_500));
        let info = held.info("n".parse().unwrap());
        assert_eq!((info.token, info.ends_in), (Some(9), Some(Duration::ZERO)));
        assert_eq!(info.identity.host.as_deref(), Some("h"));
    }

    #[test]
    fn an_unexpected_answer_is_an_error() {
        for (outcome, token, held) in [
            ("granted", None, None),
            ("granted", Some(0), None),
            ("granted", Some(1), Some("7 5/4")),
            ("total", None, None),
            ("held", None, None),
            ("?", None, None),
        ] {
            assert!(read_answer(outcome, token, held).is_err(), "{outcome}");
        }
    }
}
