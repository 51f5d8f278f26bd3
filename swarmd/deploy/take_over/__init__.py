"""The client's part in `swarmd up --take-over` and `down --hand-back` (docs/design/take-over.md).

switch     has an installation copied and stopped, and brings it back after a failure
hand_back  shows the leader's plan for returning to Compose, and requests it
_watch     follows the leader's work on a take-over or a hand-back

An *installation* is a project's containers and data under Docker Compose on one host.  A
*take-over* replaces it by a stack, and a *hand-back* returns the stack's data to Compose.
`planner` finds the installation, and plans its take-over.

Compose's containers and the swarm's tasks must never both write to the data.  So one side is
stopped before the last changes are copied and the other side starts.  After a failed take-over,
Compose is started again only if no task may have written.
"""
