//! The samples in `data`, which the program and the library of ddb1128 made.
//!
//! # Locks
//!
//! On each store, with a TTL of 24 h (30 s on ZooKeeper). `grants` has the answers.
//!
//! ```sh
//! cerrojo store init
//! cerrojo acquire report
//! cerrojo acquire catalog --shared    # twice
//! cerrojo acquire pool --permits 2/3
//! cerrojo acquire ledger; cerrojo downgrade ledger
//! cerrojo run freed -- true           # only in the bucket
//! ```
//!
//! Redlock has no permits. There `report` was also renewed by its owner id, and a last client came with a grace period of 1 h.
//!
//! # Fences
//!
//! They count the tokens of [`STORE`]. At each, token 5 wrote and then token 8 read as a reader.
//!
//! ```sh
//! echo paid | cerrojo fence write file://$PWD/objects/inline --token 5    # `head` with --head
//! cerrojo fence delete file://$PWD/objects/deleted --token 5              # after a write with token 4
//! cerrojo fence read file://$PWD/objects/inline --token 8 --share shared  # and the other two
//! echo paid | cerrojo fence write files/account --token 5                 # `fence append` for `journal`
//! cerrojo fence admit files/account.fence 8 --share shared
//! cerrojo fence sql account | psql; cerrojo fence sql item --by id | psql # then INSERT, and fence_check
//! psql -c "SELECT cerrojo.fence_admit(STORE, 'invoice/7', 5)"             # then fence_admit_read
//! cerrojo fence proxy --state turns --to URL                              # PUT and GET /accounts/7
//! ```
//!
//! `RedisFence` set and got `account:7` and `{user}:7`. `TableTurns` and `RedisTurns` (of the service `shop`) gave the same turns as the proxy.
//! In all three states `/accounts/9` is closed: the write of token 6 got no answer.
//!
//! # How they were taken
//!
//! | Sample | Is |
//! |---|---|
//! | `bucket`, `objects`, `files`, `turns` | the folders, without the empty `*.lock` files |
//! | `local` | the database after a `VACUUM`, with a boot id and a time namespace that no machine has |
//! | `postgres.sql` | `pg_dump --inserts --no-owner`, without its own comments and psql commands |
//! | `redis.jsonl`, `redlock.jsonl` | each key, as the command that sets it |
//! | `etcd.jsonl` | `etcdctl get --prefix '' -w json`, decoded |
//! | `zookeeper.jsonl` | each node below `/cerrojo` |
//! | `openapi.json` | the file of the crate `cerrojo-server` |

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use cerrojo::fence::PresentedGrant;
use cerrojo_testbed::{PostgresServer, RedisServer};
use serde_json::Value;
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};

/// The store whose tokens the fences count.
pub(crate) const STORE: &str = "00112233445566778899aabbccddeeff";
pub(crate) const OTHER_STORE: &str = "ffeeddccbbaa99887766554433221100";

/// When the samples were made, in seconds since 1970.
const MADE: u64 = 1_798_326_325;
const REDLOCK_MADE: u64 = 1_798_348_156;

pub(crate) fn writer(token: u64) -> PresentedGrant {
    PresentedGrant::parse(&token.to_string(), STORE).unwrap()
}

pub(crate) fn reader(token: u64) -> PresentedGrant {
    writer(token).as_reader()
}

/// A great token of another store.
pub(crate) fn stranger() -> PresentedGrant {
    PresentedGrant::parse("99", OTHER_STORE).unwrap()
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released_ddb1128/data").join(name)
}

pub(crate) fn text(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

/// The JSON object of each line.
pub(crate) fn objects(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// An empty folder that only this user can enter.
pub(crate) fn folder() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o700)).unwrap();
    folder
}

/// A copy of a sample's folder, which may be changed.
pub(crate) fn copy_of(name: &str) -> TempDir {
    let folder = folder();
    copy(&path(name), folder.path());
    folder
}

/// The files get their times back, because a bucket takes a name's first token from the time of its object.
fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            fs::write(&target, fs::read(entry.path()).unwrap()).unwrap();
            let file = fs::File::options().write(true).open(&target).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(MADE)).unwrap();
        }
    }
}

/// A server with the dump, its URL, and a client. The leases are moved to now, and the store to this cluster.
pub(crate) async fn postgres() -> (PostgresServer, String, Client) {
    let server = PostgresServer::start().unwrap();
    server.create_role("app", "").unwrap();
    let rights = "GRANT CREATE ON DATABASE app TO app; GRANT CREATE ON SCHEMA public TO app";
    server.superuser_sql(rights).unwrap();
    let url = server.url("app", "app");
    let connect = async || {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    };
    connect().await.batch_execute(&text("postgres.sql")).await.unwrap();
    let since = format!("(now() - to_timestamp({MADE} + 2))");
    let times = format!("granted_at = granted_at + {since}, expires_at = expires_at + {since}");
    let client = connect().await;
    let moves = format!(
        "UPDATE cerrojo.lock SET {times}; UPDATE cerrojo.lock_share SET {times};
         UPDATE cerrojo.lock_store SET cluster = (SELECT system_identifier FROM pg_control_system())"
    );
    client.batch_execute(&moves).await.unwrap();
    (server, url, client)
}

/// A server with the keys, and its URL. The leases are moved to now.
pub(crate) fn redis() -> (RedisServer, String) {
    let server = RedisServer::start().unwrap();
    objects(&text("redis.jsonl")).iter().for_each(|key| restore(&server, key, MADE));
    let url = format!("redis://{}", server.address());
    (server, url)
}

/// Three new servers with the keys, as they are this long after they were made, and their URL.
pub(crate) fn redlock(age: Duration) -> ([RedisServer; 3], String) {
    let nodes = [(); 3].map(|()| RedisServer::start().unwrap());
    for key in objects(&text("redlock.jsonl")) {
        let node = usize::try_from(key["node"].as_u64().unwrap()).unwrap();
        restore(&nodes[node], &key, REDLOCK_MADE + age.as_secs());
    }
    let hosts = nodes.each_ref().map(RedisServer::address).join(",");
    (nodes, format!("redlock://{hosts}?node_limit_ms=5000&call_limit_ms=10000"))
}

/// Sets a key. Its times are moved so that it is now two seconds after `then`.
fn restore(server: &RedisServer, key: &Value, then: u64) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let moved = |word: &str| {
        let number = word.trim_end_matches([' ', ':']);
        match number.parse::<u64>() {
            Ok(ms) if number.len() == 13 => {
                word.replace(number, &(ms + now * 1_000 - (then + 2) * 1_000).to_string())
            }
            _ => word.to_owned(),
        }
    };
    let parts = key["command"].as_array().unwrap().iter().map(|part| part.as_str().unwrap());
    let parts: Vec<String> =
        parts.map(|part| part.split_inclusive([' ', ':']).map(moved).collect()).collect();
    server.command(&parts.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
    if key["expires"] == true {
        server.command(&["EXPIRE", &parts[1], "86400"]).unwrap();
    }
}
