"""The commands of `swarmd service`.

manage  ls, ps, inspect, scale and rm
create  create, update and rollback
flags   the flags of create and update; those of `swarmd.*` labels come from `model.settings`
spec    turns those of create into a spec (pure)
update  applies those of update to a spec (pure)
steer   pause, resume, promote and abort
logs    logs, also of a stack
run     run and runs, for jobs

`service explain` is in `cli.commands.explain`.
"""
