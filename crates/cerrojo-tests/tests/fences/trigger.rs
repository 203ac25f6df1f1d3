//! No way of writing passes a trigger without a token.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use cerrojo::{
    LockName,
    fence::{
        http::TableTurns,
        postgres::{FenceTable, TableError, Trigger},
    },
};
use cerrojo_testbed::{PostgresServer, Shared};
use cerrojo_tests::{Group, Outcome, test_on, until};
use libtest_mimic::Trial;
use tokio_postgres::{Client, NoTls};

use crate::servers::{STORE, grant, postgres, postgres_client};

const OK: &str = "ok";
const STALE: &str = "CR002";
const OTHER_LOCK: &str = "CR009";
const NOT_WHOLE: &str = "CR010";
const MISSING: &str = "CR007";
const TABLE: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)";
const ADD: &str = "UPDATE t SET n = n + 1";

pub(crate) fn group() -> Group {
    let server = Arc::default();
    let tests = [
        // Proves: fence
        on(&server, "no_kind_of_write_passes_a_trigger_without_a_fresh_token", writes),
        on(&server, "a_malformed_setting_is_named_and_a_local_one_ends", settings),
        on(&server, "a_rollback_to_a_savepoint_undoes_write_and_fence_together", savepoints),
        on(&server, "each_value_of_a_column_has_a_fence_of_its_own", rows),
        on(&server, "partitions_and_children_are_fenced_by_any_name", families),
        on(&server, "a_newer_writer_waits_for_an_older_one_at_any_isolation_level", overlap),
        on(&server, "a_writer_needs_no_right_and_a_missing_state_refuses_it", rights),
        on(&server, "the_sql_can_be_repeated_and_a_failure_changes_nothing", applying),
        // Proves: fence
        on(&server, "a_second_set_up_in_another_schema_is_refused", second_schema),
        // Proves: fence
        on(&server, "a_fence_that_is_no_longer_whole_refuses", no_longer_whole),
        on(&server, "a_table_that_becomes_a_partition_stays_fenced", attached),
        // Proves: fence
        on(&server, "a_partition_that_moves_to_another_table_stays_fenced", moved),
        on(&server, "a_column_that_is_replaced_through_a_later_parent_refuses", replaced_above),
        on(&server, "what_an_administrator_adds_belongs_to_the_owner_of_the_fences", administered),
        on(&server, "a_third_role_keeps_a_table_unless_the_owner_lacks_a_right", of_third_role),
        on(&server, "a_trigger_with_savepoints_between_two_rows_is_no_conflict", audited),
        // Proves: fence
        on(&server, "a_migration_under_another_lock_closes_no_row_for_good", migration),
        on(&server, "a_fence_table_is_bound_to_one_lock_until_it_is_lowered", bound_table),
    ];
    Group::waiting("trigger", tests).needs("postgres")
}

fn on<F: Future<Output = Outcome> + 'static>(
    server: &Arc<Shared<PostgresServer>>,
    name: &str,
    proof: fn(Database) -> F,
) -> Trial {
    test_on(server, name, postgres, async move |server| proof(Database::on(server).await?).await)
}

/// A database of one test.
struct Database {
    server: Arc<PostgresServer>,
    name: String,
    client: Client,
}

impl Database {
    async fn on(server: Arc<PostgresServer>) -> Outcome<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        server.superuser_sql(&format!("CREATE DATABASE {name} OWNER app"))?;
        let client = postgres_client(&server.url("app", &name)).await?;
        client.batch_execute(TABLE).await?;
        Ok(Self { server, name, client })
    }

    async fn connect(&self, role: &str) -> Outcome<Client> {
        Ok(postgres_client(&self.server.url(role, &self.name)).await?)
    }

    async fn protect(&self, trigger: Trigger) -> String {
        self.run(&FenceTable::default().trigger_sql(&trigger, &[]).unwrap()).await
    }

    /// Runs the SQL in one transaction.
    async fn run(&self, sql: &str) -> String {
        let code = code_of(&self.client, sql).await;
        self.client.batch_execute("ROLLBACK").await.unwrap();
        code
    }

    async fn under(&self, token: u64, sql: &str) -> String {
        self.run(&format!("SET LOCAL cerrojo.token = {token}; {sql}")).await
    }

    async fn text(&self, query: &str) -> String {
        self.client.query_one(&format!("SELECT ({query})::text"), &[]).await.unwrap().get(0)
    }

    async fn fences(&self) -> String {
        self.text("SELECT string_agg(resource || '=' || highest, ' ' ORDER BY resource) FROM cerrojo.fence").await
    }
}

/// The SQLSTATE, or [`OK`].
async fn code_of(client: &Client, sql: &str) -> String {
    let code = |error: tokio_postgres::Error| error.code().unwrap().code().to_owned();
    client.batch_execute(sql).await.map_or_else(code, |()| OK.to_owned())
}

async fn writes(db: Database) -> Outcome {
    db.run("CREATE VIEW v AS TABLE t; CREATE TABLE p AS SELECT id FROM t; ALTER TABLE p ADD UNIQUE (id)").await;
    db.run("ALTER TABLE t ADD parent int DEFAULT 1 REFERENCES p (id) ON DELETE CASCADE").await;
    assert_eq!((&*db.protect(Trigger::on("t")).await, &*db.under(34, ADD).await), (OK, OK));
    for write in [
        ADD,
        "INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET n = 9",
        "DELETE FROM t",
        "TRUNCATE t",
        "UPDATE v SET n = 9",
        "WITH gone AS (DELETE FROM t RETURNING id) SELECT 1",
        "DELETE FROM p",
        "TRUNCATE p CASCADE",
    ] {
        assert_eq!([db.run(write).await, db.under(33, write).await], [MISSING, STALE], "{write}");
    }
    assert_eq!(code_of(&db.connect("postgres").await?, "COPY t FROM '/dev/null'").await, MISSING);
    assert_eq!([db.text("SELECT sum(n) FROM t").await, db.fences().await], ["2", "public.t=34"]);
    Ok(())
}

async fn settings(db: Database) -> Outcome {
    db.protect(Trigger::on("t")).await;
    let with = async |token: &str, store: &str, share: &str| {
        let set =
            format!("SET LOCAL cerrojo.store_id = '{store}'; SET LOCAL cerrojo.share = '{share}'");
        db.run(&format!("SET LOCAL cerrojo.token = E'{token}'; {set}; {ADD}")).await
    };
    for token in ["0", "07", "-7", "7.0", "7 7", "x", "9223372036854775808", &"1".repeat(30)] {
        assert_eq!(with(token, STORE, "").await, "22023", "{token}");
    }
    assert_eq!([with("7", "abc", "").await, with("7", STORE, "read").await], ["22023"; 2]);
    assert_eq!([with("", STORE, "").await, with("7", STORE, "shared").await], [MISSING, "CR008"]);
    assert_eq!(with(" \"9223372036854775807\"\\r\\n", &STORE.to_uppercase(), "1/4").await, OK);
    assert_eq!([with("9223372036854775807", "", "").await, db.run(ADD).await], ["CR005", MISSING]);
    Ok(())
}

async fn savepoints(db: Database) -> Outcome {
    db.protect(Trigger::on("t")).await;
    let undone = format!("BEGIN; SAVEPOINT s; {ADD}; ROLLBACK TO s");
    assert_eq!(db.under(33, &format!("{undone}; {ADD}; COMMIT")).await, OK);
    assert_eq!(db.under(34, &format!("{undone}; COMMIT")).await, OK);
    assert_eq!([db.text("SELECT sum(n) FROM t").await, db.fences().await], ["2", "public.t=33"]);
    assert_eq!(db.under(35, &format!("BEGIN; SAVEPOINT s; {ADD}; RELEASE s; COMMIT")).await, OK);
    assert_eq!(db.under(36, &format!("{ADD}; SET LOCAL cerrojo.token = 35; {ADD}")).await, STALE);
    assert_eq!(db.fences().await, "public.t=35");
    Ok(())
}

async fn rows(mut db: Database) -> Outcome {
    assert_eq!(db.protect(Trigger::on("t").by("ID").resource("account")).await, OK);
    assert_eq!(db.under(34, "DELETE FROM t WHERE id = 1").await, OK);
    assert_eq!(db.under(20, ADD).await, OK);
    for write in ["INSERT INTO t VALUES (1, 0)", "UPDATE t SET id = 1"] {
        assert_eq!(db.under(33, write).await, STALE, "{write}");
    }
    assert_eq!(db.under(19, "UPDATE t SET id = 3").await, STALE);
    assert_eq!([db.under(99, "TRUNCATE t").await, db.run(ADD).await], ["0A000", MISSING]);
    assert_eq!(db.under(99, "SELECT cerrojo.fence_check('t')").await, "22023");
    assert_eq!(db.under(21, "SELECT cerrojo.fence_check('t', ' 02')").await, OK);
    assert_eq!(db.fences().await, "account/1=34 account/2=21");

    // `admit` raises the same fence.
    let transaction = db.client.transaction().await?;
    FenceTable::default().under(grant(50)).admit(&transaction, "account/5").await?;
    transaction.commit().await?;
    let insert = format!("SET LOCAL cerrojo.store_id = '{STORE}'; INSERT INTO t VALUES (5, 0)");
    assert_eq!(db.under(49, &insert).await, STALE);

    // Each fence is written once, however many rows it has.
    db.run("CREATE TABLE many (kind text, stamp timestamptz)").await;
    assert_eq!(db.protect(Trigger::on("many").by("stamp")).await, "42703");
    db.protect(Trigger::on("many").by("kind")).await;
    let insert = "INSERT INTO many SELECT nullif(n % 3, 0) FROM generate_series(1, 300) n";
    assert_eq!(
        code_of(&db.client, &format!("BEGIN; SET LOCAL cerrojo.token = 7; SAVEPOINT s; {insert}"))
            .await,
        OK
    );
    let last = "SELECT max((ctid::text::point)[1]) < 20 FROM cerrojo.fence";
    assert_eq!(db.text(last).await, "true");
    Ok(())
}

async fn families(db: Database) -> Outcome {
    let tables = "CREATE TABLE whole (id int) PARTITION BY LIST (id); CREATE TABLE early PARTITION OF whole FOR VALUES IN (1);
        CREATE TABLE child () INHERITS (t); INSERT INTO child VALUES (3, 0);
        CREATE TABLE open (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF open DEFAULT";
    assert_eq!(db.run(tables).await, OK);
    for table in ["whole", "whole", "t", "part"] {
        assert_eq!(db.protect(Trigger::on(table).resource("all")).await, OK);
    }
    db.run("CREATE TABLE late PARTITION OF whole FOR VALUES IN (2)").await;
    assert_eq!(db.under(34, "INSERT INTO whole VALUES (1), (2)").await, OK);
    for write in [
        "DELETE FROM early",
        "TRUNCATE early",
        "DELETE FROM late",
        "DELETE FROM child",
        "INSERT INTO open VALUES (1)",
    ] {
        assert_eq!([db.run(write).await, db.under(33, write).await], [MISSING, STALE], "{write}");
    }
    assert_eq!(
        db.run("SELECT cerrojo.fence_unprotect('whole'); DELETE FROM late; TRUNCATE early").await,
        OK
    );
    Ok(())
}

/// A newer statement that has waited must not work on a snapshot without the older holder's write.
async fn overlap(db: Database) -> Outcome {
    db.run("CREATE TABLE by_row AS TABLE t; ALTER TABLE by_row ADD kind int DEFAULT 1").await;
    db.protect(Trigger::on("t")).await;
    db.protect(Trigger::on("by_row").by("kind")).await;
    let (older, newer) = (db.connect("app").await?, db.connect("app").await?);
    let check = "SELECT cerrojo.fence_check('t');";
    for (table, level, first, tokens, wanted) in [
        ("t", "READ COMMITTED", "", (1, 2), "40001"),
        ("t", "READ COMMITTED", "", (3, 4), "40001"),
        ("t", "READ COMMITTED", check, (5, 6), OK),
        ("t", "READ COMMITTED", "", (6, 6), OK),
        ("t", "REPEATABLE READ", "", (7, 8), "40001"),
        ("t", "SERIALIZABLE", "", (9, 10), "40001"),
        ("by_row", "READ COMMITTED", "", (1, 2), "40001"),
    ] {
        let begin =
            |token| format!("BEGIN ISOLATION LEVEL {level}; SET LOCAL cerrojo.token = {token}");
        let update = format!("UPDATE {table} SET n = n + 1");
        older.batch_execute(&format!("{}; {update} WHERE id = 1", begin(tokens.0))).await?;
        let second = format!("{}; {first} {update} WHERE id = 2", begin(tokens.1));
        let waiters = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()";
        let commit_when_awaited = async {
            until("the newer one waits", async || Ok(db.text(waiters).await == "1")).await?;
            Outcome::Ok(older.batch_execute("COMMIT").await?)
        };
        let (code, committed) = tokio::join!(code_of(&newer, &second), commit_when_awaited);
        committed?;
        assert_eq!(code, wanted, "{table} {level} {tokens:?}");
        newer.batch_execute("COMMIT").await?;
    }
    Ok(())
}

async fn rights(db: Database) -> Outcome {
    db.server.create_role("clerk", "")?;
    db.run("GRANT SELECT, UPDATE ON t TO clerk").await;
    db.protect(Trigger::on("t")).await;
    let clerk = db.connect("clerk").await?;
    let (write, check) =
        (format!("SET cerrojo.token = 34; {ADD}"), "SELECT cerrojo.fence_check('t')");
    assert_eq!([code_of(&clerk, &write).await, code_of(&clerk, check).await], [OK, "42501"]);
    db.run(&FenceTable::default().trigger_sql(&Trigger::on("t"), &["clerk"])?).await;
    assert_eq!(code_of(&clerk, check).await, OK);
    assert_eq!(code_of(&clerk, "DELETE FROM cerrojo.fence").await, "42501");
    assert_eq!(code_of(&clerk, "SELECT cerrojo.fence_unprotect('t')").await, "42501");
    assert_eq!(db.run("DROP TABLE cerrojo.fence, cerrojo.fence_read_mark").await, OK);
    assert_eq!(code_of(&clerk, &write).await, "42P01");
    Ok(())
}

async fn applying(db: Database) -> Outcome {
    assert_eq!(db.protect(Trigger::on("none")).await, "42P01");
    assert_eq!(db.text("to_regnamespace('cerrojo') IS NULL").await, "true");
    let odd = r#""O'dd $$ \ ""%s é""#;
    db.run(&format!("CREATE TABLE {odd} ({odd} text); CREATE VIEW v AS TABLE t")).await;
    assert_eq!(db.protect(Trigger::on(odd).by(odd)).await, OK);
    assert_eq!(db.under(5, &format!("INSERT INTO {odd} VALUES ('x')")).await, OK);
    let check = format!("SELECT cerrojo.fence_check('{}', 'x')", odd.replace('\'', "''"));
    assert_eq!(db.under(4, &check).await, STALE);
    for table in ["v", "cerrojo.fence"] {
        assert_eq!(db.protect(Trigger::on(table)).await, "42809");
    }
    db.protect(Trigger::on("t")).await;
    db.under(34, ADD).await;
    assert_eq!(db.protect(Trigger::on("public.T")).await, OK);
    assert_eq!(db.protect(Trigger::on("t").by("none")).await, "42703");
    for other in [Trigger::on("t").by("id"), Trigger::on("t").resource("other")] {
        assert_eq!(db.protect(other).await, "42710");
    }
    assert_eq!(db.under(33, ADD).await, STALE);
    Ok(())
}

async fn second_schema(db: Database) -> Outcome {
    let in_shop = FenceTable::named("shop", "fence")?.trigger_sql(&Trigger::on("t"), &[])?;
    assert_eq!([db.run(&in_shop).await, db.under(34, ADD).await], [OK, OK]);
    assert_eq!([db.protect(Trigger::on("t")).await, db.under(33, ADD).await], ["42710", STALE]);
    db.run("CREATE TABLE other (id int)").await;
    assert_eq!(db.protect(Trigger::on("other")).await, OK);
    assert_eq!(db.under(35, "SELECT cerrojo.fence_check('t')").await, "42710");
    Ok(())
}

async fn no_longer_whole(db: Database) -> Outcome {
    let tables = "CREATE TABLE whole (id int, part int) PARTITION BY LIST (part); CREATE TABLE early PARTITION OF whole FOR VALUES IN (1)";
    db.run(tables).await;
    for table in ["whole", "t"] {
        assert_eq!(db.protect(Trigger::on(table).by("id")).await, OK);
    }
    db.run("CREATE TABLE late PARTITION OF whole FOR VALUES IN (2)").await;
    assert_eq!(db.under(34, &format!("INSERT INTO whole VALUES (7, 1), (7, 2); {ADD}")).await, OK);
    let (early, late) = ("UPDATE early SET id = id", "UPDATE late SET id = id");
    for (change, write, back) in [
        (
            "ALTER TABLE whole DETACH PARTITION early",
            early,
            "ALTER TABLE whole ATTACH PARTITION early FOR VALUES IN (1)",
        ),
        ("ALTER TABLE t ALTER id TYPE numeric(10, 2)", ADD, "ALTER TABLE t ALTER id TYPE bigint"),
        (
            "ALTER TABLE whole ALTER id TYPE numeric(10, 2)",
            late,
            "ALTER TABLE whole ALTER id TYPE int",
        ),
        ("ALTER TABLE t RENAME id TO number", ADD, "ALTER TABLE t RENAME number TO id"),
        (
            "ALTER TABLE t DISABLE TRIGGER cerrojo_fence_row",
            ADD,
            "ALTER TABLE t ENABLE TRIGGER cerrojo_fence_row",
        ),
        (
            "ALTER TABLE t RENAME id TO old; ALTER TABLE t ADD id int DEFAULT 5",
            ADD,
            "ALTER TABLE t DROP id; ALTER TABLE t RENAME old TO id",
        ),
        (
            "ALTER TABLE t ALTER id TYPE numeric(10, 2); ALTER TABLE t ALTER id TYPE text",
            ADD,
            "ALTER TABLE t ALTER id TYPE int USING id::numeric",
        ),
        ("CREATE TABLE child () INHERITS (t)", ADD, "DROP TABLE child"),
    ] {
        assert_eq!(db.run(change).await, OK, "{change}");
        let check =
            format!("SELECT cerrojo.fence_check('{}', '7')", write.split(' ').nth(1).unwrap());
        assert_eq!(
            [db.under(33, write).await, db.under(34, &check).await],
            [NOT_WHOLE; 2],
            "{change}"
        );
        assert_eq!([db.run(back).await, db.under(33, write).await], [OK, STALE], "{back}");
    }
    db.run("ALTER TABLE whole DETACH PARTITION early").await;
    assert_eq!(db.protect(Trigger::on("early").by("id").resource("public.whole")).await, OK);
    assert_eq!([db.under(33, early).await, db.under(34, early).await], [STALE, OK]);
    let attach = "SELECT cerrojo.fence_unprotect('early'); ALTER TABLE whole ATTACH PARTITION early FOR VALUES IN (1)";
    assert_eq!([db.run(attach).await, db.under(33, early).await], [OK, STALE]);
    db.run("ALTER TABLE t ALTER id TYPE text").await;
    assert_eq!(db.protect(Trigger::on("t").by("id")).await, NOT_WHOLE);
    db.run("SELECT cerrojo.fence_unprotect('t')").await;
    assert_eq!([db.protect(Trigger::on("t").by("id")).await, db.under(33, ADD).await], [OK, STALE]);
    Ok(())
}

async fn attached(db: Database) -> Outcome {
    db.protect(Trigger::on("t")).await;
    db.under(34, ADD).await;
    let attach = "CREATE TABLE whole (LIKE t) PARTITION BY LIST (id); ALTER TABLE whole ATTACH PARTITION t DEFAULT";
    assert_eq!([db.run(attach).await, db.under(33, "DELETE FROM whole").await], [OK, STALE]);
    assert_eq!(db.protect(Trigger::on("whole").resource("public.t")).await, OK);
    Ok(())
}

async fn moved(db: Database) -> Outcome {
    for trigger in [Trigger::on("whole"), Trigger::on("whole").by("id")] {
        let tables = "CREATE TABLE whole (LIKE t) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF whole DEFAULT;
            CREATE TABLE archive (LIKE t) PARTITION BY LIST (id)";
        assert_eq!([db.run(tables).await, db.protect(trigger).await], [OK, OK]);
        assert_eq!(db.under(34, "INSERT INTO whole VALUES (7, 0)").await, OK);
        let archive = "ALTER TABLE whole DETACH PARTITION part; DROP TABLE whole; ALTER TABLE archive ATTACH PARTITION part DEFAULT";
        assert_eq!(db.run(archive).await, OK);
        let write = "UPDATE archive SET n = 1";
        assert_eq!([db.run(write).await, db.under(33, write).await], [MISSING, STALE]);
        assert_eq!([db.under(34, write).await, db.run("DROP TABLE archive").await], [OK, OK]);
    }
    Ok(())
}

async fn replaced_above(db: Database) -> Outcome {
    assert_eq!([db.protect(Trigger::on("t").by("id")).await, db.under(34, ADD).await], [OK, OK]);
    let change = "CREATE TABLE whole (LIKE t) PARTITION BY LIST (n); ALTER TABLE whole ATTACH PARTITION t DEFAULT;
        ALTER TABLE whole RENAME id TO old; ALTER TABLE whole ADD id int DEFAULT 5";
    assert_eq!([db.run(change).await, db.under(33, "DELETE FROM whole").await], [OK, NOT_WHOLE]);
    assert_eq!(db.protect(Trigger::on("whole").by("id").resource("public.t")).await, NOT_WHOLE);
    Ok(())
}

/// The table is one of the first release, so the administrator adds a table and functions.
async fn administered(db: Database) -> Outcome {
    db.server.create_role("migrator", "IN ROLE app")?;
    for role in ["postgres", "migrator"] {
        let released = include_str!("../postgres/fence/released.sql");
        assert_eq!(db.run(&released.replace("\"public\"", "\"shop\"")).await, OK);
        let table = FenceTable::named("shop", "fences")?;
        let sql = table.trigger_sql(&Trigger::on("t"), &[])?;
        assert_eq!(code_of(&db.connect(role).await?, &sql).await, OK);
        TableTurns::new(table, db.server.url(role, &db.name).parse()?, NoTls).init(&[]).await?;
        let calls = format!(
            "SELECT shop.fences_admit('{STORE}', 'a', 5), shop.fences_enter('{STORE}', 'b', 5, true, 'turn')"
        );
        assert_eq!([db.run(&calls).await, db.under(34, ADD).await], [OK, OK], "{role}");
        assert_eq!([db.run(&sql).await, db.under(33, ADD).await], [OK, STALE], "{role}");
        assert_eq!(db.run("DROP SCHEMA shop CASCADE").await, OK);
    }
    // A role that has got only the table could not run the functions.
    let sql = FenceTable::default().trigger_sql(&Trigger::on("t"), &[])?;
    let given_away = format!("{sql} ALTER TABLE cerrojo.fence OWNER TO app; {sql}");
    assert_eq!(code_of(&db.connect("postgres").await?, &given_away).await, OK);
    assert_eq!(db.under(34, ADD).await, OK);
    // Another superuser keeps nothing, so that its role can be dropped.
    db.server.create_role("visitor", "SUPERUSER")?;
    let as_visitor = db.server.url("visitor", &db.name).parse()?;
    TableTurns::new(FenceTable::default(), as_visitor, NoTls).init(&[]).await?;
    Ok(db.server.superuser_sql("DROP ROLE visitor").map(drop)?)
}

async fn of_third_role(db: Database) -> Outcome {
    db.server.create_role("third", "")?;
    let sql = FenceTable::default().trigger_sql(&Trigger::on("t"), &[])?;
    assert_eq!(db.run(&sql).await, OK);
    let (administrator, marks) = (db.connect("postgres").await?, "cerrojo.fence_read_mark");
    for right in ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"] {
        let upgrade = format!(
            "ALTER TABLE {marks} OWNER TO third; GRANT ALL ON {marks} TO app; REVOKE {right} ON {marks} FROM app; {sql}"
        );
        assert_eq!(code_of(&administrator, &upgrade).await, OK);
        let look =
            format!("SELECT relowner::regrole FROM pg_class WHERE oid = '{marks}'::regclass");
        let wanted = if right == "TRUNCATE" { "third" } else { "app" };
        assert_eq!(db.text(&look).await, wanted, "without {right}");
    }
    Ok(())
}

async fn audited(db: Database) -> Outcome {
    let audit = "CREATE TABLE audit (id int);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN INSERT INTO audit VALUES (NEW.id); RETURN NULL; EXCEPTION WHEN unique_violation THEN RETURN NULL; END $$;
        CREATE TRIGGER note AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
        ALTER TABLE t ADD tenant int DEFAULT 1";
    assert_eq!(db.run(audit).await, OK);
    db.protect(Trigger::on("t").by("tenant")).await;
    db.protect(Trigger::on("audit")).await;
    assert_eq!([db.under(33, ADD).await, db.under(34, ADD).await], [OK, OK]);
    assert_eq!(db.text("SELECT count(*) FROM audit").await, "4");
    Ok(())
}

async fn migration(db: Database) -> Outcome {
    db.protect(Trigger::on("t").by("id")).await;
    let of = |lock: &str, sql: &str| format!("SET LOCAL cerrojo.lock = '{lock}'; {sql}");
    let (own, all) = (of("account/1", &format!("{ADD} WHERE id = 1")), of("migrations", ADD));
    assert_eq!([db.under(9_000, ADD).await, db.under(7, &own).await], [OK, STALE]);
    assert_eq!(db.text("cerrojo.fence_lower('public.t/1')").await, "true");
    assert_eq!(db.text("cerrojo.fence_lower('public.t/none')").await, "false");
    assert_eq!(db.under(7, &own).await, OK);
    for foreign in [&all, ADD, &of("migrations", "SELECT cerrojo.fence_check('t', '1')")] {
        assert_eq!(db.under(9_001, foreign).await, OTHER_LOCK, "{foreign}");
    }
    assert_eq!([db.under(8, &own).await, db.under(7, &own).await], [OK, STALE]);
    assert_eq!(db.under(9_002, &of(&"n".repeat(513), ADD)).await, "22023");
    Ok(())
}

async fn bound_table(mut db: Database) -> Outcome {
    db.server.create_role("bound", "")?;
    let (table, [ours, other]) =
        (FenceTable::default(), ["a 'b'", "é"].map(|name| name.parse::<LockName>().unwrap()));
    table.init(&mut db.client, &["bound"]).await?;
    let mut client = db.connect("bound").await?;
    let mut admit = async |grant: cerrojo::fence::PresentedGrant, lock: Option<&LockName>| {
        let transaction = client.transaction().await.unwrap();
        let under = lock.into_iter().fold(table.under(grant), cerrojo::fence::Under::of_lock);
        match grant.token.is_reader() {
            true => under.admit_read(&transaction, "r").await?,
            false => under.admit(&transaction, "r").await?,
        }
        transaction.commit().await.unwrap();
        Ok::<_, TableError>(())
    };
    admit(grant(5).as_reader(), Some(&other)).await?;
    admit(grant(6), Some(&ours)).await?;
    admit(grant(9).as_reader(), Some(&ours)).await?;
    for (grant, lock) in
        [(grant(99), None), (grant(1), Some(&other)), (grant(99).as_reader(), None)]
    {
        let refused = admit(grant, lock).await;
        assert!(
            matches!(&refused, Err(TableError::OtherLock(it)) if it.expected == ours),
            "{refused:?}"
        );
    }
    assert!(table.lower(&db.connect("bound").await?, "r").await.is_err());
    assert!(table.lower(&db.client, "r").await?);
    admit(grant(1), Some(&other)).await?;
    Ok(())
}
