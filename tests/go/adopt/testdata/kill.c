// Preloaded into a server: kills it before its Nth mkdir, rename, unlink or fdatasync below "member" or "wal".
// KILL_AT gives N. If STALL is set, the calling thread waits forever instead.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static atomic_int calls;

static void count(const char *path) {
    if ((strstr(path, "/member") || strstr(path, "/wal")) && ++calls == atoi(getenv("KILL_AT"))) {
        while (getenv("STALL")) {
            pause();
        }
        kill(getpid(), SIGKILL);
    }
}

static void count_descriptor(int fd) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0) {
        count(path);
    }
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int rename(const char *from, const char *to) {
    count(from);
    return REAL(rename)(from, to);
}

int mkdir(const char *path, mode_t mode) {
    count(path);
    return REAL(mkdir)(path, mode);
}

int unlinkat(int dir, const char *path, int flags) {
    if (dir < 0) {
        count(path);
    } else {
        count_descriptor(dir);
    }
    return REAL(unlinkat)(dir, path, flags);
}

int fdatasync(int fd) {
    count_descriptor(fd);
    return REAL(fdatasync)(fd);
}
