"""The commands that work on hosts by ssh: `node add`, `node upgrade` and `node reboot`.

All hosts are checked before any is changed, and a command can be run again after an interruption.
`facts` surveys the hosts, `joining` and `turns` decide from the answers alone, and `add` and
`rolling` act through `remote`.

facts     surveys a host
packages  chooses swarmd's packages, copies them to hosts, and installs them
joining   decides which hosts can join, by which address, and which become managers
_first_address  chooses the address of a host that forms a swarm alone
_links          a host's network interfaces, and whether one certainly leads to other hosts
turns     decides the order of hosts, and whether the swarm can spare a host
tunnel_ends  finds why hosts cannot encrypt the traffic between them
tunnels   tests that on the hosts, also for a take-over
remote    runs scripts on a host as root, and waits
add       `node add`
finishing the last steps of `node add`, which a take-over shares
rolling   `node upgrade` and `node reboot`
"""
