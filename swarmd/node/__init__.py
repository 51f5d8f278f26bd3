"""What runs on every host of a swarm.  Joining and leaving are in `daemon.lifecycle`.

The invariant is that a node has one current identity: its id, role, certificate, keys and known
managers.  `node` holds it in memory, and `Node.keep` is the one place that replaces it.  The other
parts read it through a function, so they see each change, and `identity_writer` saves it in the
background, so a full disk stops nothing.  Any node can forge gossip, so `manager_addresses` and
`gossip_verdicts` verify a manager's new address and repeated reports of a death by connecting.

node                 puts the agent, gossip, the data plane and the manager together
settings             the settings that a node is started with
facts                collects the facts for the node's description
faults               collects the node's faults for its heartbeats
_addresses           finds the address of another node's port
address_watch        notices that its address has changed
advertised_port      checks that it is found at a port on which it does not listen
identity_writer      keeps its identity on the disk
certificate_renewal  renews its certificate
gossip_setup         creates its gossip from its identity
gossip_verdicts      verifies repeated reports that a node is dead
liveness_probe       checks whether another node is alive
manager_addresses    verifies reports that a manager has another address
container_inventory  a manager's lists of the other nodes' standalone containers
"""
