//! What the first release stored, made by its own programs, opens whole.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use cerrojo::{
    ErrorKind, LockName, Locker, StoreId,
    backend::local::Local,
    fence::{PresentedToken, file::FencedFile, log::FencedLog},
};
use tempfile::TempDir;

/// Whose tokens they are.
const STORE: &str = "4100ab463633072a4973d84df49341b5";
/// Had token 2 for 24 h.
const STANDING: (&str, &str) = ("standing", "acd7dbf24dc215fab869bdeed59ce17c");

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/data")
}

/// Copies, which may be changed.
fn copy_of(names: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o700)).unwrap();
    for name in names {
        let file = Path::new(name).file_name().unwrap();
        fs::copy(data().join(name), folder.path().join(file)).unwrap();
    }
    folder
}

fn token(text: &str) -> PresentedToken {
    text.parse().unwrap()
}

#[tokio::test]
async fn the_embedded_store_goes_on() {
    let folder = copy_of(&["locks/locks.db", "locks/locks.db-wal"]);
    let store = Local::connect(folder.path()).await.unwrap();
    assert_eq!(store.store_id(), STORE.parse::<StoreId>().unwrap());
    let locks = Locker::new(store);
    let (name, owner): (LockName, _) = (STANDING.0.parse().unwrap(), STANDING.1.parse().unwrap());
    // After 24 h it has ended.
    let released = locks.release(&name, owner).await;
    assert!(released.is_ok() || released.is_err_and(|error| error.kind() == ErrorKind::Lost));
    assert!(locks.acquire(&name).await.unwrap().token().get() > 2);
    assert!(locks.acquire("invoices/42").await.unwrap().token().get() > 1);
}

#[tokio::test]
async fn a_fenced_file_still_refuses_and_lets_pass() {
    let folder = copy_of(&["account", "account.fence"]);
    let (file, store) = (FencedFile::at(folder.path().join("account")), STORE.parse().unwrap());
    assert_eq!(file.read(token("1"), store).await.unwrap().unwrap(), b"paid\n");
    assert!(file.read(token("1"), StoreId::random()).await.is_err());
    file.update(token("2"), store, |_| "paid twice").await.unwrap();
    assert!(file.read(token("1"), store).await.is_err());
}

#[tokio::test]
async fn a_fenced_log_still_has_its_records() {
    let folder = copy_of(&["journal", "journal.fence"]);
    let (log, store) = (FencedLog::at(folder.path().join("journal")), STORE.parse().unwrap());
    log.append(token("8"), store, "today").await.unwrap();
    let records: Vec<_> = log.records().await.unwrap().collect::<Result<_, _>>().unwrap();
    let records = records.iter().map(|it| (it.token.get(), it.bytes.as_slice()));
    let expected = [(1, &b"first"[..]), (1, b"line end\r\n"), (7, b""), (8, b"today")];
    assert!(records.eq(expected));
    assert!(log.append(token("7"), store, "late").await.is_err());
}
