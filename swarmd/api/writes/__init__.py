"""Decides the writes of clients against the cluster's state.  All modules are pure.

The invariant is that a write is committed whole or not at all, and that it was checked against the
state to which it applies. Most modules return a `Decide`, a function that takes a view and a time,
and either returns all the changes of the write or raises. It changes nothing itself, so a plan can
run the same code. `transaction` lets each step of a larger write see the steps before it, and
`policies` adds the checks and effects that all writes share.

swarm node service network  the writes of one kind of object
payload                     the writes of secrets and configs
payload_refs                checks a spec's references to secrets and configs
generated                   makes the data of generated secrets
swarm_secrets               finds the secrets that the swarm's settings name
backups                     lets a home and its backups follow a renamed service
_backup_keys                stores new keys for the swarm's backup repository
_data_guards                refuses another stack's volume, and a database's second server
subnet_checks               checks the subnets of a new network
quota                       sets a stack's quota, and refuses writes that exceed it
ttl                         decides which stack may get a TTL, and counts it down
expired                     decides what is deleted with an expired stack
steering                    pauses, resumes, promotes and aborts an update
following                   checks and shows the services that follow an image's tag
route_options               refuses options of routes that could not take effect
_stored_files               keeps the console from deploying files of a caller who lacks grants
_protection                 begins, changes or ends a stack's protection, and gives its data homes
_deployments                tells where a client's spec comes from, and the risks of a deployment
route_guards                refuses what would leave a route open by mistake
traefik                     updates services when the swarm begins or ceases to read Traefik's labels
rollback                    returns a whole stack to one of its revisions
saves                       saves a stack's data before a release
undo                        returns a stack to a revision together with its saved data
verdict                     judges canaries and updates by the HTTP responses of their tasks
atomic                      ends an atomic deployment, or rolls it back
cleanup                     deletes old plans, revisions and retired networks
arrival                     imports the objects of a Docker swarm, with their ids
handovers                   the stages of a take-over or a hand-back
handover_guards             keeps tasks from starting beside Compose
policies                    what every write passes: quotas, branches, TTLs, backups, revisions
transaction                 combines several writes into one log entry
rehearsal                   tries the writes of a stack against an empty swarm
"""
