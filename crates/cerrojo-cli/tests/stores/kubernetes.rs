//! The command on Kubernetes: one cluster, and a namespace for each test. Each has exactly the rights of `deploy/kubernetes/role.yaml`.

mod manifests;
mod pod;

use std::{io, sync::Arc};

use cerrojo_testbed::{Direction, KubeCluster, Proxy, Shared, need_namespaces};
use cerrojo_tests::{faults::Breakable, is_long, stores::KubeStore};
use libtest_mimic::Trial;
use serde_json::Value;

use crate::{
    suite::{self, Facts, Place, Store, Tests, queue},
    world::{Running, World, eventually},
};

/// The shared cluster, started on first use.
#[derive(Default)]
pub(crate) struct Servers(Shared<KubeCluster>);

impl Servers {
    fn namespace(&self) -> Site {
        Site::on(self.0.get_or_start(KubeCluster::start).unwrap(), None)
    }
}

/// A namespace, and a folder in which that is the store.
struct Site {
    cluster: Arc<KubeCluster>,
    /// If there is one, the world's commands go through it, and it fails in place of the server.
    proxy: Option<Proxy>,
    store: KubeStore,
    world: World,
}

impl Site {
    fn on(cluster: Arc<KubeCluster>, proxy: Option<Proxy>) -> Self {
        let store = KubeStore::on(&cluster).unwrap();
        let (start, _) = store.url.rsplit_once(':').unwrap();
        let port = proxy.as_ref().map_or(cluster.port(), Proxy::port);
        Self { world: World::on(format!("{start}:{port}")), cluster, proxy, store }
    }

    /// `kubectl` of the admin, in the namespace.
    fn kubectl(&self, words: &[&str]) -> String {
        self.cluster.kubectl(&[&["-n", &self.store.namespace], words].concat()).unwrap()
    }

    fn leases_path(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.store.namespace)
    }

    /// The Lease of the only lock, or null.
    fn lease(&self) -> Value {
        let path = self.leases_path() + "?labelSelector=cerrojo/kind%3Dlock";
        self.cluster.request("GET", &path, &Value::Null).unwrap().1["items"][0].clone()
    }
}

impl Store for Servers {
    fn facts(&self) -> Facts {
        Facts {
            name: "kubernetes",
            program: KubeCluster::KUBECTL,
            wrong_password: "check the credentials",
            not_there: "cannot reach",
            tells_end: true,
            is_fenced: true,
            has_sessions: false,
        }
    }

    fn site(&self) -> Box<dyn Place> {
        Box::new(self.namespace())
    }

    /// A cluster starts slowly, so only the long form breaks a real one.
    fn alone(&self) -> Box<dyn Place> {
        if is_long() {
            return Box::new(Site::on(Arc::new(KubeCluster::start().unwrap()), None));
        }
        let cluster = self.0.get_or_start(KubeCluster::start).unwrap();
        let proxy = Proxy::start(cluster.port()).unwrap();
        Box::new(Site::on(cluster, Some(proxy)))
    }

    fn left_out(&self) -> &'static [&'static str] {
        &[
            // The token is in the kubeconfig, not in the URL.
            "a_command_that_does_not_get_the_store_takes_no_lock_in_another",
            "a_wrong_password_is_not_repeated",
            // A dead waiter stays while it is in nobody's way.
            "dead_waiters_leave_whatever_their_ttl",
        ]
    }
}

impl Place for Site {
    fn world(&self) -> &World {
        &self.world
    }

    fn server(&self) -> &dyn Breakable {
        self
    }

    fn password(&self) -> &str {
        &self.store.token
    }

    fn queue_length(&self) -> String {
        self.world.objects(&["show", "x"])[0]["waiting"].to_string()
    }
}

impl Breakable for Site {
    fn port(&self) -> u16 {
        self.proxy.as_ref().map_or(self.cluster.port(), Proxy::port)
    }

    fn kill(&self) -> io::Result<()> {
        let Some(proxy) = &self.proxy else { return self.cluster.kill() };
        proxy.refuse().and_then(|()| proxy.reset())
    }

    fn stop(&self) -> io::Result<()> {
        self.kill()
    }

    fn restart(&self) -> io::Result<()> {
        self.proxy.as_ref().map_or_else(|| self.cluster.restart(), Proxy::heal)
    }

    fn freeze(&self) -> io::Result<()> {
        let Some(proxy) = &self.proxy else { return self.cluster.freeze() };
        proxy.hold(Direction::ToServer).and_then(|()| proxy.hold(Direction::ToClient))
    }

    fn thaw(&self) -> io::Result<()> {
        self.proxy.as_ref().map_or_else(|| self.cluster.thaw(), Proxy::heal)
    }
}

/// A test that starts a pod says so in its name.
pub(crate) fn tests() -> Vec<Trial> {
    let has_no_pods = need_namespaces().is_ignored();
    let all = suite::tests::<Servers>(&[manifests::TESTS, pod::TESTS, TESTS]).into_iter();
    all.map(|test| match has_no_pods && test.name().contains("_pod") {
        true => test.with_ignored_flag(true),
        false => test,
    })
    .collect()
}

const TESTS: Tests<Servers> = &[
    // Proves: dead-waiters
    ("dead_waiters_are_evicted_by_those_whom_they_block", |servers| {
        queue::dead_waiters_are_evicted(&servers.namespace().world);
    }),
    // Proves: progress
    ("a_dead_holder_does_not_block_a_job_that_never_waits", a_dead_holder),
    ("without_the_servers_clock_a_minimum_hold_needs_a_longer_wait", minimum_hold_without_a_clock),
    ("a_command_gets_the_store_and_takes_a_lock_in_it", a_nested_command),
];

/// Nothing in Kubernetes ends a lease. A newcomer sees by the server's clock that it is over.
fn a_dead_holder(servers: &Servers) {
    let site = servers.namespace();
    let world = World::on(format!("{}&clock_margin_ms=0", site.store.url));
    world.run(&["acquire", "x", "--ttl", "2s"]).assert_code(0);
    eventually("it enters", || world.attempt(&["x"]) == 0);
}

fn minimum_hold_without_a_clock(servers: &Servers) {
    let site = servers.namespace();
    let world = World::on(format!("{}&clock_margin_ms=off", site.store.url));
    let refused = world.run_script(&["x", "--hold-at-least", "1h", "-n"], "true");
    assert!(refused.code() == 69 && refused.stderr.contains("clock_margin_ms"), "{refused:?}");
    world.run_script(&["x", "--hold-at-least", "1h"], "true").assert_code(0);
    assert_eq!(world.attempt(&["x"]), 75);
}

fn a_nested_command(servers: &Servers) {
    let site = servers.namespace();
    let mut command = site.world.command();
    command.args(["run", "x", "--", env!("CARGO_BIN_EXE_cerrojo"), "acquire", "y"]);
    Running::start(command).finish().assert_code(0);
    site.world.run(&["show", "y"]).assert_code(0);
}
