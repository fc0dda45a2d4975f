// Loaded into the server under test. It keeps a hard link in MODEL_KEPT to each file that is deleted from TMPDIR: what a
// crash at the worst moment would leave there.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void keep(int folder, const char *name) {
    int file = openat(folder, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (file < 0) return;
    char link[64], path[PATH_MAX] = {0}, kept[PATH_MAX];
    const char *temporary = getenv("TMPDIR");
    struct stat status;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && !strncmp(path, temporary, strlen(temporary)) && !fstat(file, &status)) {
        snprintf(kept, sizeof kept, "%s/%lu", getenv("MODEL_KEPT"), (unsigned long)status.st_ino);
        linkat(folder, name, AT_FDCWD, kept, 0);
    }
    close(file);
}

int unlinkat(int folder, const char *name, int flags) {
    if (!(flags & AT_REMOVEDIR)) keep(folder, name);
    return syscall(SYS_unlinkat, folder, name, flags);
}

int unlink(const char *name) { return unlinkat(AT_FDCWD, name, 0); }
