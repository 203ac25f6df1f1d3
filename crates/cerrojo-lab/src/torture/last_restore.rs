//! A restore that stops the store's clients, until the operator has replaced the store. It comes once, at the end of a run.
//!
//! Only a client that has used the store since the backup can see such a restore. Among other faults, a new process could come
//! first and repeat a token, as the store's page says.

use std::io;

use cerrojo::{AnyLocker, ErrorKind};

use super::{
    crew::Crew,
    messages::TTL_MAX,
    notes::Notes,
    part::Failure,
    schedule::{FaultKind, ServerFault},
};
use crate::{
    blocking::block_on,
    history::{Event, Note},
    interrupt,
    servers::Servers,
    stage::{PATIENCE, Stage},
};

/// A part of the error by which a client tells the operator what to do.
const ADVICE: &str = "Stop all clients";

/// Each worker must have used the store since its backup. The caller checks that the new workers get locks.
pub(super) fn force(stage: &Stage, servers: &dyn Servers, crew: &Crew) -> Result<(), Failure> {
    let of_lab = |error: io::Error| Failure::Lab(error.to_string());
    let (kind, mut workers) = (FaultKind::Server(ServerFault::Restore), crew.all());
    let notes = Notes { history: stage.history().clone(), client: String::new() };
    let open = stage.fault(kind.to_string(), &servers.names()).losing_leases();
    let restore = || {
        stage.step(format!("{kind}: from a copy that lacks the latest grants"))?;
        let links = || workers.iter().map(|worker| &worker.links);
        links().try_for_each(|links| links.each(|proxy| proxy.refuse().and(proxy.cut())))?;
        servers.restore(TTL_MAX)?;
        let offset = notes.offset()?;
        links().try_for_each(|links| links.heal()).map(|()| offset)
    };
    let offset = restore().map_err(of_lab)?;
    let names = Vec::from_iter(workers.iter().map(|worker| worker.child.name()));
    all_stop(&notes, offset, &names, &servers.url(&servers.ports()))
        .map_err(|error| Failure::Client(error.to_string()))?;
    let replace = || {
        stage.step("all workers have stopped, and a new client is refused; replacing the store")?;
        workers.iter_mut().try_for_each(|worker| worker.child.kill())?;
        servers.replace()?;
        open.end()?;
        workers.iter_mut().try_for_each(|worker| worker.replace(stage))
    };
    replace().map_err(of_lab)
}

/// Each client must say what to do, a new one must be refused, and nobody may get or renew a lease after `offset`.
fn all_stop(notes: &Notes, offset: u64, clients: &[&str], url: &str) -> io::Result<()> {
    for client in clients {
        let is_own = |note: &Note| matches!(note, Note::Setback(it) if it.client == *client);
        interrupt::await_that(&format!("{client} to report the restore"), PATIENCE, || {
            Ok(notes.read(offset, ADVICE)?.iter().any(is_own).then_some(()))
        })?;
    }
    let refusal = interrupt::await_that("an answer to a new client", PATIENCE, || {
        let refusal = block_on(async { Ok(AnyLocker::connect(url).await.err()) })?;
        let kind = refusal.map(|error| error.kind());
        Ok((kind != Some(ErrorKind::Unavailable)).then_some(kind))
    })?;
    if refusal != Some(ErrorKind::Corrupt) {
        return Err(io::Error::other("a new client was not told of the restore"));
    }
    notes.read(offset, "\"token\"")?.into_iter().try_for_each(|event| match event {
        Event::Answer(it) => {
            Err(io::Error::other(format!("{} got a lease after the restore", it.client)))
        }
        _ => Ok(()),
    })
}
