// Makes QEMU's user mode resemble a board.
#include <linux/openat2.h>
#include <stdlib.h>
#include <sys/auxv.h>
#include <sys/syscall.h>

unsigned long __real_getauxval(unsigned long type);
long __real_syscall(long number, ...);

// Hides the AES and SHA instructions if NO_CRYPTO is set. QEMU's Cortex-A72 has them, and a Pi 4's does not.
unsigned long __wrap_getauxval(unsigned long type) {
    unsigned long crypto = HWCAP_AES | HWCAP_PMULL | HWCAP_SHA1 | HWCAP_SHA2;
    return __real_getauxval(type) & (type == AT_HWCAP && getenv("NO_CRYPTO") ? ~crypto : ~0UL);
}

// QEMU 7 lacks openat2. The benchmark's own image needs no confinement.
long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f) {
    if (number != SYS_openat2) return __real_syscall(number, a, b, c, d, e, f);
    const struct open_how *how = (const struct open_how *)c;
    return __real_syscall(SYS_openat, a, b, how->flags, how->mode);
}
