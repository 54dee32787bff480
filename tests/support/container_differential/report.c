/* Reports what a process can see of its container, as lines "ROLE KEY: VALUE".
 *
 *   report main            reports, and then waits for its end
 *   report probe           reports into a file, because a probe's output is discarded
 *   report exec            reports, and appends the probe's file
 *   report log LENGTH:END  writes lines of these lengths and ends, to stdout and stderr
 *
 * It is written in C, because an interpreter or Go's runtime changes signals and limits first.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <mntent.h>
#include <sched.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/utsname.h>
#include <sys/xattr.h>
#include <unistd.h>

#define PROBE_FILE "/dev/shm/.probe"
#define DESCRIPTORS_MAX 256
#define TEXT_BYTES 4096
/* A call with this sixth argument is only put to the seccomp filters, and never runs. */
#define DRY_RUN 0x5ecc0
/* The numbers between these are unassigned, or bypass seccomp. */
#define LAST_OLD_CALL 334
#define FIRST_NEW_CALL 424
#define LAST_NEW_CALL 450

static const char *role;
static FILE *out;

static void say(const char *format, ...) {
    va_list values;
    va_start(values, format);
    fprintf(out, "%s ", role);
    vfprintf(out, format, values);
    fputc('\n', out);
    va_end(values);
}

static const char *outcome(long result) { return result < 0 ? strerror(errno) : "ok"; }

static void for_each_path(const char *pattern, void (*report)(const char *)) {
    glob_t matches = {0};
    glob(pattern, GLOB_BRACE, NULL, &matches);
    for (size_t index = 0; index < matches.gl_pathc; index++) report(matches.gl_pathv[index]);
}

static void report_descriptors(void) {
    for (int descriptor = 0; descriptor < DESCRIPTORS_MAX; descriptor++) {
        struct stat info;
        if (fstat(descriptor, &info) < 0) continue;
        int flags = fcntl(descriptor, F_GETFL) & (O_ACCMODE | O_NONBLOCK | O_APPEND);
        say("descriptor %d: type %o, flags %o", descriptor, info.st_mode & S_IFMT, flags);
    }
    say("terminal: %d, in foreground %d", isatty(0), tcgetpgrp(0) == getpgrp());
    say("reopen stdout: %s", outcome(open("/dev/stdout", O_WRONLY)));
}

static void report_user(void) {
    uid_t real, effective, saved;
    getresuid(&real, &effective, &saved);
    say("uid: %u %u %u", real, effective, saved);
    getresgid(&real, &effective, &saved);
    say("gid: %u %u %u", real, effective, saved);
    gid_t groups[64];
    int count = getgroups(64, groups);
    for (int index = 0; index < count; index++) say("group %u: member", groups[index]);
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct sets[2];
    syscall(SYS_capget, &header, sets);
    say("capget effective: %08x%08x", sets[1].effective, sets[0].effective);
    say("capget permitted: %08x%08x", sets[1].permitted, sets[0].permitted);
    say("no_new_privs: %d", prctl(PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0));
    say("securebits: %d", prctl(PR_GET_SECUREBITS));
}

static void report_process(char **argv) {
    char text[TEXT_BYTES];
    struct utsname names;
    uname(&names);
    say("hostname: %s", names.nodename);
    say("cwd: %s", getcwd(text, sizeof text));
    say("is PID 1: %d", getpid() == 1);
    say("leads its session: %d", getsid(0) == getpid());
    for (int index = 0; argv[index]; index++) say("argument %d: %s", index, argv[index]);
    for (char **variable = environ; *variable; variable++) {
        int name_length = strcspn(*variable, "=");
        say("env %.*s: %s", name_length, *variable, *variable + name_length + 1);
    }
    for (int resource = 0; resource < RLIMIT_NLIMITS; resource++) {
        struct rlimit limit;
        getrlimit(resource, &limit);
        say("limit %d: %ld %ld", resource, limit.rlim_cur, limit.rlim_max);
    }
    const char *wanted = "Umask SigBlk SigIgn CapInh CapPrm CapEff CapBnd CapAmb Seccomp";
    FILE *status = fopen("/proc/self/status", "r");
    while (fgets(text, sizeof text, status)) {
        char *name = strtok(text, ":");
        if (strstr(wanted, name)) say("status %s: %s", name, strtok(NULL, "\t\n"));
    }
}

static void report_mounts(void) {
    const char *flags[] = {"ro", "nosuid", "nodev", "noexec"};
    FILE *table = setmntent("/proc/self/mounts", "r");
    for (struct mntent *mount; (mount = getmntent(table));) {
        say("mount type %s: %s", mount->mnt_dir, mount->mnt_type);
        for (size_t index = 0; index < sizeof flags / sizeof *flags; index++)
            say("mount %s %s: %d", flags[index], mount->mnt_dir, !!hasmntopt(mount, flags[index]));
    }
}

static void report_size(const char *path) {
    struct statvfs info;
    statvfs(path, &info);
    say("size %s: %lu", path, info.f_blocks * info.f_frsize);
}

static void report_file(const char *path) {
    struct stat info;
    if (stat(path, &info) < 0) return say("mode %s: %s", path, strerror(errno));
    say("mode %s: %o", path, info.st_mode);
    say("owner %s: %u:%u", path, info.st_uid, info.st_gid);
    if (getxattr(path, "system.posix_acl_access", NULL, 0) > 0) say("acl %s: present", path);
}

/* Also tries to use the file. A new directory shows the umask, default ACLs and setgid bits. */
static void report_use(const char *path) {
    char trial[TEXT_BYTES];
    struct stat info;
    report_file(path);
    if (stat(path, &info) < 0) return;
    say("read %s: %s", path, outcome(open(path, O_RDONLY)));
    if (!S_ISDIR(info.st_mode)) return say("write %s: %s", path, outcome(open(path, O_WRONLY)));
    snprintf(trial, sizeof trial, "%s/.%s", path, role);
    if (mkdir(trial, 0777) < 0) return say("create %s: %s", path, strerror(errno));
    stat(trial, &info);
    say("create %s: %o %u:%u", path, info.st_mode, info.st_uid, info.st_gid);
    rmdir(trial);
}

static void report_device(const char *path) {
    char target[TEXT_BYTES] = "";
    if (readlink(path, target, sizeof target - 1) > 0) return say("link %s: %s", path, target);
    report_file(path);
}

static void report_refusal(long number, long argument) {
    syscall(number, argument, 0, 0, 0, 0, DRY_RUN);
    if (errno != ENOSYS) say("seccomp %ld %#lx: %s", number, argument, strerror(errno));
}

/* Our own filter answers a dry run with ENOSYS, unless an earlier filter refuses the call. */
static void report_seccomp(void) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, DRY_RUN, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof code / sizeof *code, code};
    say("clone3: %s", outcome(syscall(SYS_clone3, NULL, 0)));
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) < 0) abort();
    for (long number = 0; number <= LAST_OLD_CALL; number++) report_refusal(number, 0);
    for (long number = FIRST_NEW_CALL; number <= LAST_NEW_CALL; number++) report_refusal(number, 0);
    for (int bit = 0; bit < 31; bit++) {
        report_refusal(SYS_clone, 1L << bit);
        report_refusal(SYS_personality, 1L << bit);
    }
    for (int family = 1; family < 46; family++) report_refusal(SYS_socket, family);
    syscall(SYS_getpid, 0, 0, 0, 0, 0, 0); /* so that no register keeps DRY_RUN */
}

static void write_lines(char **lines, FILE *stream) {
    for (; *lines; lines++) {
        char *colon;
        for (long length = strtol(*lines, &colon, 10); length > 0; length--) fputc('x', stream);
        fputs(colon + 1, stream);
    }
    fflush(stream);
}

int main(int argc, char **argv) {
    role = argc > 1 ? argv[1] : "nameless";
    if (strcmp(role, "log") == 0) {
        write_lines(argv + 2, stdout);
        write_lines(argv + 2, fdopen(STDERR_FILENO, "w"));
        return 0;
    }
    char *text;
    size_t size;
    out = open_memstream(&text, &size);
    report_descriptors();
    report_user();
    report_process(argv);
    report_mounts();
    for_each_path("/dev{,/shm}", report_size);
    for_each_path("/{proc,sys,dev,dev/*}", report_device);
    for_each_path("{.,/,/tmp,/dev/{null,shm,termination-log}}", report_use);
    for_each_path("/{etc,data,home,mnt,new,root,run}{,/*,/*/*,/*/*/*,/*/*/*/*}", report_use);
    report_seccomp();
    say("end: reached");
    FILE *of_probe = strcmp(role, "exec") == 0 ? fopen(PROBE_FILE, "r") : NULL;
    for (int byte; of_probe && (byte = fgetc(of_probe)) != EOF;) fputc(byte, out);
    fclose(out);
    FILE *destination = strcmp(role, "probe") == 0 ? fopen(PROBE_FILE, "w") : stdout;
    fputs(text, destination);
    fflush(destination);
    while (strcmp(role, "main") == 0) pause();
    return 0;
}
