"""The client's part in `swarmd up --take-over` (docs/design/take-over.md).

search  finds a project's installations, and keeps a plain `up` from starting without their data
plan    adds the images and the data of one to the plan of `up`
images  finds those images again after `down`
switch  has its node copy and stop it, and brings it back after a failure
"""
