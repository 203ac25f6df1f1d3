//! What the kernel of Linux tells of its clocks, processes and disks.

pub(super) mod pid;
#[cfg(not(cerrojo_posix))]
pub(super) mod wake;
#[cfg(not(cerrojo_posix))]
pub(super) mod watch;

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use rustix::{
    fs::{AtFlags, CWD, FallocateFlags, StatxAttributes, StatxFlags, fallocate, statfs, statx},
    time::{ClockId, clock_gettime},
};

pub(crate) use super::unix::{freeze, group_is_gone, host_name, thaw};

/// Where PostgreSQL is looked for when no host is given.
pub(crate) const POSTGRES_HOST: &str = "/var/run/postgresql";

/// Filesystems that several machines may have mounted: their clocks and process ids say nothing to each other.
///
/// The numbers are from `linux/magic.h`, statfs(2), and GNU coreutils (`src/stat.c`, marked "remote"). Local stacked
/// filesystems such as overlayfs are not included.
const SHARED_FILESYSTEMS: &[(u64, &str)] = &[
    (0x6969, "NFS"),
    (0x517B, "SMB"),
    (0xFE53_4D42, "SMB2"),
    (0xFF53_4D42, "CIFS"),
    (0x0102_1997, "9p"),
    (0x6573_5546, "FUSE or virtiofs"),
    (0x00C3_6400, "Ceph"),
    (0x0BD0_0BD0, "Lustre"),
    (0x0116_1970, "GFS2"),
    (0x7461_636F, "OCFS2"),
    (0x5346_414F, "AFS"),
    (0x6B41_4653, "kAFS"),
    (0x7375_7245, "Coda"),
    (0x786F_4256, "VirtualBox shared folder"),
    (0x2003_0528, "OrangeFS"),
    (0x1983_0326, "FhGFS/BeeGFS"),
    (0x4750_4653, "GPFS"),
    (0x6163_6673, "ACFS"),
    (0xAAD7_AAEA, "PanFS"),
    (0xBEEF_DEAD, "SNFS/StorNext"),
    (0xA501_FCF5, "VxFS"),
    (0x0131_11A8, "IBRIX"),
    (0x564C, "NCP"),
    (0xBACB_ACBC, "VMware shared folder"),
    (0x7C7C_6673, "Parallels shared folder"),
];

/// The clock that runs on while the machine is suspended.
pub(crate) fn since_boot() -> Duration {
    read(ClockId::Boottime)
}

/// The same clock, less the time for which the machine was suspended.
pub(crate) fn awake() -> Option<Duration> {
    Some(read(ClockId::Monotonic))
}

#[allow(clippy::disallowed_methods, reason = "`clock.rs` reads the time through this")]
fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or(Duration::MAX)
}

/// Changes with each boot, and may differ between containers. `None` if /proc shows only processes.
pub(crate) fn boot_id() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok().map(|id| id.trim().to_owned())
}

/// The clock has an offset for each time namespace. A kernel without them has no such file.
pub(crate) fn time_namespace() -> u64 {
    fs::metadata("/proc/self/ns/time").map_or(0, |file| file.ino())
}

/// Process ids mean something only within it. It is never 0. The error names the file that tells it.
pub(crate) fn pid_namespace() -> Result<u64, (&'static str, io::Error)> {
    const FILE: &str = "/proc/self/ns/pid";
    fs::metadata(FILE).map(|file| file.ino()).map_err(|error| (FILE, error))
}

/// When a process was started, in clock ticks since boot.
pub(crate) fn start_of(pid: i32) -> Option<u64> {
    stat(pid)?.split_ascii_whitespace().nth(19)?.parse().ok()
}

/// The first thread is a zombie as soon as it has ended, even if others go on.
#[cfg(cerrojo_posix)]
pub(super) fn is_zombie(pid: i32) -> bool {
    let has_one_thread = |stat: &str| stat.split_ascii_whitespace().nth(17) == Some("1");
    stat(pid).is_some_and(|stat| stat.starts_with(" Z") && has_one_thread(&stat))
}

/// The fields from the third one on. The second is the program's name, which may hold anything but ends with `)`.
fn stat(pid: i32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.to_owned())
}

/// How many descriptors this process has.
pub(crate) fn descriptors() -> Option<usize> {
    fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
}

/// The kind of filesystem, if other machines may share the folder.
pub(crate) fn shared_filesystem(folder: &Path) -> io::Result<Option<&'static str>> {
    // The kernel's number has 32 bits; its type here is signed on some machines.
    Ok(name_of(u64::try_from(statfs(folder)?.f_type).unwrap_or_default() & 0xFFFF_FFFF))
}

fn name_of(magic: u64) -> Option<&'static str> {
    SHARED_FILESYSTEMS.iter().find(|(number, _)| *number == magic).map(|(_, name)| *name)
}

/// What the path is, if the files beside it are not those beside the file's own name. That is so for a file that is mounted
/// alone, as into a container. Linux shows such a mount only since version 5.8.
pub(crate) fn second_name(path: &Path) -> Option<&'static str> {
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()).ok()?;
    let is_mounted = found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    is_mounted.then_some("mounted without its folder, which contains its fence")
}

/// Sets disk space aside for the first `bytes` of the file, and leaves its length as it is.
pub(crate) fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    if file.metadata()?.blocks() * 512 >= bytes {
        return Ok(());
    }
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filesystems_of_several_machines_are_refused_by_name() {
        let cases = [
            (0x6969, "NFS"),
            (0xFF53_4D42, "CIFS"),
            (0x0102_1997, "9p"),
            (0x6573_5546, "FUSE or virtiofs"),
            (0x0BD0_0BD0, "Lustre"),
            (0x7461_636F, "OCFS2"),
            (0x4750_4653, "GPFS"),
            (0x6163_6673, "ACFS"),
            (0xAAD7_AAEA, "PanFS"),
            (0xBEEF_DEAD, "SNFS/StorNext"),
            (0xA501_FCF5, "VxFS"),
            (0xBACB_ACBC, "VMware shared folder"),
        ];
        for (magic, name) in cases {
            assert_eq!(name_of(magic), Some(name));
        }
        for local in [0xEF53_u64, 0x5846_5342, 0x9123_683E, 0x0102_1994, 0x794C_7630] {
            assert_eq!(name_of(local), None);
        }
    }
}
