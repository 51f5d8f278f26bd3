"""The commands for several swarms.

They work on one swarm at a time, and name that swarm in any advice that they print.

remote    `swarmd remote` manages the swarms' names on this machine
overview  `status --all-swarms` shows the problems of each
release   `up` deploys to one swarm after the other, and stops at the first failure
"""
