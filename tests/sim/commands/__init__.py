"""Random sequences of the real commands on a simulated swarm, while a database takes rows.

judge      reads the rows on the hosts, and never swarmd's records
user       types one step's commands, and tells the judge what they have allowed
reader     follows the advice of each refusal and problem, in a fork
ways       deploys by the console, a branch and an app
arrival    brings the project from a Docker swarm
disasters  ends a sequence with a disaster, and compares that with its forecast
plain      has a stack of the `docker` command, without any protection
guarded    has a route, a port and a backup, which only an explicit value may open or end
sequences  draws a sequence from a seed, runs it, and shrinks one that fails

`python -m tests.sim.commands FIRST LAST` runs those seeds.
"""
