"""Programs around swarmd: the lab of hosts, images for it, the demo, the reference of commands."""
