//! Records the calls of this process for the lab's judge, if the environment asks for that.

use std::{env, path::Path, sync::LazyLock};

use cerrojo::{AnyLocker, Error, ErrorKind, Options, record::Recorder};

/// The variable that names the file.
const FILE: &str = "CERROJO_HISTORY";
/// The variable that names the client, of which each process is a part.
const CLIENT: &str = "CERROJO_HISTORY_CLIENT";

/// One for the whole process, since it numbers the calls.
static RECORDER: LazyLock<Option<Result<Recorder, String>>> = LazyLock::new(|| {
    let file = env::var_os(FILE).filter(|file| !file.is_empty())?;
    let client = env::var_os(CLIENT).filter(|client| !client.is_empty());
    let client = client.unwrap_or_else(|| "cerrojo".into());
    let name = format!("{}/{}", client.display(), std::process::id());
    Some(Recorder::append_to(Path::new(&file), name).map_err(|error| format!("{FILE}: {error}")))
});

/// As [`cerrojo::connect`].
pub(super) async fn connect(url: &str, options: Options) -> cerrojo::Result<AnyLocker> {
    match &*RECORDER {
        None => cerrojo::connect(url, options).await,
        Some(Ok(recorder)) => recorder.connect(url, options).await,
        Some(Err(why)) => Err(Error::new(ErrorKind::Invalid, why.clone())),
    }
}
