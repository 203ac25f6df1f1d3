//! A server's answer to INFO.

use std::{collections::BTreeMap, time::Duration};

use redis::{FromRedisValue, Value};

/// The text of INFO, and whether the server syncs every write.
#[derive(Debug, Default)]
pub(crate) struct Info {
    text: String,
    /// None: it was not asked, or does not say.
    syncs: Option<bool>,
}

impl Info {
    pub(crate) fn of(answer: &Value) -> Self {
        let text = match answer {
            Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Value::VerbatimString { text, .. } => text.clone(),
            _ => String::new(),
        };
        Self { text, syncs: None }
    }

    /// Adds the answer to `CONFIG GET *append*`.
    pub(crate) fn with_settings(self, answer: Value) -> Self {
        let settings: Option<BTreeMap<String, String>> =
            FromRedisValue::from_redis_value(answer).ok();
        let syncs = settings.map(|settings| {
            let is = |name: &str, value| settings.get(name).is_some_and(|is| is == value);
            is("appendonly", "yes")
                && is("appendfsync", "always")
                && is("no-appendfsync-on-rewrite", "no")
        });
        Self { syncs, ..self }
    }

    /// Whether the server syncs every write before it acknowledges it.
    pub(crate) fn syncs(&self) -> bool {
        self.syncs.unwrap_or(false)
    }

    /// The server's run id, which changes with each restart.
    pub(crate) fn run_id(&self) -> Option<&str> {
        self.get("run_id")
    }

    /// The previous replication id. `None` unless the server was promoted since its start.
    pub(crate) fn former_history(&self) -> Option<&str> {
        self.get("master_replid2").filter(|id| id.contains(|digit| digit != '0'))
    }

    /// A lower bound: the server reports whole seconds.
    pub(crate) fn uptime(&self) -> Option<Duration> {
        let seconds: u64 = self.get("uptime_in_seconds")?.parse().ok()?;
        Some(Duration::from_secs(seconds.saturating_sub(1)))
    }

    /// The server's wall clock.
    pub(crate) fn time(&self) -> Option<Duration> {
        self.get("server_time_usec")?.parse().ok().map(Duration::from_micros)
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.get("cluster_enabled") == Some("1")
    }

    /// By the answer to CLUSTER INFO: whether other nodes have slots, too.
    pub(crate) fn is_one_of_several(&self) -> bool {
        self.get("cluster_size").is_some_and(|size| !["0", "1"].contains(&size))
    }

    fn get(&self, field: &str) -> Option<&str> {
        let mut lines = self.text.lines();
        lines.find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.get("role") == Some("slave")
    }

    /// Logs the settings that are allowed, but may cost locks.
    pub(crate) fn warn(&self, endpoint: &str) {
        if let Some(policy) = self.evicts() {
            tell!(
                warn,
                place = endpoint,
                policy,
                "the server may evict locks when its memory is full"
            );
        }
        match self.good_replicas() {
            Some(_) if self.is_before(7) => tell!(
                warn,
                place = endpoint,
                "`min-replicas-to-write` does nothing for locks here: before Redis 7.0 scripts write all the same"
            ),
            Some(replicas @ ..=1) => tell!(
                info,
                place = endpoint,
                replicas,
                "the loss of one replica stops all locks, since `min-replicas-to-write` is set"
            ),
            _ => {}
        }
    }

    /// The eviction policy, if the server evicts keys.
    fn evicts(&self) -> Option<&str> {
        let policy = self.get("maxmemory_policy").filter(|policy| *policy != "noeviction")?;
        (self.get("maxmemory") != Some("0")).then_some(policy)
    }

    /// How many replicas count for `min-replicas-to-write`, if that is set.
    fn good_replicas(&self) -> Option<u32> {
        self.get("min_slaves_good_slaves")?.parse().ok()
    }

    /// Whether the version is known and older.
    fn is_before(&self, major: u32) -> bool {
        let version = self.get("redis_version").and_then(|version| version.split('.').next());
        version.and_then(|version| version.parse::<u32>().ok()).is_some_and(|own| own < major)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(text: &str) -> Info {
        Info::of(&Value::BulkString(text.as_bytes().to_vec()))
    }

    #[test]
    fn a_replica_and_an_eviction_policy_are_seen() {
        let text =
            "# Memory\r\nmaxmemory:1048576\r\nmaxmemory_policy:allkeys-lru\r\nrole:slave\r\n";
        assert!(info(text).is_replica());
        assert_eq!(info(text).evicts(), Some("allkeys-lru"));
        assert_eq!(info(&text.replace("1048576", "0")).evicts(), None);
        assert_eq!(info(&text.replace("allkeys-lru", "noeviction")).evicts(), None);
        assert!(!info("").is_replica());
    }

    #[test]
    fn replicas_that_have_to_be_there_are_seen_and_from_which_version_on_they_count() {
        let old = info("redis_version:6.2.5\r\nmin_slaves_good_slaves:1\r\n");
        assert_eq!((old.good_replicas(), old.is_before(7)), (Some(1), true));
        let new = info("redis_version:7.0.15\r\n");
        assert_eq!((new.good_replicas(), new.is_before(7)), (None, false));
        assert!(!info("").is_before(7));
    }

    #[test]
    fn run_id_and_uptime_are_read() {
        let zeros = "0".repeat(40);
        let text = format!(
            "run_id:abc\r\nuptime_in_seconds:7\r\ncluster_enabled:1\r\nmaster_replid2:{zeros}\r\n"
        );
        assert_eq!(info(&text).run_id(), Some("abc"));
        assert_eq!(info("server_time_usec:1500\r\n").time(), Some(Duration::from_micros(1_500)));
        assert_eq!(info(&text).uptime(), Some(Duration::from_secs(6)));
        assert!(info(&text).is_shard());
        assert_eq!(info(&text).former_history(), None);
        assert_eq!(info(&text.replace(&zeros, "0f")).former_history(), Some("0f"));
    }

    #[test]
    fn only_appendonly_with_always_and_without_pauses_syncs() {
        let settings = |pairs: &[(&str, &str)]| {
            let text = |text: &str| Value::BulkString(text.as_bytes().to_vec());
            let pairs = pairs.iter().map(|(name, value)| (text(name), text(value)));
            info("").with_settings(Value::Map(pairs.collect())).syncs()
        };
        let pauses = "no-appendfsync-on-rewrite";
        let with = |appendonly, appendfsync, paused| {
            settings(&[("appendonly", appendonly), ("appendfsync", appendfsync), (pauses, paused)])
        };
        assert!(with("yes", "always", "no"));
        assert!(!with("yes", "always", "yes"));
        assert!(!with("yes", "everysec", "no"));
        assert!(!with("no", "always", "no"));
        assert!(!settings(&[("appendonly", "yes"), ("appendfsync", "always")]));
        assert!(!settings(&[]));
        assert!(!info("").with_settings(Value::Nil).syncs());
        assert!(!info("").syncs());
    }
}
