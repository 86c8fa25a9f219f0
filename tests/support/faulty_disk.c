// Preloaded into a server, with RUSD_TEST_FAULTY_DISK=FAULT:NUMBER:COUNTER:DIRECTORY. Counts the calls that change the
// files below DIRECTORY in the file COUNTER (eight bytes, shared by all threads). The first call has the number 1. The
// call with that NUMBER goes wrong in the way that FAULT names:
//
//   EIO, ENOSPC    it fails; the calls after it do not
//   short          it writes half of what it was given; a call that writes nothing succeeds
//   kill           the process is killed before it
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name, ...) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))(__VA_ARGS__)

static const char *disk, *fault;
static uint64_t *calls, fault_at;

__attribute__((constructor)) static void begin(void) {
    const char *setting = getenv("RUSD_TEST_FAULTY_DISK");
    char *rest = setting ? strdup(setting) : NULL;
    fault = strsep(&rest, ":");
    const char *at = strsep(&rest, ":");
    const char *path = strsep(&rest, ":");
    disk = rest;
    fault_at = at ? strtoull(at, NULL, 10) : 0;
    int fd = path ? REAL(open, path, O_RDWR) : -1;
    void *shared = mmap(NULL, sizeof *calls, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    calls = shared == MAP_FAILED ? NULL : shared;
}

static int is_below(const char *path) {
    return disk && strncmp(path, disk, strlen(disk)) == 0;
}

static int is_ours(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) {
        return 0;
    }
    path[length] = '\0';
    return is_below(path);
}

enum outcome { GOES_ON, FAILS, IS_SHORT };

static enum outcome next(int ours) {
    if (!ours || !calls || __atomic_add_fetch(calls, 1, __ATOMIC_SEQ_CST) != fault_at || !fault) {
        return GOES_ON;
    }
    if (strcmp(fault, "short") == 0) {
        return IS_SHORT;
    }
    if (strcmp(fault, "kill") == 0) {
        raise(SIGKILL);
    }
    errno = strcmp(fault, "EIO") == 0 ? EIO : ENOSPC;
    return FAILS;
}

static size_t written(enum outcome outcome, size_t count) {
    return outcome == IS_SHORT && count > 1 ? count / 2 : count;
}

ssize_t write(int fd, const void *bytes, size_t count) {
    enum outcome outcome = next(is_ours(fd));
    return outcome == FAILS ? -1 : REAL(write, fd, bytes, written(outcome, count));
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
    enum outcome outcome = next(is_ours(fd));
    return outcome == FAILS ? -1 : REAL(pwrite, fd, bytes, written(outcome, count), offset);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off_t offset) {
    return pwrite(fd, bytes, count, offset);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    enum outcome outcome = next(is_ours(fd));
    return outcome == FAILS ? -1 : REAL(writev, fd, parts, outcome == IS_SHORT ? 1 : count);
}

int fsync(int fd) {
    return next(is_ours(fd)) == FAILS ? -1 : REAL(fsync, fd);
}

int fdatasync(int fd) {
    return next(is_ours(fd)) == FAILS ? -1 : REAL(fdatasync, fd);
}

int ftruncate(int fd, off_t length) {
    return next(is_ours(fd)) == FAILS ? -1 : REAL(ftruncate, fd, length);
}

int ftruncate64(int fd, off_t length) {
    return ftruncate(fd, length);
}

int fallocate(int fd, int mode, off_t offset, off_t length) {
    return next(is_ours(fd)) == FAILS ? -1 : REAL(fallocate, fd, mode, offset, length);
}

int fallocate64(int fd, int mode, off_t offset, off_t length) {
    return fallocate(fd, mode, offset, length);
}

int rename(const char *from, const char *to) {
    return next(is_below(to)) == FAILS ? -1 : REAL(rename, from, to);
}

// These do not fail, but a process may be killed before them.
int link(const char *from, const char *to) {
    next(is_below(to));
    return REAL(link, from, to);
}

int linkat(int from_dir, const char *from, int to_dir, const char *to, int flags) {
    next(is_below(to));
    return REAL(linkat, from_dir, from, to_dir, to, flags);
}

int unlink(const char *path) {
    next(is_below(path));
    return REAL(unlink, path);
}

int unlinkat(int dir, const char *path, int flags) {
    next(is_below(path) || is_ours(dir));
    return REAL(unlinkat, dir, path, flags);
}

int mkdir(const char *path, mode_t mode) {
    return next(is_below(path)) == FAILS ? -1 : REAL(mkdir, path, mode);
}

static int opened(const char *path, int flags, mode_t mode) {
    int creates = (flags & O_CREAT) && is_below(path);
    return next(creates) == FAILS ? -1 : REAL(open, path, flags, mode);
}

static mode_t mode_of(int flags, va_list rest) {
    return flags & (O_CREAT | O_TMPFILE) ? va_arg(rest, mode_t) : 0;
}

int open(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = mode_of(flags, rest);
    va_end(rest);
    return opened(path, flags, mode);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = mode_of(flags, rest);
    va_end(rest);
    return opened(path, flags, mode);
}
