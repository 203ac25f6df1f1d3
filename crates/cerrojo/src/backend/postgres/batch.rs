//! Turns a batch of calls into one statement, and the server's rows into answers.
//!
//! The statement calls an SQL function with one array for each column of the batch. A call that is alone goes to a twin of that
//! function, which takes plain values. An acquire continues in `lock_acquire` or `lock_acquire_one`, in `sql/acquire.sql`.

use std::{collections::HashMap, error::Error, fmt, num::NonZeroU64, time::Duration};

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

impl Call {
    pub(crate) fn function(&self) -> Function {
        match self.operation {
            _ if !self.share.is_exclusive() => Function::Sharing,
            Operation::Downgrade => Function::Sharing,
            Operation::Acquire { .. } => Function::Acquire,
            Operation::Renew { .. } => Function::Renew,
            Operation::Release { ends_us: Some(_) } => Function::GiveBack,
            Operation::Release { ends_us: None } => Function::Release,
        }
    }

    fn successors(&self) -> u8 {
        match self.operation {
            Operation::Acquire { successors, .. } => successors,
            _ => 0,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Acquire {
        ttl: Ttl,
        identity: std::sync::Arc<Identity>,
        /// The waiter's notification channel; empty if it polls. `None`: the request does not wait.
        channel: Option<String>,
        asked: Instant,
        /// How many tokens to reserve for passing.
        successors: u8,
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
    /// No later grant of the name has one of this many numbers after `number`.
    pub(crate) reserved: u8,
}

/// Sends the batches of one connection.
pub(crate) struct BatchSender {
    names: Names,
    /// The lock table's OID when the connection was opened.
    table: i64,
    /// The server's clock, as its latest answer has shown it.
    clock: ServerClock,
    /// See [`StoreInfo::has_single_calls`].
    has_single_calls: bool,
    statements: HashMap<Shape, CachedStatement>,
}

impl BatchSender {
    pub(crate) fn new(names: Names, info: &StoreInfo) -> Self {
        let StoreInfo { table, clock, has_single_calls, .. } = *info;
        Self { names, table, clock, has_single_calls, statements: HashMap::new() }
    }

    /// Whether these calls gain from waiting for their row at the first attempt. In a hand-over, the last holder's next acquire and
    /// the new holder's renewal come at the same moment. An acquire that does not wait only reads the row of a held lock.
    pub(crate) fn gains_from_row_wait(&self, calls: &[Call]) -> bool {
        let is_try =
            |call: &Call| matches!(call.operation, Operation::Acquire { channel: None, .. });
        self.shape(calls).is_single && !calls.iter().any(is_try)
    }

    fn shape(&self, calls: &[Call]) -> Shape {
        let function = calls.first().map_or(Function::Acquire, Call::function);
        Shape {
            function,
            is_single: self.has_single_calls && calls.len() == 1 && function.has_twin(),
            reserves: self.has_single_calls && calls.iter().any(|call| call.successors() > 0),
        }
    }

    /// Runs calls of one [`Function`] in one round trip and one commit. Returns one answer for each call, in their order.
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
        let row_wait_ms = i64::try_from(row_wait.as_millis()).unwrap_or(0);
        let batch =
            Batch::of(self.shape(calls), calls, [self.table, self.clock.at(until), row_wait_ms]);
        let statement = self.statements.entry(batch.shape);
        let statement =
            statement.or_insert_with(|| CachedStatement::new(batch.shape.statement(&self.names)));
        match connection.query_cached(until, statement, &batch.parameters()).await {
            Ok(rows) => {
                let row = rows.first().ok_or_else(|| wrong("nothing"))?;
                let (clock_us, answers) =
                    if batch.shape.is_single { read_single(row)? } else { read_batch(row)? };
                if let Some(micros) = clock_us {
                    self.clock = ServerClock { read_at: Instant::now(), micros };
                }
                batch.in_order(calls, answers, batch.reserved(row)?)
            }
            Err(error) if error.is_lock_timeout() => Ok(vec![Answer::Busy; calls.len()]),
            Err(error) => Err(error),
        }
    }
}

/// An SQL function that serves calls. The names for releases are the reverse of the SPI's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Function {
    Acquire,
    Renew,
    /// Releases a lease only if it has the end that the call names.
    GiveBack,
    /// Releases whatever the owner holds or waits for.
    Release,
    Sharing,
}

impl Function {
    /// Its name, how many of the first [`Columns::parameters`] it takes, and how many of the last [`Batch::numbers`].
    fn signature(self) -> (&'static str, usize, usize) {
        match self {
            Self::Acquire => ("acquire", 6, 3),
            Self::Renew => ("renew", 3, 1),
            Self::GiveBack => ("give_back", 3, 1),
            Self::Release => ("release", 2, 1),
            Self::Sharing => ("sharing", 7, 3),
        }
    }

    fn has_twin(self) -> bool {
        matches!(self, Self::Acquire | Self::Renew | Self::GiveBack)
    }
}

/// All that the text of a statement depends on.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shape {
    function: Function,
    /// Whether it calls the function's twin for one request.
    is_single: bool,
    /// Whether it reserves tokens after a grant. Their number is the last parameter.
    reserves: bool,
}

impl Shape {
    /// For acquires: `SELECT * FROM "cerrojo"."lock_acquire"($1, $2::uuid[], ...)`.
    fn statement(self, names: &Names) -> String {
        let (name, columns, numbers) = self.function.signature();
        let last = columns + numbers;
        let others: Vec<_> = (3..=last).map(|number| format!("${number}")).collect();
        let others = others.join(", ");
        // Owners are sent as text.
        let (call, is_granted) = match self.is_single {
            true => (
                format!(r#""lock_{name}_one"($1, $2::uuid, {others})"#),
                "pg_catalog.starts_with(answer, 'granted')",
            ),
            false => (
                format!(r#""lock_{name}"($1, $2::uuid[], {others})"#),
                "'granted' = ANY (outcomes)",
            ),
        };
        names.fill_in(&match self {
            Self { reserves: true, .. } => format!(
                r#"SELECT *, CASE WHEN {is_granted} THEN "cerrojo"."lock_reserve"(${}) ELSE 0 END AS reserved FROM "cerrojo".{call} answer"#,
                last + 1
            ),
            Self { is_single: true, .. } => format!(r#"SELECT "cerrojo".{call} AS answer"#),
            Self { .. } => format!(r#"SELECT * FROM "cerrojo".{call}"#),
        })
    }
}

/// The calls of one statement. Only calls about shares may have a name in common.
struct Batch {
    shape: Shape,
    columns: Columns,
    /// The lock table's OID, the deadline by the server's clock, and how many ms a request that is alone waits for its row.
    numbers: [i64; 3],
    /// The most successors of any call.
    successors: i64,
}

impl Batch {
    fn of(shape: Shape, calls: &[Call], numbers: [i64; 3]) -> Self {
        let mut order: Vec<_> = calls.iter().enumerate().collect();
        // All batches take their names in the same order, so their inserts cannot deadlock.
        order.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        let mut columns = Columns::default();
        for (index, call) in order {
            match shape.function {
                Function::Sharing => columns.add_sharing(index, call),
                _ => columns.add(index, call),
            }
        }
        let successors = calls.iter().map(Call::successors).max().map_or(0, i64::from);
        Self { shape, columns, numbers, successors }
    }

    fn parameters(&self) -> Vec<Parameter<'_>> {
        let (_, columns, numbers) = self.shape.function.signature();
        let columns = self.columns.parameters(self.shape.is_single).into_iter().take(columns);
        let numbers = self.numbers.iter().skip(self.numbers.len().saturating_sub(numbers));
        let numbers = numbers.chain(self.shape.reserves.then_some(&self.successors));
        columns.chain(numbers.map(|number| -> Parameter<'_> { (number, Type::INT8) })).collect()
    }

    fn reserved(&self, row: &Row) -> Result<u8, PgError> {
        if !self.shape.reserves {
            return Ok(0);
        }
        let reserved: i64 = row.try_get("reserved").map_err(PgError::Call)?;
        u8::try_from(reserved).map_err(|_| wrong("a number of tokens"))
    }

    /// One answer for each call, in the order in which they were given. Each grant gets its part of the reserved tokens.
    fn in_order(
        &self,
        calls: &[Call],
        read: Answers,
        reserved: u8,
    ) -> Result<Vec<Answer>, PgError> {
        let mut answers = vec![None; calls.len()];
        for (at, answer) in read {
            if let Some(slot) =
                self.columns.indexes.get(at).and_then(|index| answers.get_mut(*index))
            {
                *slot = Some(answer);
            }
        }
        let answers = answers.into_iter().zip(calls).map(|(answer, call)| match answer {
            Some(Answer::Granted(granted)) => Ok(Answer::Granted(Granted {
                reserved: reserved.min(call.successors()),
                ..granted
            })),
            answer => answer.ok_or_else(|| wrong("fewer results than requests")),
        });
        answers.collect()
    }
}

/// Each answer with the index of its request in the statement.
type Answers = Vec<(usize, Answer)>;

/// Reads the server's clock and the answer from a line such as `granted CLOCK_US TOKEN HELD`: see `sql/tables.sql`.
fn read_single(row: &Row) -> Result<(Option<i64>, Answers), PgError> {
    let line: &str = row.try_get("answer").map_err(PgError::Call)?;
    let mut words = line.splitn(4, ' ');
    let outcome = words.next().unwrap_or_default();
    let mut number = || words.next().and_then(|word| word.parse().ok());
    let (clock_us, token) = (number(), number());
    Ok((clock_us, vec![(0, read_answer(outcome, token, words.next())?)]))
}

/// Reads the server's clock and the answers from a row of arrays.
fn read_batch(row: &Row) -> Result<(Option<i64>, Answers), PgError> {
    let requests: Vec<i64> = row.try_get("requests").map_err(PgError::Call)?;
    let outcomes: Vec<String> = row.try_get("outcomes").map_err(PgError::Call)?;
    let tokens: Vec<Option<i64>> = row.try_get("tokens").map_err(PgError::Call)?;
    let held: Vec<Option<String>> = row.try_get("held").map_err(PgError::Call)?;
    let columns = requests.into_iter().zip(outcomes).zip(tokens.into_iter().zip(held));
    let answers = columns.map(|((request, outcome), (token, held))| {
        let index = usize::try_from(request - 1).map_err(|_| wrong("a request"))?;
        Ok((index, read_answer(&outcome, token, held.as_deref())?))
    });
    Ok((row.try_get("clock_us").ok(), answers.collect::<Result<_, PgError>>()?))
}

pub(crate) fn read_answer(
    outcome: &str,
    token: Option<i64>,
    held: Option<&str>,
) -> Result<Answer, PgError> {
    Ok(match (outcome, held) {
        ("granted", ends) => {
            let (ends, share) = with_share(ends.unwrap_or_default(), ' ')?;
            let (number, ends_us) = (number(token)?, ends.parse().ok());
            Answer::Granted(Granted { number, ends_us, share, reserved: 0 })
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
    owners: Vec<Owner>,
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
        self.owners.push(Owner(call.owner.to_hex()));
        match &call.operation {
            Operation::Release { ends_us } => self.times.push(*ends_us),
            Operation::Downgrade => self.times.push(None),
            Operation::Renew { ttl } => self.times.push(Some(millis(*ttl))),
            Operation::Acquire { ttl, identity, channel, asked, .. } => {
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

    fn parameters(&self, is_single: bool) -> [Parameter<'_>; 7] {
        const TEXT: [Type; 2] = [Type::TEXT, Type::TEXT_ARRAY];
        const NUMBER: [Type; 2] = [Type::INT8, Type::INT8_ARRAY];
        [
            parameter(&self.names, TEXT, is_single),
            parameter(&self.owners, TEXT, is_single),
            parameter(&self.times, NUMBER, is_single),
            parameter(&self.identities, TEXT, is_single),
            parameter(&self.channels, TEXT, is_single),
            parameter(&self.asked, NUMBER, is_single),
            parameter(&self.verbs, TEXT, is_single),
        ]
    }
}

/// A column as an array, or its only value.
#[allow(clippy::ptr_arg, reason = "a slice cannot become a `dyn ToSql`")]
fn parameter<T: ToSql + Sync>(
    column: &Vec<T>,
    [one, array]: [Type; 2],
    is_single: bool,
) -> Parameter<'_> {
    match column.first() {
        Some(value) if is_single => (value, one),
        _ => (column, array),
    }
}

fn millis(ttl: Ttl) -> i64 {
    i64::try_from(ttl.get().as_millis()).unwrap_or(i64::MAX)
}

/// Hides an owner id: the driver logs the parameters of prepared statements.
struct Owner(String);

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an owner")
    }
}

impl ToSql for Owner {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.0.to_sql(kind, out)
    }

    fn accepts(kind: &Type) -> bool {
        <String as ToSql>::accepts(kind)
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

    #[test]
    fn names_are_sent_in_order() {
        let calls = [("c", 5), ("a", 6), ("b", 7)].map(|(name, end)| Call {
            name: name.parse().unwrap(),
            owner: OwnerId::random(),
            share: Share::Exclusive,
            operation: Operation::Release { ends_us: Some(end) },
        });
        let shape = Shape { function: Function::GiveBack, is_single: false, reserves: false };
        let batch = Batch::of(shape, &calls, [0; 3]);
        assert_eq!(
            shape.statement(&Names::of("lock")),
            r#"SELECT * FROM "cerrojo"."lock_give_back"($1, $2::uuid[], $3, $4)"#
        );
        assert_eq!(batch.parameters().len(), 4);
        assert_eq!(batch.columns.names, ["a", "b", "c"]);
        assert_eq!(batch.columns.times, [Some(6), Some(7), Some(5)]);
        assert_eq!(batch.columns.indexes, [1, 2, 0]);
        assert!(!format!("{:?}", batch.parameters()).contains(&calls[0].owner.to_hex()));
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
