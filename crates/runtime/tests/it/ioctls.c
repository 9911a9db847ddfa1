// For seccomp.rs: reports which ioctls the filter refuses, and tries two of them in the current folder.
#include <errno.h>
#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/fs.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

// Each returns an errno. No descriptor is valid, so a call that reaches the kernel gets EBADF.
static int plain(long request) { return syscall(SYS_ioctl, -1, request, 0) ? errno : 0; }
static int with_size(long request) { return plain(request | 0x50000000); }
static int with_upper_half(long request) { return plain(request | 0x7fffffff50000000); }
static int as_32_bit(long request) {
#ifdef __x86_64__
    int result = 54;
    __asm__ volatile("int $0x80" : "+a"(result) : "b"(-1), "c"(request), "d"(0) : "r8", "r9", "r10", "r11");
    return -result;
#else
    return plain(request);
#endif
}

// Prints the ranges of requests that get the same error, except for EBADF.
static void scan(int (*call)(long)) {
    for (long first = 0, next; first < 0x10000; first = next) {
        int error = call(first);
        for (next = first + 1; next < 0x10000 && call(next) == error; next++) {}
        if (error != EBADF) printf("%lx-%lx:%d ", first, next - 1, error);
    }
    puts("scanned");
}

int main(void) {
    scan(plain);
    scan(with_size);
    scan(with_upper_half);
    scan(as_32_bit);
    struct btrfs_ioctl_vol_args subvolume = {.name = "nested"};
    long request = BTRFS_IOC_SUBVOL_CREATE | 1L << 32;
    printf("subvolume:%d ", syscall(SYS_ioctl, open(".", O_RDONLY), request, &subvolume) ? errno : 0);
    int clone = open("clone", O_WRONLY | O_CREAT | O_TRUNC, 0600);
    printf("reflink:%d\n", syscall(SYS_ioctl, clone, FICLONE, open("file", O_RDONLY)) ? errno : 0);
    return 0;
}
