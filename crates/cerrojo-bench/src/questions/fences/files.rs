//! A file and a log. The bare access is as durable as the fenced one, and runs on a blocking thread too.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use cerrojo::fence::{PresentedGrant, file::FencedFile, log::FencedLog};
use tokio::task::spawn_blocking;

use super::{BARE, Pending, Place, Site, VALUE, grant, question};
use crate::{Result, args::Args, harness::Question};

const FILE: &str = "FencedFile";
const LOG: &str = "FencedLog";

struct Files {
    path: PathBuf,
    bare: fn(&Path) -> io::Result<()>,
    file: FencedFile,
    log: FencedLog,
    grant: PresentedGrant,
}

pub(in super::super) fn file(args: &Args) -> Result<Question> {
    let about = ("fence-file", "replace a file: write a draft, sync, rename, sync the folder");
    question(args, about, &[FILE], |place| Box::pin(async move { open(&place, replace) }))
}

pub(in super::super) fn log(args: &Args) -> Result<Question> {
    let about = ("fence-log", "open a file, append, sync");
    question(args, about, &[LOG], |place| Box::pin(async move { open(&place, append) }))
}

fn open(place: &Place, bare: fn(&Path) -> io::Result<()>) -> Result<Box<dyn Site>> {
    let [path, file, log] = ["bare", "file", "log"].map(|name| place.folder.join(name));
    Ok(Box::new(Files {
        path,
        bare,
        file: FencedFile::at(file),
        log: FencedLog::at(log),
        grant: grant()?,
    }))
}

impl Site for Files {
    fn access<'a>(&'a mut self, contestant: &'a str) -> Pending<'a, ()> {
        let (bare, path) = (self.bare, self.path.clone());
        Box::pin(async move {
            match contestant {
                BARE => Ok(spawn_blocking(move || bare(&path)).await??),
                FILE => Ok(self.file.under(self.grant).update(|_| VALUE).await?),
                _ => Ok(self.log.under(self.grant).append(VALUE).await?),
            }
        })
    }
}

pub(super) fn replace(path: &Path) -> io::Result<()> {
    let draft = path.with_extension("draft");
    let mut file = File::create(&draft)?;
    file.write_all(VALUE.as_bytes())?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn append(path: &Path) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(VALUE.as_bytes())?;
    file.sync_data()
}
