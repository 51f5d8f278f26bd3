"""Diagnoses a host and the network between hosts, and suggests fixes.

The invariant is that the doctor changes nothing on the hosts that it examines. `collect` and the
probes only observe, and test kernel features in a namespace of their own. Pure functions then turn
the facts into findings.

listed          puts the list of problems into the report
facts           types for observations and findings
checks          has each node check itself and probe the others
collect         collects a host's facts without changing anything
limits          reads how full the kernel's tables are
firewall        evaluates the host's iptables rules
nftables        evaluates nftables rules that iptables does not list
echo            tests whether packets of a given size arrive
log_files       keeps the daemon's log on disk, and reads it
host_findings   derives findings about one host
swarm_findings  derives findings about each pair of nodes
"""
