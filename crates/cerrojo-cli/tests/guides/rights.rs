//! Each store works with exactly the rights that its page prints. The tests of buckets and of `serve` run theirs.

use cerrojo_testbed::{
    EtcdServer, PostgresServer, RedisCluster, RedisServer, ZooKeeperServer, need,
};
use libtest_mimic::Trial;

use crate::{
    page::{block, read, repository, table},
    site::{RUN, Site, finish},
};

/// Its name, the programs that it needs, and its test.
type Store = (&'static str, &'static [&'static str], fn());

pub(crate) fn tests() -> [Trial; 6] {
    let all: [Store; 6] = [
        ("redis", &["redis-server"], redis),
        ("redis_cluster", &["redis-server"], redis_cluster),
        ("redlock", &["redis-server"], redlock),
        ("etcd", &["etcd", "etcdctl"], etcd),
        ("postgres", &["postgres"], postgres),
        ("zookeeper", &["pip3", "zkServer.sh"], zookeeper),
    ];
    all.map(|(store, programs, proof)| {
        let test = Trial::test(format!("rights::{store}"), move || {
            proof();
            Ok(())
        });
        test.with_ignored_flag(programs.iter().any(|program| need(program).is_ignored()))
    })
}

/// One client holds and renews, while another lists, waits and then holds. Then a lock is read and broken, and a job runs once.
fn works(site: &Site, [first, second]: [&str; 2]) {
    let run = |url, options| format!("CERROJO_STORE='{url}' cerrojo run job {options} -- ./report");
    let holder = site.hold(&run(first, ""));
    assert!(site.run(&format!("CERROJO_STORE='{second}' cerrojo ls"), 0).contains("job"));
    let waiter = site.start(&run(second, "--wait 2m"));
    site.await_waiters(second, "job", 1);
    site.end_jobs();
    assert_eq!(
        [finish(holder, 0), finish(waiter, 0)].map(|said| said.contains("warning")),
        [false; 2]
    );
    assert_eq!(site.read("log"), RUN.repeat(2));
    let by_owner = r#"export CERROJO_OWNER=$(cerrojo acquire job | sed 's/.*"owner":"\([^"]*\)".*/\1/')
        cerrojo renew job; cerrojo show job; cerrojo break job --now --yes; cerrojo run --shared job -- true"#;
    site.run(&format!("export CERROJO_STORE='{first}'\n{by_owner}"), 0);
    for (url, job) in [(first, "true"), (second, "false")] {
        site.run(&format!("CERROJO_STORE='{url}' cerrojo run job --once-for k -- {job}"), 0);
    }
}

/// The rule of the page for Redis, with the rights that stand in backticks after `marker` on another page.
fn redis_rule(page: &str, marker: &str) -> String {
    let (redis, other) = (read("docs/backends/redis.md"), read(page));
    let rule = block(&redis, "user locker").strip_prefix("user locker").unwrap();
    let more = if marker.is_empty() {
        ""
    } else {
        other.split_once(marker).unwrap().1.split('`').nth(1).unwrap()
    };
    Vec::from_iter(rule.split_whitespace().chain(more.split_whitespace())).join(" ")
}

fn redis() {
    let rule = redis_rule("docs/backends/redis.md", "");
    let of_redlock_net = redis_rule("docs/backends/redis.md", "add its keys: `~*`, or");
    let of_others = redis_rule("docs/backends/redis.md", "add its keys:");
    let server = RedisServer::builder()
        .user("locker", &rule)
        .user("least", &rule.replace(" +scan +info +wait", ""))
        .user("redlock.net", &of_redlock_net)
        .user("redsync", &of_others)
        .start()
        .unwrap();
    let url = |user| format!("redis://{user}:PASSWORD@{}", server.address());
    works(&Site::new(), [&url("least"), &url("locker")]);
    for format in ["redlock.net", "redsync"] {
        works(&Site::new(), [&*format!("{}?format={format}", url(format)); 2]);
    }
}

fn redis_cluster() {
    let rule = redis_rule("docs/backends/redis.md", "On a cluster, add");
    let cluster = RedisCluster::of(&RedisServer::builder().user("locker", &rule)).unwrap();
    works(
        &Site::new(),
        [&*format!("redis+cluster://locker:PASSWORD@{}", cluster.nodes()[0].address()); 2],
    );
}

fn redlock() {
    let rule = redis_rule("docs/backends/redlock.md", "(redis.md#permissions) and add");
    let nodes = [(); 3].map(|()| RedisServer::builder().user("locker", &rule).start().unwrap());
    let hosts = nodes.each_ref().map(RedisServer::address).join(",");
    works(
        &Site::new(),
        [&*format!("redlock://locker:PASSWORD@{hosts}?restart_grace_ms=0&node_limit_ms=1000"); 2],
    );
}

fn etcd() {
    let (site, server) = (Site::new(), EtcdServer::start().unwrap());
    // The page's command asks for the password.
    let script = block(&read("docs/backends/etcd.md"), "grant-permission")
        .replace("add app", "add app:secret");
    let close =
        "etcdctl user add root:root; etcdctl user grant-role root root; etcdctl auth enable";
    site.run(&format!("export ETCDCTL_ENDPOINTS={}\n{script}{close}", server.address()), 0);
    works(&site, [&*format!("etcd://app:secret@{}", server.address()); 2]);
}

/// The page has two ways, and each gets a database.
fn postgres() {
    let server = PostgresServer::start().unwrap();
    let page = read("docs/backends/postgres.md");
    let (address, ways) = block(&page, "--grant app").split_once('\n').unwrap();
    for role in ["dba", "app"] {
        server.create_role(role, "").unwrap();
    }
    for (way, database) in ways.split("\n\n").zip(["direct", "reviewed"]) {
        server.superuser_sql(&format!("CREATE DATABASE {database}")).unwrap();
        let rights = format!(
            "REVOKE ALL ON DATABASE {database} FROM PUBLIC; \
            GRANT CREATE, CONNECT ON DATABASE {database} TO dba; GRANT CONNECT ON DATABASE {database} TO app"
        );
        server.superuser_sql(&rights).unwrap();
        let (mut site, owner) = (Site::new(), server.url("dba", database));
        site.replace("postgres://dba:secret@db.example/app", &format!("'{owner}'"));
        site.replace("--dbname app", &format!("--dbname '{owner}'"));
        site.run(&format!("{address}\n{way}"), 0);
        works(&site, [&*server.url("app", database); 2]);
    }
}

fn zookeeper() {
    let (site, server) = (Site::new(), ZooKeeperServer::builder().fast().start().unwrap());
    let rights = table::<2>("docs/backends/zookeeper.md", "On");
    let of_row = |row: usize| rights[row][1].split(['(', ')']).nth(1).unwrap();
    let [path, others, own, parent, jobs] = [0, 1, 2, 3, 4].map(of_row);
    let program = format!(
        "from kazoo.client import KazooClient\nfrom kazoo.security import make_acl\n\
         zookeeper = KazooClient('{}')\nzookeeper.start(60)\n\
         for node, letters in [('/cerrojo', '{path}'), ('/cerrojo/job', '{path}'), ('/cerrojo/!jobs', '{jobs}'), ('/apps', '{parent}')]: \
         rights = {{right: right[0] in letters for right in ['read', 'create', 'delete', 'write']}}; \
         zookeeper.create(node, acl=[make_acl('world', 'anyone', **rights)])",
        server.address()
    );
    site.write("make.py", &program);
    site.run(
        &format!("PYTHONPATH={} python3 make.py", repository("target/peers/python").display()),
        0,
    );
    let urls = ["one", "two"].map(|user| {
        format!(
            "zookeeper://{user}:secret@{}?acl=world:anyone:{others},auth::{own}",
            server.address()
        )
    });
    works(&site, [&urls[0], &urls[1]]);
    let below_parent = format!("zookeeper://one:secret@{}/apps/locks", server.address());
    site.run(&format!("CERROJO_STORE={below_parent} cerrojo run job -- true"), 0);
}
