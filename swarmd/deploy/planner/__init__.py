"""Decides all that a project's deployment will do, and changes nothing.

It reads the project's files, and asks the swarm only through `Facts`.  The plan that it returns is
carried out by `deploy.pipeline`.

The invariant is that whatever can be refused is refused before the first change.  `Facts` has only
queries, so no part can write.  `plan` runs the parts and their checks, and `_sequence` derives the
steps from the finished plan.  Only the volumes of images that are built or pulled later are planned
a second time, still before the stack changes.

    facts           the queries that the planner may make
    plan            `plan_project`, which calls the other modules in order, and `Plan`
    _steps          the steps of a deployment, as data
    _sequence       lists the steps of a plan in their order
    _installations  finds a project under Docker Compose, and keeps a plain `up` from ignoring its data
    take_over       adds the images and the data of such an installation
    _binds          finds the host paths of the mounts that remain bind mounts
    _builds         decides which services with `build` run an existing image instead
    tasks           how tasks run, and which stopped servers start again
    data            what becomes of mounts, and which services stay with which data
    folders         the version of each mounted folder
    folder_plans    the plan for one folder, and its texts
    image_volumes   keeps the volumes that images declare
    _writers        refuses while another container writes to the project's data
    generated       refuses a new password for old data
    images          which image a tag stands for
    rollout         the safeguards of `swarmd up`

`compose.project` has the rules that need no query of their own.
"""
