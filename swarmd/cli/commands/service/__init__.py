"""The commands of `swarmd service`.

They send the same specs as the docker CLI does.  `spec` and `update` build them from the parsed
flags alone, and `create` resolves names and makes the requests.

manage  ls, ps, inspect, scale and rm
create  create, update and rollback
flags   the flags of create and update; those of `swarmd.*` labels come from `model.settings`
spec    turns the flags of create into a spec (pure)
update  applies the flags of update to a spec (pure)
steer   pause, resume, promote and abort
logs    logs, also of a stack
run     run and runs, for jobs

`service explain` is in `cli.commands.explain`.
"""
