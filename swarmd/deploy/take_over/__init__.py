"""The client's part in `swarmd up --take-over` (docs/design/take-over.md).

switch  has a node copy and stop an installation, and brings it back after a failure

`planner` finds the installation, and plans its take-over.
"""
