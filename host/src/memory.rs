//! Releases freed heap memory that the allocator still holds.

/// Returns freed memory to the kernel.
pub fn trim_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim only releases free memory of this process.
    #[allow(unsafe_code)]
    unsafe {
        libc::malloc_trim(0);
    }
}
