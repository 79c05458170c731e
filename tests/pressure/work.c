// The parts of a job that exhausts its memory. The program is small and static, so that it needs no new pages while it works.
//
// Usage: work beat FILE       keeps writing the uptime to FILE, in hundredths of a second
//        work leak MEGABYTES  slowly fills that much memory, and keeps it
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { MEGABYTE = 1 << 20 };

static int beat(const char *path) {
    int file = open(path, O_WRONLY | O_CREAT, 0644);
    for (;;) {
        struct timespec now;
        char line[32];
        clock_gettime(CLOCK_BOOTTIME, &now);
        int length = sprintf(line, "%ld\n", now.tv_sec * 100 + now.tv_nsec / 10000000);
        if (pwrite(file, line, length, 0) != length) return 1;
        usleep(200000);
    }
}

static int leak(int megabytes) {
    while (megabytes-- > 0) {
        void *block = mmap(0, MEGABYTE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        if (block == MAP_FAILED) return 1;
        memset(block, 1, MEGABYTE);
        usleep(30000);
    }
    return pause();
}

int main(int count, char **words) {
    if (count != 3) return 2;
    return strcmp(words[1], "beat") == 0 ? beat(words[2]) : leak(atoi(words[2]));
}
