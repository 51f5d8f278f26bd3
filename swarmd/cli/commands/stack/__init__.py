"""The commands of `swarmd stack`.

manage        ls, ps, services and rm
deploy        deploy and plan
wait          waits for a deployment, and reports its end
history       history, diff and rollback
limit         shows and changes quotas
check config  report on files, and print them merged
files         loads the files that `-c` names
messages      prints what `swarmd.deploy` reports
"""
