"""What runs on every host of a swarm.  Joining and leaving are in `daemon.lifecycle`.

node                 puts the agent, gossip, the data plane and the manager together
settings             what a node is started with
facts                what it knows of itself, for its description
faults               what is wrong on it, for its heartbeats
_addresses           where the ports of other nodes are
address_watch        notices that its address has changed
identity_writer      keeps its identity on the disk
certificate_renewal  renews its certificate
gossip_setup         sets up its gossip
gossip_verdicts      verifies repeated reports that a node is dead
liveness_probe       checks whether another node is alive
manager_addresses    verifies reports that a manager has another address
container_inventory  a manager's lists of the other nodes' standalone containers
"""
