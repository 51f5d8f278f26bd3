"""Diagnoses a host and the network between hosts, and suggests fixes.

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
