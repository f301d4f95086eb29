//! Wrappers for system calls that nix lacks. Most of PID 1's unsafe code is here.

#![allow(unsafe_code)]

use std::ffi::CStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

// linux/loop.h
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4c82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4c0a;
const LO_FLAGS_READ_ONLY: u32 = 1;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
// linux/blkpg.h, linux/fs.h
const BLKPG: libc::Ioctl = 0x1269;
const BLKPG_RESIZE_PARTITION: i32 = 3;
const BLKFLSBUF: libc::Ioctl = 0x1261;
/// `_IOW('f', 16, __u64)` of ext4.
const EXT4_IOC_RESIZE_FS: libc::Ioctl = 0x4008_6610u32 as libc::Ioctl;
// linux/watchdog.h
const WDIOC_KEEPALIVE: libc::Ioctl = 0x8004_5705u32 as libc::Ioctl;
const WDIOC_SETTIMEOUT: libc::Ioctl = 0xc004_5706u32 as libc::Ioctl;

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Loads a kernel module. Succeeds if the module is already loaded.
pub fn load_module(file: &File, parameters: &CStr) -> io::Result<()> {
    // SAFETY: the descriptor is open and the string is NUL-terminated for the duration of the call.
    let result =
        unsafe { libc::syscall(libc::SYS_finit_module, file.as_raw_fd(), parameters.as_ptr(), 0) };
    match checked(result as libc::c_int) {
        Err(error) if error.raw_os_error() == Some(libc::EEXIST) => Ok(()),
        other => other.map(|_| ()),
    }
}

#[repr(C)]
struct LoopInfo64 {
    device: u64,
    inode: u64,
    rdevice: u64,
    offset: u64,
    sizelimit: u64,
    number: u32,
    encrypt_type: u32,
    encrypt_key_size: u32,
    flags: u32,
    file_name: [u8; 64],
    crypt_name: [u8; 64],
    encrypt_key: [u8; 32],
    init: [u64; 2],
}

#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    info: LoopInfo64,
    reserved: [u64; 8],
}

/// Attaches a file to a read-only loop device and returns the device's path and handle. The device
/// detaches automatically when it is no longer in use.
pub fn attach_loop(file: &File) -> io::Result<(String, File)> {
    let control = OpenOptions::new().read(true).write(true).open("/dev/loop-control")?;
    // SAFETY: this ioctl takes no argument.
    let number = checked(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) })?;
    let path = format!("/dev/loop{number}");
    let device = OpenOptions::new().read(true).open(&path)?;
    // SAFETY: both structs contain only integers, so all-zero is a valid value.
    let mut config: LoopConfig = unsafe { std::mem::zeroed() };
    config.fd = file.as_raw_fd() as u32;
    config.info.flags = LO_FLAGS_READ_ONLY | LO_FLAGS_AUTOCLEAR;
    // SAFETY: the kernel reads a loop_config, which has this layout.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) })?;
    Ok((path, device))
}

#[repr(C)]
struct BlkpgPartition {
    start: i64,
    length: i64,
    number: i32,
    device_name: [u8; 64],
    volume_name: [u8; 64],
}

#[repr(C)]
struct BlkpgArgument {
    op: i32,
    flags: i32,
    length: i32,
    data: *mut BlkpgPartition,
}

/// Updates the kernel's size of a partition that is in use. `start` and `length` are in bytes.
pub fn resize_partition(disk: &File, number: u32, start: u64, length: u64) -> io::Result<()> {
    let mut partition = BlkpgPartition {
        start: start as i64,
        length: length as i64,
        number: number as i32,
        device_name: [0; 64],
        volume_name: [0; 64],
    };
    let argument = BlkpgArgument {
        op: BLKPG_RESIZE_PARTITION,
        flags: 0,
        length: size_of::<BlkpgPartition>() as i32,
        data: &raw mut partition,
    };
    // SAFETY: both structs match the kernel's layout and outlive the call.
    checked(unsafe { libc::ioctl(disk.as_raw_fd(), BLKPG, &raw const argument) }).map(|_| ())
}

/// Grows a mounted ext4 file system to this number of blocks.
pub fn resize_ext4(mount: &File, blocks: u64) -> io::Result<()> {
    // SAFETY: the kernel reads one u64.
    let result = unsafe { libc::ioctl(mount.as_raw_fd(), EXT4_IOC_RESIZE_FS, &raw const blocks) };
    checked(result).map(|_| ())
}

/// Drops a block device's cached data, so that the next read comes from the medium.
pub fn drop_cache(device: &File) -> io::Result<()> {
    // SAFETY: this ioctl takes no argument.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), BLKFLSBUF, 0) }).map(|_| ())
}

/// Sets the timeout, in seconds, after which the watchdog resets the host.
pub fn set_watchdog(device: &File, seconds: i32) -> io::Result<()> {
    let mut seconds = seconds;
    // SAFETY: the kernel reads and writes one int.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), WDIOC_SETTIMEOUT, &raw mut seconds) })
        .map(|_| ())
}

pub fn feed_watchdog(device: &File) -> io::Result<()> {
    let mut unused = 0i32;
    // SAFETY: the kernel writes at most one int.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), WDIOC_KEEPALIVE, &raw mut unused) })
        .map(|_| ())
}

/// Keeps the pages that this process has used, or uses later, in memory.
pub fn lock_memory() -> io::Result<()> {
    // SAFETY: no pointers.
    checked(unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_ONFAULT) }).map(|_| ())
}

/// Lowers the CPU and I/O priority of the calling thread.
pub fn lower_priority() -> io::Result<()> {
    const NICE: libc::c_int = 10;
    // From linux/ioprio.h: target this thread and use the idle class, which only gets I/O when the
    // disk is otherwise idle.
    const THREAD: libc::c_int = 1;
    const IDLE: libc::c_int = 3 << 13;
    // SAFETY: no pointers; on Linux both calls affect only the calling thread.
    checked(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) })?;
    // SAFETY: no pointers.
    match unsafe { libc::syscall(libc::SYS_ioprio_set, THREAD, 0, IDLE) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

// linux/random.h
const RNDADDENTROPY: libc::Ioctl = 0x4008_5203;

/// A random seed.
pub type Seed = [u8; 32];

/// Returns random bytes. With `wait`, blocks while the kernel collects entropy. Otherwise, fails if
/// there is not enough entropy yet.
pub fn random(wait: bool) -> io::Result<Seed> {
    let flags = if wait { 0 } else { libc::GRND_NONBLOCK };
    let mut seed = Seed::default();
    loop {
        // SAFETY: the kernel writes at most the array's length.
        let result = unsafe { libc::getrandom(seed.as_mut_ptr().cast(), seed.len(), flags) };
        match usize::try_from(result) {
            Ok(count) if count == seed.len() => return Ok(seed),
            // A short read does not happen for a request this small.
            Ok(_) => {}
            Err(_) if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return Err(io::Error::last_os_error()),
        }
    }
}

/// Adds a seed to the kernel's pool and credits its entropy.
pub fn add_entropy(seed: &Seed) -> io::Result<()> {
    #[repr(C)]
    struct Pool {
        bits: i32,
        bytes: i32,
        seed: Seed,
    }
    let (bits, bytes) = (seed.len() as i32 * 8, seed.len() as i32);
    let pool = Pool { bits, bytes, seed: *seed };
    let device = OpenOptions::new().write(true).open("/dev/random")?;
    // SAFETY: the kernel reads a rand_pool_info, which has this layout.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), RNDADDENTROPY, &raw const pool) }).map(|_| ())
}

/// How the host shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownMode {
    Reboot,
    /// Reboot and have the Pi's firmware boot the other slot once.
    TryBoot,
    Poweroff,
}

/// Reboots or powers off the host immediately. Returns only if the system call fails.
pub fn reboot(mode: ShutdownMode) -> io::Error {
    const MAGIC: [libc::c_int; 2] =
        [libc::LINUX_REBOOT_MAGIC1 as libc::c_int, libc::LINUX_REBOOT_MAGIC2];
    let argument = c"0 tryboot";
    let command = match mode {
        ShutdownMode::Reboot => libc::LINUX_REBOOT_CMD_RESTART,
        ShutdownMode::TryBoot => libc::LINUX_REBOOT_CMD_RESTART2,
        ShutdownMode::Poweroff => libc::LINUX_REBOOT_CMD_POWER_OFF,
    };
    // SAFETY: the argument is a static NUL-terminated string.
    unsafe {
        libc::syscall(libc::SYS_reboot, MAGIC[0], MAGIC[1], command, argument.as_ptr());
    }
    io::Error::last_os_error()
}

/// Makes Ctrl-Alt-Del send SIGINT to PID 1, which triggers a graceful shutdown.
pub fn catch_ctrl_alt_del() {
    // SAFETY: no pointers.
    unsafe {
        libc::reboot(libc::LINUX_REBOOT_CMD_CAD_OFF);
    }
}

/// Sets the wall clock.
pub fn set_clock(since_epoch: std::time::Duration) -> io::Result<()> {
    // SAFETY: all-zero is a valid timeval.
    let mut time: libc::timeval = unsafe { std::mem::zeroed() };
    time.tv_sec = since_epoch.as_secs() as _;
    time.tv_usec = since_epoch.subsec_micros() as _;
    // SAFETY: the kernel reads one timeval.
    checked(unsafe { libc::settimeofday(&raw const time, std::ptr::null()) }).map(|_| ())
}

/// Sets a real-time clock, which keeps UTC.
pub fn set_real_time_clock(
    device: &std::path::Path,
    since_epoch: std::time::Duration,
) -> io::Result<()> {
    const RTC_SET_TIME: u32 = 0x4024_700a;
    let (device, seconds) = (std::fs::File::open(device)?, since_epoch.as_secs() as _);
    // SAFETY: all-zero is a valid tm.
    let mut time: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid during the call.
    if unsafe { libc::gmtime_r(&raw const seconds, &raw mut time) }.is_null() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: the kernel reads an rtc_time, which has the layout of the first nine fields of a tm.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), RTC_SET_TIME as _, &raw const time) })
        .map(|_| ())
}

/// Sets the clock's maximum error to half a second, so that masters prefer this clock to unsynchronized ones.
/// The kernel lets the error grow, and the mark expires after about eight hours.
pub fn mark_clock_synchronized() -> io::Result<()> {
    // SAFETY: all-zero is a valid timex.
    let mut change: libc::timex = unsafe { std::mem::zeroed() };
    change.modes = libc::ADJ_MAXERROR;
    change.maxerror = 500_000;
    // SAFETY: the kernel reads and writes one timex.
    checked(unsafe { libc::adjtimex(&raw mut change) }).map(|_| ())
}

/// Redirects stdin, stdout and stderr to this descriptor.
pub fn redirect_stdio(fd: BorrowedFd<'_>) {
    for standard in 0..3 {
        // SAFETY: dup2 takes only descriptor numbers, no pointers.
        unsafe {
            libc::dup2(fd.as_raw_fd(), standard);
        }
    }
}

/// Opens a netlink socket that is subscribed to the multicast `groups`.
pub fn netlink(protocol: i32, groups: u32) -> io::Result<OwnedFd> {
    let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC;
    // SAFETY: no pointers.
    let fd = checked(unsafe { libc::socket(libc::AF_NETLINK, kind, protocol) })?;
    // SAFETY: the descriptor is new and has no other owner.
    let socket = unsafe { OwnedFd::from_raw_fd(fd) };
    // SAFETY: all-zero is a valid sockaddr_nl.
    let mut address: libc::sockaddr_nl = unsafe { std::mem::zeroed() };
    address.nl_family = libc::AF_NETLINK as u16;
    address.nl_groups = groups;
    let length = size_of::<libc::sockaddr_nl>() as libc::socklen_t;
    // SAFETY: the kernel reads a sockaddr_nl of that length.
    checked(unsafe { libc::bind(fd, (&raw const address).cast(), length) })?;
    Ok(socket)
}

/// Opens a socket for ARP packets on one interface. Reads time out after `wait_ms`.
pub fn arp_socket(interface: u32, wait_ms: i64) -> io::Result<OwnedFd> {
    let protocol = (libc::ETH_P_ARP as u16).to_be();
    let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC;
    // SAFETY: no pointers.
    let fd = checked(unsafe { libc::socket(libc::AF_PACKET, kind, i32::from(protocol)) })?;
    // SAFETY: the descriptor is new and has no other owner.
    let socket = unsafe { OwnedFd::from_raw_fd(fd) };
    // SAFETY: all-zero is a valid sockaddr_ll.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = protocol;
    address.sll_ifindex = interface as i32;
    let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: the kernel reads a sockaddr_ll of that length.
    checked(unsafe { libc::bind(fd, (&raw const address).cast(), length) })?;
    // SAFETY: all-zero is a valid timeval.
    let mut time: libc::timeval = unsafe { std::mem::zeroed() };
    time.tv_usec = (wait_ms * 1000) as _;
    let length = size_of::<libc::timeval>() as libc::socklen_t;
    let (level, name) = (libc::SOL_SOCKET, libc::SO_RCVTIMEO);
    // SAFETY: the kernel reads a timeval of that length.
    checked(unsafe { libc::setsockopt(fd, level, name, (&raw const time).cast(), length) })?;
    Ok(socket)
}

/// Flushes the file system that contains a file.
pub fn sync_file_system(file: impl AsFd) -> io::Result<()> {
    // SAFETY: takes an open descriptor.
    checked(unsafe { libc::syncfs(file.as_fd().as_raw_fd()) }).map(|_| ())
}
