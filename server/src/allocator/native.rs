//! The calls into mimalloc's C interface, and the only `unsafe` code of Pontoon.
//!
//! The crate `mimalloc` has no safe way to set an option or to purge. No call here passes a pointer or touches
//! a live block, and mimalloc checks the range of an option's number.
//!
//! mimalloc reserves its first arena before `main`. It reads the options below at each use, so they apply to
//! that arena too. What it decides when it reserves an arena, such as whether to allow huge pages,
//! cannot be set here.

#![expect(unsafe_code, reason = "mimalloc offers these calls only in C")]

use std::time::Duration;

use libmimalloc_sys::{
    mi_collect, mi_option_allow_thp, mi_option_arena_purge_immediate_size,
    mi_option_arena_purge_mult, mi_option_get, mi_option_page_max_reclaim, mi_option_purge_delay,
    mi_option_remap_threshold, mi_option_set_default, mi_option_t, mi_thread_init,
};

/// Milliseconds for which freed memory is kept for reuse; 1,000 by default. Negative: for ever.
const PURGE_DELAY: mi_option_t = mi_option_purge_delay;
/// The factor on [`PURGE_DELAY`] in arenas; 4 by default.
const ARENA_PURGE_MULT: mi_option_t = mi_option_arena_purge_mult;
/// A thread that frees a block in a page it has abandoned becomes the page's owner again, up to this many pages
/// per size class; unlimited by default. An idle owner keeps its pages even after other threads have emptied
/// them.
const PAGE_MAX_RECLAIM: mi_option_t = mi_option_page_max_reclaim;

/// Sets the options that no `MIMALLOC_*` variable has set. Must run before the process starts a thread.
pub(super) fn set_options() {
    // SAFETY: options are unsynchronized variables, and no other thread exists to read them.
    unsafe {
        mi_option_set_default(PURGE_DELAY, 200);
        mi_option_set_default(ARENA_PURGE_MULT, 1);
        // By default a purge returns only whole huge pages, and the rest counts against the memory limit.
        mi_option_set_default(mi_option_allow_thp, 1);
        // Large blocks stay in the arenas, and wait for the purge like small ones.
        mi_option_set_default(mi_option_remap_threshold, 0);
        mi_option_set_default(mi_option_arena_purge_immediate_size, i32::MAX.into());
        // mimalloc's own limit for the threads of a thread pool.
        mi_option_set_default(PAGE_MAX_RECLAIM, 32);
    }
}

/// The value of an option; `None` if it is negative.
fn option(number: mi_option_t) -> Option<u64> {
    // SAFETY: options are written only while the process has one thread.
    unsafe { mi_option_get(number) }.try_into().ok()
}

/// How long freed memory is kept for reuse.
pub(super) fn purge_delay() -> Duration {
    let delay_ms = || option(PURGE_DELAY)?.checked_mul(option(ARENA_PURGE_MULT)?);
    delay_ms().map_or(Duration::MAX, Duration::from_millis)
}

/// Releases the empty pages of the calling thread. With `force`, also purges the free memory of all arenas;
/// without it, only that of a quarter of them, and only after [`purge_delay`].
pub(super) fn collect(force: bool) {
    // SAFETY: any thread may call both at any time outside the allocator.
    unsafe {
        // A thread that has not allocated has no heap, and would collect nothing.
        mi_thread_init();
        mi_collect(force);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Runs itself in new processes, because mimalloc reads the environment when a process starts.
    #[test]
    fn options_have_their_numbers_and_yield_to_the_environment() {
        if std::env::var_os("PONTOON_PRINT_OPTIONS").is_some() {
            // The only other thread waits for this one.
            set_options();
            println!("<{:?} {:?}>", purge_delay(), option(PAGE_MAX_RECLAIM));
            return;
        }
        for (name, value, expected) in [
            ("MIMALLOC_VERBOSE", "0", "<200ms Some(32)>"),
            ("MIMALLOC_PURGE_DELAY", "1000", "<1s Some(32)>"),
            ("MIMALLOC_ARENA_PURGE_MULT", "3", "<600ms Some(32)>"),
            ("MIMALLOC_PAGE_MAX_RECLAIM", "7", "<200ms Some(7)>"),
        ] {
            let mut test = Command::new(std::env::current_exe().unwrap());
            test.args([
                "options_have_their_numbers",
                "--nocapture",
                "--test-threads=1",
            ]);
            test.env_clear().env("PONTOON_PRINT_OPTIONS", "1");
            let printed = test.env(name, value).output().unwrap().stdout;
            let printed = String::from_utf8(printed).unwrap();
            assert!(printed.contains(expected), "{name}: {printed}");
        }
    }
}
