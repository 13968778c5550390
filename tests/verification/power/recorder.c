/* A library for LD_PRELOAD that records every change to the files in one directory, for disk.py to replay.
 *
 * POWER_DIRECTORY  The directory. It has no subdirectories, and its files are not written through mappings.
 * POWER_RECORD     The file to which the changes are appended.
 * POWER_AIM        "OPERATION PART COUNT": the process kills itself at the COUNT-th such operation on a file whose name
 *                  contains PART. The part "*" matches every file, and the directory itself.
 * POWER_ARMED      A file. Operations count towards the aim only while it exists.
 *
 * A call that this library overlooks hides no bug: its data is missing after the next failure, and the run fails.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* These letters and the header are those of disk.py. */
enum { OPEN = 'o', WRITE = 'w', TRUNCATE = 't', SYNC_BEGIN = 's', SYNC_END = 'S', RENAME = 'r', UNLINK = 'u' };
struct header {
    int32_t operation, descriptor;
    int64_t number, size;
};

enum { DESCRIPTOR_COUNT = 4096, LONGEST_SYNC_MICROSECONDS = 3000 };

static const char *directory, *armed_file;
static int record_descriptor = -1;
static char aim_operation, aim_part[64];
static long aim_count, sync_count;
/* The name of each recorded descriptor's file. */
static char *names[DESCRIPTOR_COUNT];
/* Held across a change and its record, so that the records are in the order of the changes. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

__attribute__((constructor)) static void start(void) {
    directory = getenv("POWER_DIRECTORY");
    if (!directory) return;
    record_descriptor = openat(AT_FDCWD, getenv("POWER_RECORD"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    armed_file = getenv("POWER_ARMED");
    if (getenv("POWER_AIM")) sscanf(getenv("POWER_AIM"), "%c %63s %ld", &aim_operation, aim_part, &aim_count);
}

/* Return a path's name within the directory, "" for the directory itself, and NULL for any other path. */
static const char *name_of(const char *path) {
    if (!directory || strncmp(path, directory, strlen(directory))) return NULL;
    const char *rest = path + strlen(directory);
    if (*rest == '/') return rest + 1;
    return *rest ? NULL : rest;
}

static int is_recorded(int descriptor) { return descriptor >= 0 && descriptor < DESCRIPTOR_COUNT && names[descriptor]; }

static struct iovec text(const char *name) { return (struct iovec){(void *)name, strlen(name) + 1}; }

/* Append one record, and die if it is the aim. The caller holds the mutex. */
static void record(char operation, const char *name, int descriptor, int64_t number,
                   const struct iovec *parts, int count) {
    struct header header = {operation, descriptor, number, 0};
    struct iovec all[count + 1];
    all[0] = (struct iovec){&header, sizeof header};
    for (int index = 0; index < count; index++) {
        all[index + 1] = parts[index];
        header.size += parts[index].iov_len;
    }
    if (writev(record_descriptor, all, count + 1) != (ssize_t)sizeof header + header.size) abort();
    int matches = operation == aim_operation && (!strcmp(aim_part, "*") || strstr(name, aim_part));
    if (matches && !access(armed_file, F_OK) && --aim_count == 0) kill(getpid(), SIGKILL);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    const char *name = name_of(path);
    if (!name) return openat(AT_FDCWD, path, flags, mode);
    pthread_mutex_lock(&mutex);
    int descriptor = openat(AT_FDCWD, path, flags, mode);
    if (descriptor >= DESCRIPTOR_COUNT) abort();
    if (descriptor >= 0) {
        names[descriptor] = strdup(name);
        record(OPEN, name, descriptor, flags, (struct iovec[]){text(name)}, 1);
    }
    pthread_mutex_unlock(&mutex);
    return descriptor;
}
int open(const char *, int, ...) __attribute__((alias("open64")));

int close(int descriptor) {
    if (is_recorded(descriptor)) {
        pthread_mutex_lock(&mutex);
        free(names[descriptor]);
        names[descriptor] = NULL;
        pthread_mutex_unlock(&mutex);
    }
    return syscall(SYS_close, descriptor);
}

static off_t position_of(int descriptor) {
    return lseek(descriptor, 0, fcntl(descriptor, F_GETFL) & O_APPEND ? SEEK_END : SEEK_CUR);
}

/* Write at an offset, or at the file's position if the offset is -1. */
ssize_t pwritev64v2(int descriptor, const struct iovec *parts, int count, off64_t offset, int flags) {
    if (!is_recorded(descriptor)) return syscall(SYS_pwritev2, descriptor, parts, count, offset, 0L, flags);
    pthread_mutex_lock(&mutex);
    off_t place = offset < 0 ? position_of(descriptor) : offset;
    ssize_t written = syscall(SYS_pwritev2, descriptor, parts, count, offset, 0L, flags);
    if (written > 0) record(WRITE, names[descriptor], descriptor, place, parts, count);
    pthread_mutex_unlock(&mutex);
    return written;
}

ssize_t pwritev64(int descriptor, const struct iovec *parts, int count, off64_t offset) {
    return pwritev64v2(descriptor, parts, count, offset, 0);
}

ssize_t pwrite64(int descriptor, const void *data, size_t size, off64_t offset) {
    return pwritev64(descriptor, &(struct iovec){(void *)data, size}, 1, offset);
}
ssize_t pwrite(int, const void *, size_t, off_t) __attribute__((alias("pwrite64")));

ssize_t write(int descriptor, const void *data, size_t size) {
    return is_recorded(descriptor) ? pwrite64(descriptor, data, size, -1) : syscall(SYS_write, descriptor, data, size);
}

int ftruncate64(int descriptor, off64_t size) {
    if (!is_recorded(descriptor)) return syscall(SYS_ftruncate, descriptor, size);
    pthread_mutex_lock(&mutex);
    int result = syscall(SYS_ftruncate, descriptor, size);
    if (!result) record(TRUNCATE, names[descriptor], descriptor, size, NULL, 0);
    pthread_mutex_unlock(&mutex);
    return result;
}
int ftruncate(int, off_t) __attribute__((alias("ftruncate64")));

/* The model decides what is durable, so a sync only takes time, during which the power may fail. */
int fsync(int descriptor) {
    if (!is_recorded(descriptor)) return syscall(SYS_fsync, descriptor);
    pthread_mutex_lock(&mutex);
    long number = ++sync_count;
    record(SYNC_BEGIN, names[descriptor], descriptor, number, NULL, 0);
    pthread_mutex_unlock(&mutex);
    usleep(random() % LONGEST_SYNC_MICROSECONDS);
    pthread_mutex_lock(&mutex);
    record(SYNC_END, names[descriptor], descriptor, number, NULL, 0);
    pthread_mutex_unlock(&mutex);
    return 0;
}
int fdatasync(int) __attribute__((alias("fsync")));

int rename(const char *from, const char *to) {
    const char *source = name_of(from), *target = name_of(to);
    if (!source || !target) return renameat(AT_FDCWD, from, AT_FDCWD, to);
    pthread_mutex_lock(&mutex);
    int result = renameat(AT_FDCWD, from, AT_FDCWD, to);
    if (!result) record(RENAME, target, -1, 0, (struct iovec[]){text(source), text(target)}, 2);
    pthread_mutex_unlock(&mutex);
    return result;
}

int unlink(const char *path) {
    const char *name = name_of(path);
    if (!name) return unlinkat(AT_FDCWD, path, 0);
    pthread_mutex_lock(&mutex);
    int result = unlinkat(AT_FDCWD, path, 0);
    if (!result) record(UNLINK, name, -1, 0, (struct iovec[]){text(name)}, 1);
    pthread_mutex_unlock(&mutex);
    return result;
}
