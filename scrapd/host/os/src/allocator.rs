//! Limits how much freed memory the C library keeps, and returns it to the kernel, because an idle daemon should need
//! little on a small machine.
//!
//! **Invariant:** the limit is set before the daemon starts its threads.
//!
//! **Never:** replace the allocator here, because `scrap-guard` uses this package and locks all its memory.

/// Limits the number of arenas from which the C library allocates memory. By default there are up to eight for each
/// processor, and each one keeps memory that its threads have freed. Must be called before other threads start. Does
/// nothing with other libraries than glibc.
pub fn limit_arenas() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "no safe function exists for this setting")]
    {
        /// Two, so that threads seldom wait for each other.
        const ARENAS: libc::c_int = 2;
        // SAFETY: passes two numbers. The library ignores values that it does not support.
        let _ = unsafe { libc::mallopt(libc::M_ARENA_MAX, ARENAS) };
    }
}

/// Returns freed memory to the kernel. By default, the C library returns only what is at the end of an arena, so a
/// daemon stays as large as it was during its busiest moment. Does nothing with other libraries than glibc.
pub fn release_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "no safe function exists for this call")]
    // SAFETY: passes one number. The library takes the locks of its arenas, and touches only freed memory.
    let _ = unsafe { libc::malloc_trim(0) };
}
