/* An LD_PRELOAD library that skews the wall clock of a process under test: it adds the seconds in
 * the first eight bytes of the file PONTOON_TEST_CLOCK to CLOCK_REALTIME. Monotonic clocks are
 * unaffected, as they are when the system clock is set. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *seconds_ahead;

__attribute__((constructor)) static void open_clock(void) {
    const char *path = getenv("PONTOON_TEST_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0)
        abort();
    void *mapped = mmap(NULL, sizeof *seconds_ahead, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED)
        abort();
    seconds_ahead = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int answer = (int)syscall(SYS_clock_gettime, clock, now);
    if (answer == 0 && clock == CLOCK_REALTIME && seconds_ahead)
        now->tv_sec += *seconds_ahead;
    return answer;
}
