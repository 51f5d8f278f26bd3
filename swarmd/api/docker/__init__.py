"""Docker's endpoints for the objects of a swarm.  `api.writes` decides what they change.

Clients written for Docker must work unchanged, so these handlers keep Docker's status codes, bodies
and messages.  A handler on the leader parses the request and builds the response.  It changes the
state only through `Call.write`, which checks the caller's rights.

swarm              init, join, unlock and leave, which the local node answers
swarm_settings     settings, join tokens, the unlock key, the root certificate
external_ca        checks external CAs before a change of settings
acme_dns           tries the credentials for DNS-01 before a change of settings
floating_address   refuses a floating address that could not work
nodes services     list, inspect and change nodes and services
_copy_warnings     warns of the data that a service's backups and mirrors leave out
payloads           secrets and configs
networks           the cluster's part of `/networks`
network_members    the members that `network inspect` shows
tasks logs events  list tasks, stream their logs, and report changes as events
log_relay          keeps a client's stream of logs going when the leader changes
task_events        the changes of tasks, while a caller of `/events` asks for them
"""
