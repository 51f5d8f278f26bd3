"""The leader's decisions (`control`, `scheduler`) and its side of the agents' sessions.

server        the loop: sessions, heartbeats, streams, commits
sessions      tracks which nodes are alive (pure)
session_facts managers, roles and periods, from the records (pure)
witness       checks made before a node is marked down early
twins         detects cloned hosts that share a node identity (pure)
nodes         updates node records from sessions (pure)
assignments   the tasks that each node must have (pure)
statuses      filters the agents' reports (pure)
payloads      gives secrets and configs to the nodes that need them (pure)
plane         tracks changes of the data plane (pure)
planeparts    builds its parts from the state (pure)
planedigest   computes the expected digest of each node's data plane (pure)
digesting     sends these digests
plain         addresses of standalone containers (pure)
logs          passes log lines from agents to readers
autoscaler    chooses the number of replicas (pure)
images        which nodes get an image, and which images are needed (pure)
forecast      predicts the effect of changes (pure)
hasten        shortens long updates in a forecast (pure)
differences   compares the states before and after, object by object (pure)
stacks        revisions of stacks (pure)
fields        shows specs as Compose keys (pure)
history       searches the history, and rebuilds past states (pure)
event_text    describes its events and reasons (pure)
explain       explains why a service has not converged (pure)
explain_task  why a task is on its node, and the history of its slot (pure)
"""
