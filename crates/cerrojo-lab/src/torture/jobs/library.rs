//! The torture's side of a user that is a program.

use std::{io, time::Duration};

use cerrojo::Instant;

use super::{
    acts::{Act, COPY_LIFE, Lease, Order, Setup, Tool},
    world::World,
};
use crate::{
    interrupt,
    stage::{Child, PATIENCE, Stage},
};

pub(super) struct Library<'a> {
    world: &'a World<'a>,
    setup: Setup,
    /// After an end or a kill, the next act starts a new one.
    program: Option<Child>,
    /// The owner ids that the program has had a guard for, or has tried to.
    kept: Vec<String>,
}

impl<'a> Library<'a> {
    /// Returns when the program has tried to connect, so that users can start together.
    pub(super) fn start(world: &'a World<'a>, setup: Setup) -> io::Result<Self> {
        let program = Some(spawn(world, &setup)?);
        Ok(Self { world, setup, program, kept: Vec::new() })
    }

    fn stop(&self, program: &Child, length: Duration) -> io::Result<()> {
        let open = self.world.stopped(&self.setup.client);
        program.freeze()?;
        interrupt::sleep(length)?;
        program.thaw().and(open.end())
    }

    fn kill(&mut self, mut program: Child, name: &str) -> io::Result<()> {
        let since = Instant::now();
        program.kill()?;
        self.world.after_death(program.name(), since, name, &std::mem::take(&mut self.kept))
    }
}

impl Tool for Library<'_> {
    fn act(&mut self, order: &Order) -> io::Result<Option<Lease>> {
        let mut program = match (self.program.take(), &order.act) {
            (None, Act::End | Act::Kill | Act::Stop(_)) => return Ok(None),
            (None, _) => spawn(self.world, &self.setup)?,
            (Some(program), Act::Kill) => return self.kill(program, order.name()).map(|()| None),
            (Some(program), _) => program,
        };
        if order.act == Act::Fork {
            // The copy runs the same runtime, and can take the event of an answer that its parent waits for.
            let open =
                self.world.stage.fault("a copy shares its connections", &[&self.setup.client]);
            open.lasting(COPY_LIFE * 2).end()?;
        }
        let since = Instant::now();
        let lease = match order.act {
            Act::Stop(length) => self.stop(&program, length).map(|()| None)?,
            _ => program.tell(order).and_then(|()| hear(&program))?,
        };
        match order.act {
            Act::End => {
                self.kept.clear();
                let (lost, status) = (program.hear::<Vec<String>>()?, program.end(PATIENCE)?);
                self.world.after_death(program.name(), since, order.name(), &lost)?;
                let failed = || io::Error::other(format!("{} ended with {status}", program.name()));
                return status.success().then_some(None).ok_or_else(failed);
            }
            Act::Keep(..) | Act::Resume(_) => self.kept.extend(lease.clone().map(|it| it.owner)),
            _ => {}
        }
        self.program = Some(program);
        Ok(lease)
    }
}

fn spawn(world: &World<'_>, setup: &Setup) -> io::Result<Child> {
    let mut command = Stage::this_program("program");
    world.fork.apply(command.envs(world.site.variables()));
    let mut program = world.stage.spawn(&setup.client, &mut command)?.numbered();
    program.tell(setup)?;
    hear(&program).map(|_| program)
}

/// An act may wait for a lock, and then work.
fn hear(program: &Child) -> io::Result<Option<Lease>> {
    let what = format!("an answer of {}", program.name());
    interrupt::await_that(&what, PATIENCE * 2, || program.hear_within(interrupt::LOOK_EVERY))
}
