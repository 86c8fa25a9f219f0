// Preloaded into a server. Adds the seconds in the file that RUSD_TEST_CLOCK names to the wall clock. The file has one
// 64-bit integer, which the test changes while the server runs. Monotonic clocks stay as they are.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static const int64_t *offset;

__attribute__((constructor)) static void begin(void) {
    real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("RUSD_TEST_CLOCK");
    int fd = path ? open(path, O_RDONLY) : -1;
    void *shared = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) {
        abort();
    }
    offset = shared;
    close(fd);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    // An allocator may ask before the constructor has run.
    int result = real ? real(clock, now) : (int)syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && offset && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += __atomic_load_n(offset, __ATOMIC_RELAXED);
    }
    return result;
}
