"""The daemon's process, and the only package that knows every part.

The invariant is that a daemon runs at most one node, and that its state directory holds either a
whole identity or none.  `node_runner` owns that node, and its lock lets only one command of
`lifecycle/` change the membership at a time.  Each of those commands undoes its work if it fails,
or leaves a mark in the identity from which the next start undoes or resumes it.

launch          prepares the process, then imports `main`
footprint       keeps the process small
import_guard    refuses modules that an upgrade has replaced
main            builds the real I/O ports, handles signals and serves the API's sockets
preflight       checks before anything is changed
daemon          the object on which the API's handlers act
standing        what the daemon says about its own node
deferred        loads the manager's code and the follower when they are first needed
manager_code    imports all the code that only managers need
manager_api     puts the manager's handlers together
node_runner     starts and stops the node
logs            the format of the log, and its copy on disk
systemd         readiness and watchdog notifications
metrics_server  serves `/metrics`
task_api        serves the socket for tasks
follower        starts the followers of git branches, and serves their sockets
lifecycle/      entering and leaving a swarm
"""
