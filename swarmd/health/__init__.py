"""The one list of what is wrong now, for `status`, the console, `/metrics` and notifications.

The invariant is that all of these show the same problems, with the same causes and advice. The
finders are pure functions of the store's records and of the facts that `survey` gathers, and `find`
combines their results into one list. A problem keeps its key while it lasts, and names the problem
that it follows from. A finder that cannot tell yet yields `Undecided`, so that missing facts are
not taken for a recovery.

problem      defines `Problem` and the grace times
find         the whole list, and which problem follows from which
hosts        nodes, managers and disks
state_disks  nodes without room for swarmd's own state
quorum       what a manager without a leader knows to be wrong
stranded     what becomes of the slots of a host that is down, and whether to act
clocks       wrong clocks, and a wrong time of the swarm
node_faults  what nodes report: proxies, networks, crashing loops, OOM kills, take-overs
paths        blocked paths of the overlay networks
encryption   traffic between nodes that is not encrypted, and should be
services     missing replicas and crash loops
crowding     nodes with more replicas than a service's limit
slow_starts  tasks that take too long to get ready
answers      routes whose clients get errors, and ejected tasks
guards       routes whose access restriction clients can bypass
losses       slots that have lost their data, or may have old data
left_data    data that slots without a home have left on other nodes
data_moves   data that cannot leave a drained node, or one that the constraints exclude
earlier_data  services on new volumes, beside a backup or a renamed project with their earlier data
failovers    slots that could not fail over, or have left writes behind
host_failure  what the failure of one host would stop and lose
protection   how well each service's data is protected
floating     a floating address without a holder, or with several
mirrors      mirrors without a recent copy, and pools that fill
pools        advice for a pool that fills, and the services that a full pool harms
deployments  failed updates and deployments
branches     followed git branches that are suspended, unreachable or have a failed commit
images       followed tags that cannot be checked, and new images that wait
jobs         failed and missed runs
upkeep       backups, certificates, logins and receivers
tokens       tokens that are in use and about to expire
expiries     stacks that do not expire as their TTL says
writers      containers outside the swarm that write to a task's data
writer_faults  what a node reports about such containers
_handovers   projects that are down between Docker Compose and the swarm
_image_copies  images that no registry and no second node has
_docker_socket  services that do not find the swarm on Docker's socket
shortages    names what waiting tasks lack
survey       the leader's facts beside the records: disks, writers, and which managers answer

doctor/      probes of hosts, and of the paths between them
notify/      tells receivers of problems
"""
