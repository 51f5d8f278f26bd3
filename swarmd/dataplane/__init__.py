"""A node's side of the data plane, which drives its overlay networks, load balancing and DNS.

A plane is what the leader tells one node about its networks, their services and their backends.

The invariant is that only the leader adds backends.  A node may drop a backend earlier than the
leader does, because its container has exited, its node has withdrawn it, or its node does not
answer.  `stream` keeps the leader's newest plane, `backend_filter` removes such backends, and
`loop` passes the result to the network loops.  Each loop brings the host in line with the newest
plane, so the next plane corrects whatever a late or lost message has left wrong.

stream               receives the data plane from the leader
backend_filter       decides which of its backends no longer serve
filtered_plane       leaves those backends out of the plane
loop                 passes the filtered plane to the network loops
withdrawals          announces stopping tasks to other nodes
withdrawal_delivery  delivers those announcements, also behind NAT
open_requests        lets a stopping task finish the requests that proxies have sent to it
_resets              resets the connections to tasks that have ended, or are abandoned
local_tasks          describes this node's containers to the network loops
standalone           reports the containers in cluster networks that belong to no service
_bridges             connects the containers of a host's bridge to the overlay that extends it
_bridge_members      decides which networks, names and forwarded addresses those containers need
nameservers          the host's current name servers
overlay              bridges and VXLAN
dns                  answers the DNS queries of containers
"""
