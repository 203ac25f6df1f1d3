//! The id of this process, without a system call. Each lock cycle asks ten times whether it runs in a forked child.
//!
//! The id is kept in a page that the kernel empties in each child, however that child was made: see `MADV_WIPEONFORK` in madvise(2).
#![allow(unsafe_code, reason = "maps one page")]

use std::{
    ptr,
    sync::atomic::{AtomicPtr, AtomicU32, Ordering},
};

/// Null before the first call. It is no `OnceLock`, on which a child would hang if it was forked while another thread filled it.
static PAGE: AtomicPtr<AtomicU32> = AtomicPtr::new(ptr::null_mut());

/// The value of [`PAGE`] if the kernel has no such pages.
const NO_PAGE: *mut AtomicU32 = ptr::dangling_mut();

pub(crate) fn process_id() -> u32 {
    let mut page = PAGE.load(Ordering::Acquire);
    if page.is_null() {
        // Threads that race here each map a page, and all of those pages work.
        page = wiped_page().unwrap_or(NO_PAGE);
        PAGE.store(page, Ordering::Release);
    }
    if page == NO_PAGE {
        return std::process::id();
    }
    // SAFETY: the page is readable, writable and aligned, is never unmapped, and is used only as this atomic.
    let kept = unsafe { &*page };
    match kept.load(Ordering::Relaxed) {
        0 => {
            let id = std::process::id();
            kept.store(id, Ordering::Relaxed);
            id
        }
        id => id,
    }
}

fn wiped_page() -> Option<*mut AtomicU32> {
    let (length, access) = (size_of::<AtomicU32>(), libc::PROT_READ | libc::PROT_WRITE);
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping touches no other memory, and the advice is for that mapping alone.
    unsafe {
        let page = libc::mmap(ptr::null_mut(), length, access, flags, -1, 0);
        let takes = |advice| libc::madvise(page, length, advice) == 0;
        // An emulator that accepts even nonsense may also ignore the real advice.
        (page != libc::MAP_FAILED && !takes(-1) && takes(libc::MADV_WIPEONFORK))
            .then(|| page.cast())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_of_the_bare_system_call_has_its_own_id() {
        assert_eq!(process_id(), std::process::id());
        // SAFETY: the child only reads its id and exits, and the parent waits for it.
        let status = unsafe {
            let child = libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0);
            if child == 0 {
                libc::_exit(i32::from(process_id() != std::process::id()));
            }
            let mut status = -1;
            libc::waitpid(child.try_into().unwrap(), &raw mut status, 0);
            status
        };
        assert_eq!(status, 0);
    }
}
