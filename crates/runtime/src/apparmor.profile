# The default profile of containers. The daemon loads it at each start.
profile swarm-default flags=(attach_disconnected,mediate_deleted) {
  # Namespaces, capabilities and seccomp limit these.
  capability,
  file,
  network,
  unix,
  umount,

  deny mount,

  # seccomp refuses these families too, but cannot read the arguments of the 32-bit socketcall.
  deny network alg,
  deny network vsock,

  # runc and the daemon may have profiles of their own, so the sender has no condition.
  signal (receive),
  signal (send) peer=swarm-default,
  signal (send) set=(exists),
  ptrace (readby, tracedby),
  ptrace (read, trace) peer=swarm-default,

  # On Ubuntu from Linux 6.17, the processes of `exec` and of health checks have this stacked label.
  signal (send) peer=swarm-default//&unconfined,
  ptrace (read, trace) peer=swarm-default//&unconfined,

  # In /proc, only the files of processes and the limits of shared memory are writable.
  deny /proc/* w,
  deny /proc/{[^0-9s/],s[^y/],sysv}*/** w,
  deny /proc/sys/[^k]** w,
  deny /proc/sys/kernel/{[^s],s[^h]}** w,
  deny /proc/{kcore,sysrq-trigger} rwklx,

  # In /sys, only cgroups are writable.
  deny /sys/{[^f/],f[^s/]}*/** wklx,
  deny /sys/fs/{[^c/],c[^g/]}*/** wklx,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx,
}
