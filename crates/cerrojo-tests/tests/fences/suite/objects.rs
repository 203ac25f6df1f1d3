//! An object in a folder, on MinIO, and behind a head on Google. Only MinIO is restarted: Google's server keeps its objects in memory.

use std::fs;

use cerrojo::{
    FencedGuard,
    fence::object::{FencedObject, ObjectError},
};
use cerrojo_fence_suite::{Client, Failure, Rejection, Storage};
use cerrojo_testbed::{BucketServer, Cloud, Request};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::set_up::{ALL, SetUp};

pub(super) const IN_FOLDER: SetUp<Object, OfObject> = SetUp {
    name: "object+file",
    can: ALL,
    fresh: || Ok(Object::at(Place::Folder(tempfile::tempdir()?))),
    open: |url| Box::pin(async move { Ok(OfObject(open(url)?)) }),
};
pub(super) const ON_S3: SetUp<Object, OfObject> = SetUp {
    name: "object+s3",
    fresh: || Ok(Object::at(Place::Server(BucketServer::start(Cloud::S3)?))),
    ..IN_FOLDER
};
pub(super) const BEHIND_HEAD: SetUp<Object, OfObject> = SetUp {
    name: "object+gs+head",
    can: ALL,
    fresh: || Ok(Object::at(Place::Server(BucketServer::start(Cloud::Google)?))),
    open: |url| Box::pin(async move { Ok(OfObject(open(url)?.behind_head())) }),
};

fn open(url: &str) -> cerrojo::Result<FencedObject> {
    FencedObject::at_with(url, Cloud::variables())
}

pub(super) struct Object {
    place: Place,
    /// What the object held before it was cut short.
    whole: Option<String>,
}

enum Place {
    Folder(TempDir),
    Server(BucketServer),
}

impl Object {
    fn at(place: Place) -> Self {
        Self { place, whole: None }
    }

    /// Reads the object past its fence, or with `new` writes it.
    fn bare(&self, new: Option<String>) -> Result<String, Failure> {
        let server = match (&self.place, &new) {
            (Place::Server(server), _) => server,
            (Place::Folder(folder), None) => {
                return Ok(fs::read_to_string(folder.path().join("value"))?);
            }
            (Place::Folder(folder), Some(new)) => {
                return Ok(fs::write(folder.path().join("value"), new).map(|()| String::new())?);
            }
        };
        let request = Request::new(if new.is_some() { "PUT" } else { "GET" }, "/jobs/value");
        let mut request = server.authorized(request);
        request.body = new.unwrap_or_default().into();
        let answer = request.send(server.port())?;
        assert_eq!(answer.status(), 200);
        Ok(String::from_utf8(answer.body().into())?)
    }
}

impl Storage for Object {
    fn address(&self) -> String {
        match &self.place {
            Place::Folder(folder) => format!("file://{}/value", folder.path().display()),
            Place::Server(server) => server.url("value"),
        }
    }

    fn restart(&mut self) -> Result<(), Failure> {
        match &self.place {
            Place::Server(server) if server.cloud() == Cloud::S3 => Ok(server.restart()?),
            _ => Ok(()),
        }
    }

    /// Keeps the object's first line, but removes its store and tokens.
    fn lose_state(&mut self) -> Result<(), Failure> {
        let whole = self.whole.take().map_or_else(|| self.bare(None), Ok)?;
        let (line, data) = whole.split_once('\n').ok_or("no line")?;
        let named = serde_json::from_str::<Value>(line)?["data"].take();
        let line =
            json!({"cerrojo_fence": 1, "data": named, "token": "0", "write": "", "written": "0"});
        self.bare(Some(format!("{line}\n{data}"))).map(drop)
    }

    fn cut_state_short(&mut self) -> Result<(), Failure> {
        let whole = self.bare(None)?;
        self.bare(Some(whole[..whole.find('\n').ok_or("no line")? / 2].to_owned()))?;
        self.whole = Some(whole);
        Ok(())
    }
}

pub(super) struct OfObject(FencedObject);

impl Client for OfObject {
    async fn read(&mut self, guard: &FencedGuard) -> Result<String, Rejection> {
        Ok(String::from_utf8(
            self.0.under(guard).read().await.map_err(rejection)?.ok_or("no data")?,
        )?)
    }

    async fn write(
        &mut self,
        guard: &FencedGuard,
        value: String,
        checked: fn(),
    ) -> Result<(), Rejection> {
        let mut checked = Some(checked);
        let change = |_: Option<&[u8]>| {
            checked.take().inspect(|checked| checked());
            value.clone()
        };
        self.0.under(guard).update(change).await.map_err(rejection)
    }
}

fn rejection(error: ObjectError) -> Rejection {
    match error {
        ObjectError::Stale(_) | ObjectError::OtherStore { .. } | ObjectError::ReadOnly(_) => {
            Rejection::Refused
        }
        other => other.into(),
    }
}
