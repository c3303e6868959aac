/* A library for LD_PRELOAD that counts a process's flushes, and makes each take DELAY_MICROSECONDS longer. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define ORIGINAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

long flush_count;

static void delay(void) {
    __atomic_add_fetch(&flush_count, 1, __ATOMIC_RELAXED);
    struct timespec left = {DELAY_MICROSECONDS / 1000000, DELAY_MICROSECONDS % 1000000 * 1000};
    while (nanosleep(&left, &left) == -1 && errno == EINTR) {
        /* PostgreSQL's processes signal each other, which must not shorten a flush. */
    }
}

/* LMDB's second flush is a write to a file that it has opened with O_DSYNC. */
static void delay_if_synchronous(int file) {
    int flags = fcntl(file, F_GETFL);
    if (flags != -1 && (flags & O_DSYNC)) {
        delay();
    }
}

int fsync(int file) {
    delay();
    return ORIGINAL(fsync)(file);
}

int fdatasync(int file) {
    delay();
    return ORIGINAL(fdatasync)(file);
}

int msync(void *address, size_t size, int flags) {
    if (flags & MS_SYNC) {
        delay();
    }
    return ORIGINAL(msync)(address, size, flags);
}

ssize_t pwrite(int file, const void *data, size_t size, off_t offset) {
    delay_if_synchronous(file);
    return ORIGINAL(pwrite)(file, data, size, offset);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t offset) {
    delay_if_synchronous(file);
    return ORIGINAL(pwrite64)(file, data, size, offset);
}
