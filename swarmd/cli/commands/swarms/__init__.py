"""The commands for several swarms.

remote    `swarmd remote`: their names
overview  `status --all-swarms`
release   `up` to one after the other
"""
