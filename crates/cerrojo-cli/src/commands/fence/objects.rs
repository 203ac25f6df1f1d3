//! The commands of `cerrojo fence` for objects in a bucket.

use cerrojo::{
    StoreId,
    fence::object::{FencedObject, ObjectState},
};
use serde_json::{Value, json};

use super::access::{self, Shown};
use crate::{
    args::{DeleteArgs, FenceWaitArgs, ReadArgs, ReplaceArgs},
    exit::{Exit, Failure},
    output::{self, Output},
};

fn open(url: &str, busy: &FenceWaitArgs) -> Result<FencedObject, Failure> {
    let object = FencedObject::at(url).map_err(|error| Failure::usage(error.to_string()))?;
    // Here `--wait` limits the requests themselves. With zero they could only fail, so zero means the default.
    Ok(object.wait(busy.wait.filter(|wait| !wait.is_zero()).unwrap_or(FencedObject::DEFAULT_WAIT)))
}

/// The URL without its options.
fn shown(url: &str) -> &str {
    url.split_once('?').map_or(url, |(object, _)| object)
}

pub(super) async fn write(url: &str, args: &ReplaceArgs, output: Output) -> Result<(), Failure> {
    let (grant, object) = (access::writers_grant(&args.write.grant)?, open(url, &args.write.busy)?);
    let (object, bytes) = (if args.head { object.behind_head() } else { object }, access::stdin()?);
    let length_bytes = bytes.len();
    args.write.grant.hold.named(object.under(grant)).write(bytes).await?;
    access::written(&format!("{} is written", shown(url)), grant, length_bytes, output)
}

pub(super) async fn read(args: &ReadArgs, output: Output) -> Result<Exit, Failure> {
    let object = open(&args.url, &args.busy)?;
    let data = match args.peek {
        true => object.peek().await?,
        false => {
            let grant = access::grant(&args.grant, "nothing was read")?;
            args.grant.hold.named(object.under(grant)).read().await?
        }
    };
    if output.is_json() {
        output.answer(
            String::new,
            || json!({"text": data.as_deref().map(String::from_utf8_lossy)}),
        )?;
    } else {
        output::bytes(data.as_deref().unwrap_or_default())?;
    }
    Ok(if data.is_some() { Exit::Success } else { Exit::Free })
}

pub(super) async fn delete(args: &DeleteArgs, output: Output) -> Result<(), Failure> {
    let grant = access::writers_grant(&args.grant)?;
    args.grant.hold.named(open(&args.url, &args.busy)?.under(grant)).delete().await?;
    access::written(&format!("{} is deleted", shown(&args.url)), grant, 0, output)
}

pub(super) async fn show(url: &str, output: Output) -> Result<(), Failure> {
    tell(url, &open(url, &FenceWaitArgs::default())?.state().await?, output)
}

pub(super) async fn adopt(
    url: &str,
    store: StoreId,
    busy: &FenceWaitArgs,
    output: Output,
) -> Result<(), Failure> {
    tell_changed(url, &open(url, busy)?.adopt(store).await?, output)
}

pub(super) async fn lower(url: &str, busy: &FenceWaitArgs, output: Output) -> Result<(), Failure> {
    tell_changed(url, &open(url, busy)?.lower().await?, output)
}

fn tell_changed(url: &str, state: &ObjectState, output: Output) -> Result<(), Failure> {
    match state.store {
        Some(_) => tell(url, state, output),
        None => {
            Err(Failure::usage(format!("nothing was done: there is no fence at {}", shown(url))))
        }
    }
}

fn tell(url: &str, state: &ObjectState, output: Output) -> Result<(), Failure> {
    let fence = Shown {
        store: state.store,
        highest: state.highest,
        written: state.written,
        lock: state.lock.clone(),
    };
    let data = match &state.data_key {
        Some(key) => format!("; its data is at the key {key}"),
        None if state.has_data => String::new(),
        None => "; it has no data".to_owned(),
    };
    let json = || {
        let mut all = fence.json();
        all.extend([
            ("has_data".into(), state.has_data.into()),
            ("data_key".into(), json!(state.data_key)),
        ]);
        Value::Object(all)
    };
    output.answer(|| fence.sentence(shown(url)) + &data, json)
}
