"""Answers to "why?" and "what if?", computed from the records.  All modules are pure.

An answer never changes the swarm.  The functions get a view or the history's events, and a forecast
applies its changes to a copy of the state.

`cli.commands.explain` lays out the text of `service explain` and `task explain`.

service       why a service has not converged
_ports        names what occupies the host port that a task could not get
task          why a task is on its node, and the history of its slot
forecast      predicts the effect of changes
fast_forward  shortens long updates in a forecast
differences   compares the states before and after, object by object
fields        shows specs as Compose keys
hiding        hides the values of variables, commands, labels and options
history       searches the history, and rebuilds past states
event_text    describes the history's events and reasons
runs          reads the runs of a job from the history
timeline      reads a service's deployments and past tasks from the history
"""
