#!/bin/bash
# Prints how this container is confined, without what differs between machines. NODE has the node's namespaces.
exec 2>&1
echo "process $$, parent $PPID, session $(cut -d' ' -f6 /proc/$$/stat), in $PWD, host $HOSTNAME"
grep -E '^(Umask|Uid|Gid|Groups|SigBlk|Cap...|NoNewPrivs|Seccomp):' /proc/self/status | tr '\t' ' ' | sed 's/ $//'
echo "ignored signals: $(trap -p)."
echo "OOM score $(cat /proc/self/oom_score_adj)"
(cd /proc/self/fd && exec find . -type l ! -lname '/proc/*' -printf 'descriptor %f %l\n') | sed 's/:\[.*//'
for kind in ipc mnt net pid user uts; do
  if [[ $NODE == *"$(readlink /proc/self/ns/$kind)"* ]]; then echo "namespace $kind: the node's"; else echo "namespace $kind: own"; fi
done
tr '\0' '\n' </proc/$$/environ | sed -E 's/^(NODE|KUBERNETES_[A-Z0-9_]*)=.*/\1/; s/^/variable /'
for limit in memory.max memory/memory.limit_in_bytes pids.max pids/pids.max cpu.max cpu/cpu.cfs_quota_us; do
  [ ! -e /sys/fs/cgroup/$limit ] || echo "limit ${limit%%[./]*} $(cut -d' ' -f1 /sys/fs/cgroup/$limit)"
done

# The last mount at a path covers the others.
options() { awk -v path="$1" '$5 == path { options = $6 } END { print options }' /proc/self/mountinfo | sed -E 's/,[a-z]*atime//g'; }
for path in /proc /sys /sys/fs/cgroup /dev /dev/pts /dev/shm /dev/mqueue /proc/sys /proc/fs; do echo "mount $path $(options $path)"; done
for path in /etc/hostname /etc/hosts /dev/termination-log /mnt; do echo "mount $path $(options $path | cut -d, -f1)"; done
for path in /proc/{acpi,asound,bus,interrupts,irq,kcore,keys,latency_stats,sched_debug,scsi,sysrq-trigger,timer_list} /sys/firmware; do
  [ ! -e "$path" ] || [ -n "$(options "$path")" ] || echo "exposed: $path"
done
# Only a kernel with /proc/kcore has a link to it.
find /dev -maxdepth 1 ! -name core ! -name kcore -printf '%p %M %U\n' | sort

unshare --user true 2>/dev/null && echo "may create a user namespace"
setarch --addr-no-randomize true 2>/dev/null && echo "may change its personality"
# io_uring_setup, clone3, openat2, and a call that does not exist
perl -e 'for (425, 435, 437, 2000) { syscall($_, 0, 0, 0, 0); print "system call $_: $!\n" }'
