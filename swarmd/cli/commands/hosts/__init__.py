"""The commands that work on hosts by ssh: `node add`, `node upgrade` and `node reboot`.

facts     what a host says of itself, and what a package is for
checkout  finds the packages that `make package` built, for commands without `--package`
installed packs the Debian package again that this command is from, likewise
source    bundles this command's code, from which a host builds the package if none fits
joining   decides which hosts can join, by which address, and which become managers
_first_address  chooses the address of a host that forms a swarm alone
turns     decides the order of hosts, and whether the swarm can spare one
remote    runs scripts on a host as root, and waits
add       `node add`
finishing its last steps, which a take-over shares
rolling   `node upgrade` and `node reboot`
"""
