// Runs each script with bash, and with only the kernel's part of a container: namespaces, mounts, cgroups and a seccomp filter.
// It has no logs, records or scheduler, and is no sandbox. bench_processes.py compiles and runs it.
//   bench_floor EMPTY-DIRECTORY PARALLEL SCRIPT...
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/wait.h>
#include <unistd.h>

#define CHECK(call) ((call) < 0 ? (perror(#call), _exit(1)) : (void)0)
#define EACH(name, ...) for (const char **name = (const char *[]){__VA_ARGS__, NULL}; *name; name++)

static int is_unified;
static const char *hierarchies[] = {"cpu", "devices", "memory", "pids", NULL};

static const char *cgroup(const char *hierarchy, int owner, const char *file) {
  static char path[128];
  snprintf(path, sizeof path, "/sys/fs/cgroup/%s/bench-floor-%d/%s", hierarchy, owner, file);
  return path;
}

static void join_cgroups(int owner) {
  for (const char **hierarchy = hierarchies; *hierarchy; hierarchy++) {
    CHECK(mkdir(cgroup(*hierarchy, owner, ""), 0755));
    CHECK(write(open(cgroup(*hierarchy, owner, is_unified ? "cgroup.procs" : "tasks"), O_WRONLY | O_CLOEXEC), "0", 1));
  }
}

static void enter_root(const char *root) {
  CHECK(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL));
  CHECK(mount("/", root, NULL, MS_BIND | MS_REC, NULL));
  CHECK(chdir(root));
  CHECK(mount("proc", "proc", "proc", 0, NULL));
  CHECK(umount2("sys", MNT_DETACH));
  CHECK(mount("sysfs", "sys", "sysfs", MS_RDONLY, NULL));
  CHECK(mount("tmpfs", "dev", "tmpfs", 0, NULL));
  EACH(path, "dev/pts", "dev/shm", "dev/mqueue") CHECK(mkdir(*path, 0755));
  CHECK(mount("devpts", "dev/pts", "devpts", 0, "newinstance"));
  CHECK(mount("tmpfs", "dev/shm", "tmpfs", 0, NULL));
  CHECK(mount("mqueue", "dev/mqueue", "mqueue", 0, NULL));
  const int *minor = (const int[]){3, 5, 7, 8, 9};
  EACH(path, "dev/null", "dev/zero", "dev/full", "dev/random", "dev/urandom") CHECK(mknod(*path, S_IFCHR | 0666, makedev(1, *minor++)));
  // A kernel may lack some of these paths.
  EACH(path, "proc/interrupts", "proc/kcore", "proc/keys", "proc/timer_list") mount("dev/null", *path, NULL, MS_BIND, NULL);
  EACH(path, "proc/bus", "proc/fs", "proc/irq", "proc/sys") {
    if (mount(*path, *path, NULL, MS_BIND, NULL) == 0) CHECK(mount(NULL, *path, NULL, MS_BIND | MS_REMOUNT | MS_RDONLY, NULL));
  }
  CHECK(syscall(SYS_pivot_root, ".", "."));
  CHECK(umount2(".", MNT_DETACH));
}

// About 100 instructions, which deny calls that do not exist.
static void load_filter(void) {
  struct sock_filter program[102] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), [101] = BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW)};
  for (int at = 1; at < 101; at += 2) {
    program[at] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JEQ, 2000 + at, 0, 1);
    program[at + 1] = (struct sock_filter)BPF_STMT(BPF_RET, SECCOMP_RET_KILL);
  }
  struct sock_fprog filter = {102, program};
  CHECK(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter));
}

static int has_child_failed(void) {
  int status;
  CHECK(wait(&status));
  return status != 0;
}

static int supervise(const char *root, const char *script) {
  int owner = getpid();
  if (syscall(SYS_clone, SIGCHLD | CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWIPC | CLONE_NEWUTS, 0, 0, 0, 0) == 0) {
    join_cgroups(owner);
    enter_root(root);
    load_filter();
    CHECK(execl("/bin/bash", "bash", "-c", script, (char *)NULL));
  }
  int has_failed = has_child_failed();
  for (const char **hierarchy = hierarchies; *hierarchy; hierarchy++) CHECK(rmdir(cgroup(*hierarchy, owner, "")));
  return has_failed;
}

int main(int argc, char **argv) {
  if (argc < 4) return 2;
  is_unified = access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0;
  if (is_unified) hierarchies[0] = "", hierarchies[1] = NULL;
  int running = 0, has_failed = 0;
  for (int task = 3; task < argc; task++, running++) {
    if (running == atoi(argv[2])) has_failed |= has_child_failed(), running--;
    if (fork() == 0) _exit(supervise(argv[1], argv[task]));
  }
  while (running--) has_failed |= has_child_failed();
  return has_failed;
}
