/* A slow disk that the node knows nothing of. With LD_PRELOAD, each fsync of a file waits for as many milliseconds as
   the file fsync_ms beside it says. */
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static long delay_ms(int fd) {
    char link[40];
    char path[600] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, 500) < 0) return 0;
    char *name = strrchr(path, '/');
    if (!name) return 0;
    strcpy(name, "/fsync_ms");
    FILE *file = fopen(path, "r");
    if (!file) return 0;
    long ms = 0;
    if (fscanf(file, "%ld", &ms) < 1) ms = 0;
    fclose(file);
    return ms;
}

static int flush(int fd, long call) {
    for (long ms = 0; ms < delay_ms(fd); ms += 50) usleep(50000);
    return syscall(call, fd);
}

int fsync(int fd) { return flush(fd, SYS_fsync); }
int fdatasync(int fd) { return flush(fd, SYS_fdatasync); }
