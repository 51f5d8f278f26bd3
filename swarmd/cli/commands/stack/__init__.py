"""The commands of `swarmd stack`.

They parse flags and print.  The steps of a deployment are in `swarmd.deploy`, and the leader judges
its outcome, so a deployment goes on if the command is interrupted.

manage        ls, ps, services and rm
deploy        deploy and plan
wait          waits for a deployment, and reports its end
history       history, diff and rollback
limit         shows and changes quotas
follow        controls the following of a git branch
from_git      fetches a commit or starts following, for `up --git`
ttl           changes when a stack expires, also for `up`
check config  report on files, and print them merged
schema        prints their JSON Schema, for editors
files         loads the files that `-c` names
messages      prints what `swarmd.deploy` reports
"""
