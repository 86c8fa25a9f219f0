// Preloaded into a server, for the segments of its log, with RUSD_TEST_FAILING_DISK=CALL:TRIGGER:LOCK. Any part may be
// empty. Once the file TRIGGER exists, CALL fails with an I/O error. While somebody has a lock on the file LOCK, every
// write and sync waits. With the call "slow", each sync takes 1.1 s instead of failing.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/types.h>
#include <unistd.h>

static const char *failing, *trigger, *stalled_by;

__attribute__((constructor)) static void read_setting(void) {
    const char *setting = getenv("RUSD_TEST_FAILING_DISK");
    char *rest = setting ? strdup(setting) : NULL;
    failing = strsep(&rest, ":");
    trigger = strsep(&rest, ":");
    stalled_by = rest && *rest ? rest : NULL;
}

static int is_log(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) {
        return 0;
    }
    path[length] = '\0';
    return strstr(path, ".raftlog") != NULL;
}

static int fails(const char *call, int fd) {
    return failing && trigger && strcmp(failing, call) == 0 && access(trigger, F_OK) == 0 && is_log(fd);
}

static void stall(int fd) {
    if (stalled_by && is_log(fd)) {
        int lock = open(stalled_by, O_RDONLY);
        flock(lock, LOCK_SH);
        close(lock);
    }
}

int fdatasync(int fd) {
    stall(fd);
    if (fails("slow", fd)) {
        usleep(1100000);
    }
    if (fails("fdatasync", fd)) {
        errno = EIO;
        return -1;
    }
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return real(fd);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset) {
    stall(fd);
    if (fails("pwrite", fd)) {
        errno = EIO;
        return -1;
    }
    ssize_t (*real)(int, const void *, size_t, off_t) =
        (ssize_t (*)(int, const void *, size_t, off_t))dlsym(RTLD_NEXT, "pwrite");
    return real(fd, bytes, count, offset);
}

ssize_t pwrite64(int fd, const void *bytes, size_t count, off_t offset) {
    return pwrite(fd, bytes, count, offset);
}
