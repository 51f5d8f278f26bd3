"""The web console: a process of its own that sees only the daemon's HTTP API.

The browser never reaches that API, and can do no more than its user's rights allow.  It gets only
the few calls of `server`, each with a required role.  For a user who is limited to stacks or has
the role deploy, the console asks the daemon with that user's rights, so the daemon's checks apply
too.

    main       binds the port, limits its connections, and runs until it is stopped
    server     the table of routes, with the guards in front of them
    assets     the files in `static/`, which are ES modules without a build step
    client     calls the daemon
    access     authenticates, using the pure `sessions` and `passwords`
    feed       keeps one copy of the swarm's state for all pages, in the form that `summary` gives it
    mirror     its copy of nodes and tasks
    problems   the leader's list of problems, and each user's share of it
    details    what a page loads on demand
    tokens     lists and revokes the tokens of the API
    volumes    the volumes of all nodes and their operations, loaded once for all pages
    operations backs up, restores and moves a slot's data, each with its plan
    losses     accepts the loss of a slot's data, or returns to it, as a problem advises
    actions    scale, update, restart, roll back, steer an update and drain, each with its plan
    _service_files  has Scale and Update change a project's file, or says what a deployment undoes
    stacks     deploys uploaded Compose files, and rolls stacks back
    planner    plans an upload with `swarmd.deploy`, in a process with limits
    projects   plans and deploys one there as `swarmd up` does, if that has made the stack
    applications  what the page of a stack loads and asks for
    chores     stops, starts, edits, protects and removes a stack, in the planner's process
    _compose_text  writes a service's replicas or image into a stored file, for a chore
    _repository    the form for the swarm's first repository, for a chore
    apps       offers the templates of the operator's catalogue
    installer  plans and installs one of them with `swarmd.apps`, in the planner's process
    logs terminal    the two streams from containers
"""
