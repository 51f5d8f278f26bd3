"""Implements the ports on the real host: disk, clock, memory, and the kernel's networking.

A *port* is an interface in the package `ports`, through which swarmd reaches the outside world.

The invariant is that the ports here behave as `ports` describes them, so that the simulator can
replace them without their callers noticing.  The ports make no decisions of their own.  Calls to
the disk and to the kernel's networking block, so they run in a `thread`, in the order in which they
were made, while the event loop keeps running.

disk          the Disk port on a directory
log_files     the LogFiles port: stores the kept logs of tasks, and searches them
clock         the Clock and Random ports
meters        the Meters port: /proc and cgroups
memory_files  the MemoryFiles port: folders that no disk ever holds
mounts        file systems that never leave memory
ca_roots      the root certificates that the host trusts
core_dumps    disables core dumps
thread        runs blocking calls in one thread, in order
background    helper processes that outlive the daemon
programs      runs programs that end with the daemon
confinement   keeps such a program from following a symbolic link out of a volume
sandbox       locks a process out of the host's files
exec_guard    ends a command in a container when its caller is gone
peer_socket   gives a program a socket that leads to another node
task_probes   the TaskProbes port
patching      updates the copy of a large file in place
networking/   the kernel's links, routes, sockets and connections
firewall/     tables of nftables, and the ways to change them
storage/      btrfs file systems for mirrors, and the files of volumes
"""
