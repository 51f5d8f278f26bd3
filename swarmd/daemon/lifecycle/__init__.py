"""How a host enters and leaves a swarm: a module for each command.

init                 creates a swarm and its first records
join                 exchanges a join token for a certificate
leave                settles the node's data, notifies the other nodes and cleans up
recover              continues with one manager after the majority is lost
restore              restores a swarm from a backup
transfer_leadership  makes another manager the leader
vacate               moves mirrored slots and stops the tasks, before the host stops
"""
