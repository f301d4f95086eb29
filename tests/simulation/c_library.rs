//! Overrides libc's `getrandom`, `syscall` and `clock_gettime` with the run's seed and clock. Symbols in the
//! executable take precedence over libc's, for all code that is linked into it.
#![allow(unsafe_code, reason = "symbols of the C library are defined here")]

use bramble_simulation::determinism;
use libc::{c_int, c_long, c_uint, c_void, clockid_t, size_t, ssize_t, timespec};
use std::sync::atomic::{AtomicPtr, Ordering};

// SAFETY: the name and signature are those of getrandom(2) in the C library, and so is the
// contract: `buffer` is valid for writes of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if length > 0 {
        // SAFETY: the caller passes a buffer of `length` bytes.
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
        if determinism::fill(bytes) {
            return ssize_t::try_from(length).unwrap_or(ssize_t::MAX);
        }
    }
    // SAFETY: the same call with the caller's arguments.
    let result = unsafe { real_syscall()(libc::SYS_getrandom, buffer, length, flags) };
    ssize_t::try_from(result).unwrap_or(-1)
}

// SAFETY: the name and signature are those of clock_gettime(2) in the C library, and so is the
// contract: `time` is valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let wall = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let monotonic = matches!(
        clock,
        libc::CLOCK_MONOTONIC
            | libc::CLOCK_MONOTONIC_COARSE
            | libc::CLOCK_MONOTONIC_RAW
            | libc::CLOCK_BOOTTIME
    );
    if (wall || monotonic)
        && let Some(reading) = determinism::read(wall)
    {
        let seconds = libc::time_t::try_from(reading.as_secs()).unwrap_or(libc::time_t::MAX);
        // SAFETY: the caller passes a pointer that is valid for writes.
        unsafe {
            (*time).tv_sec = seconds;
            (*time).tv_nsec = c_long::from(reading.subsec_nanos() as i32);
        }
        return 0;
    }
    // SAFETY: the same call with the caller's arguments.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
    c_int::try_from(result).unwrap_or(-1)
}

type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

/// Takes no lock, because locks make system calls.
fn real_syscall() -> Syscall {
    static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    if ADDRESS.load(Ordering::Relaxed).is_null() {
        // SAFETY: the name is a C string.
        ADDRESS
            .store(unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) }, Ordering::Relaxed);
    }
    // SAFETY: the C library has this function, with this signature.
    unsafe { std::mem::transmute::<*mut c_void, Syscall>(ADDRESS.load(Ordering::Relaxed)) }
}

/// ring generates keys with the raw system call.
// SAFETY: Linux ABIs pass variadic integers like fixed ones, and the kernel ignores surplus arguments.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    if number == libc::SYS_getrandom {
        // SAFETY: the same call with the caller's arguments.
        return unsafe { getrandom(a as *mut c_void, b, c as c_uint) as c_long };
    }
    // SAFETY: the same call with the caller's arguments.
    unsafe { real_syscall()(number, a, b, c, d, e, f) }
}
