"""A node's side of the data plane: it receives it, and drives `overlay`, `ingress` and `dns` by it.

stream               receives the data plane from the leader
backend_filter       decides which of its backends no longer serve
filtered_plane       leaves those out
loop                 passes it to the network loops
withdrawals          announces stopping tasks to other nodes
withdrawal_delivery  delivers those announcements, also behind NAT
open_requests        waits for the requests that proxies have sent to such a task
_resets              resets the connections to tasks that have ended, or are abandoned
local_tasks          what the network loops need to know of this node's containers
standalone           standalone containers in cluster networks
_bridges             keeps the same containers in a host's bridge and in the overlay that extends it
_bridge_members      decides what those containers need
nameservers          the host's current name servers
overlay              bridges and VXLAN
dns                  answers the DNS queries of containers
"""
