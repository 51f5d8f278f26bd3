"""How a host enters and leaves a swarm, with a module for each command.

The invariant is that a failure or a crash never leaves half a node.  `init` and `join` undo their
work if they fail.  `init`, `recover` and `restore` mark the identity on the disk before they change
the log, so that the next start can undo or finish what was interrupted.

init                 creates a swarm and its first records
join                 exchanges a join token for a certificate
leave                settles the node's data, notifies the other nodes and cleans up
recover              continues with one manager after the majority is lost
restore              restores a swarm from a backup
_tunnel_trial        tries WireGuard with a manager before a join
_living_managers     refuses a restore while a manager of that swarm answers
transfer_leadership  makes another manager the leader
vacate               moves mirrored slots and stops the tasks, before the host stops
"""
