"""The web console: a process of its own that sees only the daemon's HTTP API.

The browser never reaches that API, and can do no more than its user's rights allow.  It gets only
the few calls of `server`, each with a required role.  For a user who is limited to stacks or has
the role deploy, the console asks the daemon with that user's rights, so the daemon's checks apply
too.

    main            binds the port, limits its connections, and runs until it is stopped
    server          the table of routes, and the checks of origin and role in front of them
    assets          the files in `static/`, which are ES modules without a build step
    client          calls the daemon
    access          authenticates, using the pure `sessions` and `passwords`
    feed            keeps one copy of the swarm's state for all pages, as the rows of `summary`
    mirror          the feed's copy of nodes and tasks, which is updated incrementally
    problems        loads the leader's list of problems, and filters it for each user
    details         what a page loads on demand
    tokens          lists and revokes the tokens of the API
    volumes         the volumes of all nodes and their operations, loaded once for all pages
    operations      backs up, restores and moves a slot's data, each with its plan
    losses          accepts the loss of a slot's data, or returns to that data, as a problem advises
    actions         scale, update, restart, roll back, steer an update and drain, each with its plan
    _service_files  writes a new number of replicas or image into the project's file, if it can
    stacks          deploys uploaded Compose files, and rolls stacks back
    applications    serves a stack's page: its source, its files, and requests for chores
    apps            offers the templates of the operator's catalogue
    logs            streams the logs of containers
    terminal        opens a shell in a container

Uploaded files and templates are untrusted, so they are handled in a child process with limits on
memory and time.  A *chore* is a change of a whole stack.  These modules serve that process:

    planner         the process's entry point; plans an upload as `stack deploy` does
    projects        plans and deploys an upload as `swarmd up` does, if `up` has made the stack
    installer       plans and installs an app with `swarmd.apps`
    chores          stops, starts, edits, protects and removes a stack
    _compose_text   changes one value in the text of a Compose file
    _repository     the form in which an administrator enters the first backup repository
"""
