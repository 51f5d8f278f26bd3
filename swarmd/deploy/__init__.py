"""Deploys a stack from Compose files, as a client of the daemon's API.

The invariant is that a deployment changes the services all at once or not at all, even if it is
refused or interrupted.  To keep it, the planner decides everything first, and the leader checks the
writes in a dry run.  Images and files then go to the nodes without touching a task, and the leader
commits all specs in one write.  The objects are written one by one only if the daemon cannot commit
a whole deployment, or if the deployment is too large.

A *project* is a stack that `swarmd up` deploys with Compose's semantics.  A *revision* is one
entry in a stack's history.  A *take-over* replaces containers that Docker Compose has started.

    files     loads the Compose files, with the .env and env_files beside them
    steps     makes a stack's specs, and sends the writes that `compose` has planned
    remove    removes objects of a stack
    revision  groups a deployment's requests into one revision; applies a saved plan
    commit    has the leader carry out those requests in one write
    protect   carries out the plan of `swarmd protect`
    project   finds the files, variables and name of a project, and reads what it mounts
    sources   what the swarm knows of a deployed project
    inputs    the variables and mounts of a project that a revision stores
    stored    plans a project from the stored inputs, without its folder
    request   the options with which a caller deploys a project
    planner   decides all that such a request will do
    facts     answers the planner's queries through the API
    pipeline  the one sequence by which a project is deployed, whoever asks
    _execution  carries out the steps of a plan
    up down   what `swarmd up` and `down` add to a deployment and a removal
    logins    decides for which images the user's registry logins are sent
    login_headers  the headers that carry those logins
    pulls     fetches images before anything changes
    _migrations  lets a running migration finish first
    _shared_networks  connects shared bridge networks to overlays, before a take-over
    followed  keeps the image of a service that follows its tag
    ship      builds images on the client, and uploads them
    take_over replaces a project's containers of Docker Compose, and keeps their data
    generated keeps generated secrets as long as their data
    grants    names all grants that a caller lacks for a deployment
    answers   the types of what swarmd's own calls return
    messages  where progress and warnings go
    wording   puts a plan and its progress into the words of the Compose file
    pool_moves  waits for the stop that a new mirror causes
    git       fetches one commit of a repository
    checkout  opens the project in a fetched commit, without access to other files
    follower  the process that deploys a followed branch for the leader
    followed_commit  deploys the commit that the follower has fetched

    volume_copies   imports and exports a volume of any node
    volume_targets  finds the volume that a project's short name means
    _volumes        sends the files of mounted folders, and adopts anonymous volumes
    folder_scans    lists the files of a mounted folder, and packs them for upload
    long_calls      repeats a pull or a folder query after an outage
    tar_streams     reads a folder or an archive as a stream

The command line and the console call this package.  It prints nothing, and blocks while it waits.
The caller supplies the variables, the folder, the readers of files and the registry logins.
"""
