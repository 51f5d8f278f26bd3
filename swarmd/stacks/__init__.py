"""Revisions and saved plans of stacks.  All modules are pure.

content    what a stack consists of, now and at a revision
recording  adds revisions to the writes that change a stack
expiring   what those writes mean for stacks that expire
progress   how far each service of a deployment is
crashes    when a slot is in a crash loop, for deployments and for the list of problems
convergence  when a command on a single service stops waiting
stopped    tells a server that has stopped from a one-shot
outcome    what came of a revision
branches   the git branches that stacks follow, and what suspends that
sources    where a stack comes from: files, a branch or an app
files      which revision has the files that it runs now
manual_settings  which settings a deployment keeps although its files lack them
docker_socket  whether a mount of Docker's socket shows the swarm
protection  finds a stack's protection
kept_protection  what a client's spec keeps of it
former_images  warns of a deployment that takes data back to an image which it has left
commits    what came of a followed commit
compare    the differences between two revisions
basis      what a saved plan depends on, and what has changed since
premises   the same for the plan of a project, which its client keeps
uploads    the mounted files of `swarmd up` that nothing needs
guard      what takes a deployment of `swarmd up` back, and which services object
partial_rollback  which services then stay, while the others are taken back
saves      which writes wait for the data to be saved, or for an undo
surplus    the containers that a deployment has yet to stop
health_wait  when an unhealthy update has kept its service down for too long
"""
