//! The variables that the runner sets or removes for the command.

use std::{env, process};

use cerrojo::AnyGuard;
use rustix::process::Pid;

use crate::{
    deadlock,
    guardian::Start,
    store::{self, LOCK, LOCK_STORE},
};

/// The variables in which a service manager names the service's process. They name the runner, but the service is the
/// command.
const SERVICE: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// The pidfd id of `LISTEN_PID`. It is optional, so it is removed.
const SERVICE_BY_PIDFD: &str = "LISTEN_PIDFDID";

/// A nested `cerrojo` should use the same store, but the command must not see a password in the store's URL. Values
/// from an enclosing `cerrojo run` describe another lock and are replaced.
pub(super) fn of_command(guard: &AnyGuard, url: &str, command: Pid) -> Start {
    let ours = [
        (LOCK, Some(guard.name().to_string())),
        ("CERROJO_TOKEN", guard.token().map(|token| token.to_string())),
        ("CERROJO_STORE_ID", guard.store_id().map(|id| id.to_string())),
        ("CERROJO_STORE", None),
        (LOCK_STORE, store::without_secret(url).map(str::to_owned)),
        (deadlock::OWNERS, Some(deadlock::owners_with(guard.owner()))),
    ];
    let environment = ours.into_iter().chain(of_service(command));
    Start { environment: environment.map(|(name, value)| (name.to_owned(), value)).collect() }
}

fn of_service(command: Pid) -> Vec<(&'static str, Option<String>)> {
    let us = process::id().to_string();
    let is_us = |name: &&str| env::var(name).is_ok_and(|pid| pid == us);
    let service = SERVICE.into_iter().filter(is_us);
    let mut service: Vec<_> = service.map(|name| (name, Some(command.to_string()))).collect();
    if !service.is_empty() {
        service.push((SERVICE_BY_PIDFD, None));
    }
    service
}
