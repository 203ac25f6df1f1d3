//! All that differs between Linux, macOS and Windows. No other module of this crate asks which system it runs on.
//!
//! | Part | Linux | macOS | Windows |
//! |---|---|---|---|
//! | `kernel`: clocks, boots, kinds of disks | `linux.rs` | `darwin.rs` | `windows.rs` |
//! | `files`, and the habits of programs | `unix.rs` | `unix.rs` | `windows/files.rs` |
//! | `watch`: the end of a process | `linux/watch.rs` | `posix.rs` | `windows/watch.rs` |
//! | `wake`: messages between processes | `linux/wake.rs` | `loopback.rs` | `loopback.rs` |
//! | the id of this process | `linux/pid.rs` | `std` | `std` |
//!
//! Any other Unix is as macOS, with `other.rs` as its kernel. `drivers.rs` has the settings that a store's driver offers only on some systems.
//!
//! With `--cfg cerrojo_posix`, Linux takes `watch` and `wake` from macOS. So the tests can run all of that column but `darwin.rs`.
#![cfg_attr(
    not(all(
        feature = "conformance",
        feature = "local",
        feature = "object-store",
        feature = "postgres"
    )),
    allow(dead_code, unused_imports, reason = "each feature uses a part")
)]

#[cfg(target_os = "macos")]
mod darwin;
pub(crate) mod drivers;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(not(target_os = "linux"), cerrojo_posix))]
mod loopback;
#[cfg(all(unix, not(any(target_os = "linux", target_os = "macos"))))]
mod other;
#[cfg(all(unix, any(not(target_os = "linux"), cerrojo_posix)))]
mod posix;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(not(target_os = "linux"))]
pub(crate) use std::process::id as process_id;

#[cfg(target_os = "macos")]
use self::darwin as kernel;
#[cfg(target_os = "linux")]
use self::linux as kernel;
#[cfg(target_os = "linux")]
pub(crate) use self::linux::pid::process_id;
#[cfg(all(target_os = "linux", not(cerrojo_posix)))]
use self::linux::{wake, watch};
#[cfg(any(not(target_os = "linux"), cerrojo_posix))]
use self::loopback as wake;
#[cfg(all(unix, not(any(target_os = "linux", target_os = "macos"))))]
use self::other as kernel;
#[cfg(all(unix, any(not(target_os = "linux"), cerrojo_posix)))]
use self::posix as watch;
#[cfg(unix)]
use self::unix as files;
#[cfg(windows)]
use self::windows::{self as kernel, files, watch};
pub(crate) use self::{
    files::{
        AZURE_CLI, ESSENTIAL_VARIABLES, EXAMPLE_FOLDER, EXAMPLE_URLS, FileId, GCLOUD_IN_HOME,
        HOME_VARIABLE, OpenFolder, ReplaceLock, access, change_stamp, create_private_folder,
        file_id, give_access, has_one_name, is_at, open_to_sync, path_in_url, private, rename,
        set_mode, shell, touch, unlock, wrong_name,
    },
    kernel::{
        POSTGRES_HOST, awake, boot_id, descriptors, freeze, group_is_gone, host_name,
        pid_namespace, reserve, second_name, shared_filesystem, since_boot, start_of, thaw,
        time_namespace,
    },
    wake::{Bell, Inbox, Inboxes, Sender},
    watch::{Watch, liveness},
};

/// The owner and the permissions of a file, on a system that has modes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) owner: u32,
    pub(crate) mode: u32,
    /// The user of this process.
    pub(crate) user: u32,
}

/// Whether a file must get the owner of another. Only root may give a file away.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum KeepOwner {
    Always,
    IfAllowed,
}

/// The state of a process.
#[derive(Debug)]
pub(crate) enum Liveness<W> {
    Gone,
    Alive(W),
    /// No way to tell: counts as alive.
    Unknown,
}

/// A process that runs until it is killed, or its handle is dropped.
#[cfg(test)]
pub(crate) fn idle_process() -> std::process::Command {
    use std::process::{Command, Stdio};
    let mut command = Command::new(if cfg!(windows) { "cmd" } else { "cat" });
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    command
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use super::*;

    const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

    #[test]
    fn the_clock_never_goes_back_and_is_finer_than_a_millisecond() {
        let readings: Vec<_> = (0..100_000).map(|_| since_boot()).collect();
        assert!(readings.is_sorted());
        let steps = readings.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(steps.filter(|step| !step.is_zero()).min().unwrap() < Duration::from_millis(1));
    }

    #[test]
    fn the_time_awake_grows_no_faster_than_the_clock() {
        let (start, first) = (since_boot(), awake());
        std::thread::yield_now();
        let (last, end) = (awake(), since_boot());
        assert_eq!(first.is_some(), cfg!(any(target_os = "linux", target_os = "macos")));
        let grown = last.unwrap_or_default() - first.unwrap_or_default();
        assert!(grown <= end - start + Duration::from_micros(1), "{grown:?}");
    }

    #[test]
    fn a_wait_ends_when_a_watched_process_does_and_before_it_is_reaped() {
        let (folder, mut child) = (tempfile::tempdir().unwrap(), idle_process().spawn().unwrap());
        let (inbox, _bell) = Inboxes::open(folder.path()).unwrap().bind("a").unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let start = start_of(pid).unwrap();
        assert!(matches!(liveness(pid, start - 1), Liveness::Gone), "an earlier process");
        let Liveness::Alive(watch) = liveness(pid, start) else { panic!("it runs") };
        assert!(inbox.wait(&[&watch], Some(Duration::ZERO)).is_empty());
        child.kill().unwrap();
        assert!((0..1_200).any(|_| inbox.wait(&[&watch], MINUTE) == [0]));
        assert!(matches!(liveness(pid, start), Liveness::Gone));
        child.wait().unwrap();
        drop((child, watch));
        assert!(matches!(liveness(pid, start), Liveness::Gone));
    }

    #[test]
    fn an_inbox_is_reached_while_it_is_open_and_has_its_file() {
        let folder = tempfile::tempdir().unwrap();
        // Longer than the address of a unix socket.
        let folder = folder.path().join("a".repeat(120));
        fs::create_dir(&folder).unwrap();
        let (inboxes, sender) = (Inboxes::open(&folder).unwrap(), Sender::new().unwrap());
        let (mut inbox, bell) = inboxes.bind("a").unwrap();
        let delivers = |inbox: &Inbox| {
            let mut message = [0; 4_096];
            assert!(sender.reaches(&inboxes, "a", &[7; 4_096]));
            inbox.wait(&[], MINUTE);
            assert_eq!((inbox.receive(&mut message), message), (Some(4_096), [7; 4_096]));
        };
        delivers(&inbox);
        inboxes.remove("a").unwrap();
        // Windows may remove the file only once it is closed.
        assert!(cfg!(windows) || !inboxes.has("a") && !sender.reaches(&inboxes, "a", b"lost"));
        inbox.bind_again(&inboxes, "a").unwrap();
        delivers(&inbox);
        bell.ring();
        inbox.wait(&[], None);
        drop(inbox);
        // A child of another test may have a copy of the inbox for a moment.
        assert!((0..1_000_000).any(|_| !sender.reaches(&inboxes, "a", b"lost")));
    }

    #[test]
    fn a_replace_lock_belongs_to_the_file_and_keeps_out_no_reader() {
        let folder = tempfile::tempdir().unwrap();
        let [path, link, new] = ["file", "link", "new"].map(|name| folder.path().join(name));
        fs::write(&path, "old").unwrap();
        fs::hard_link(&path, &link).unwrap();
        assert!(!has_one_name(&path, &fs::metadata(&path).unwrap()));
        let take = |path| ReplaceLock::try_take(&fs::File::open(path).unwrap(), path);
        let locked = take(&path).unwrap();
        assert!(matches!(take(&link), Err(fs::TryLockError::WouldBlock)));
        assert_eq!(fs::read(&path).unwrap(), b"old");
        fs::write(&new, "new").unwrap();
        rename(&new, &path).unwrap();
        drop(locked);
        drop(take(&link).unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn the_shell_gets_its_line_as_it_is() {
        let ran = shell(r#"echo "a & b"&& exit 3"#).output().unwrap();
        let printed = String::from_utf8(ran.stdout).unwrap();
        assert_eq!((printed.trim().trim_matches('"'), ran.status.code()), ("a & b", Some(3)));
    }

    #[test]
    fn a_temporary_folder_is_not_shared() {
        let folder = tempfile::tempdir().unwrap();
        let private = folder.path().join("a/b");
        create_private_folder(&private).unwrap();
        fs::write(private.join("file"), "").unwrap();
        assert_eq!(shared_filesystem(&private).unwrap(), None);
        assert_eq!(second_name(&private.join("file")), None);
        assert!(host_name().is_some_and(|name| !name.is_empty()));
    }
}
