"""Feature levels: what each version of swarmd has added to records and tasks.

A level is a number that rises whenever records or messages gain something that an older swarmd
would misread.  Each node reports its level in its description.  A new field is stored only once all
managers have its level (`Cluster.feature_level`), and a task runs only on nodes with the level that
its spec needs.  Each constant below is the level that introduced one feature.

This module imports nothing, because the command line uses it.
"""

#: The release of each level, without the patch number.  Levels 3 and 4 first came with level 5.
RELEASES = {
    1: "0.1",
    2: "0.1",
    5: "0.2",
    6: "0.2",
    7: "0.2",
    8: "0.3",
    9: "0.4",
    10: "0.5",
    11: "0.6",
    12: "0.7",
}

#: The level of 0.6.0, the oldest release that this one can share a swarm with.
OLDEST_LEVEL = 11
#: How hosts with a version before that get to this one.  Every refusal of such a host ends with it.
WAY_UP = (
    "Either upgrade the swarm to 0.6.0 first, or upgrade all hosts at once while their containers"
    " run on: stop swarmd on every host, install the new package on each, and start them again."
    ' See "From before 0.6.0" in the manual (reference/upgrading.md)'
)

#: The level of a node that reports none.
FIRST_LEVEL = 1
#: Adds secrets and configs.
PAYLOADS_LEVEL = 2
#: Adds to a node's record that the node has left the swarm.
NOTED_LEAVES_LEVEL = 2
#: Adds the image's digest to each version of a spec.
DIGESTS_LEVEL = 2
#: Adds jobs.
JOBS_LEVEL = 2
#: Adds reservations of named units of a generic resource.
NAMED_UNITS_LEVEL = 2
#: Adds locked managers.
LOCK_LEVEL = 3
#: Adds root rotation: a node renews its certificate when another root signs.
ROTATION_LEVEL = 3
#: Adds records of standalone containers.
STANDALONE_CONTAINERS_LEVEL = 3
#: Adds node-local networks.
NODE_LOCAL_LEVEL = 4
#: Adds encrypted networks.
ENCRYPTION_LEVEL = 4
#: Adds IPv6 addresses in networks.
IPV6_LEVEL = 4
#: Adds auxiliary addresses of networks.
AUXILIARY_LEVEL = 4

#: Adds scheduled jobs, which an older leader would start at once.
SCHEDULES_LEVEL = 5
#: Adds to a task's record why its node was chosen.
CHOICES_LEVEL = 5
#: Adds adjacent subnets that share an overlay's bridge.
SUPERNET_LEVEL = 6
#: Adds devices and privileges of containers, and partners of tasks.
CONTAINER_OPTIONS_LEVEL = 6
#: Adds constraint operators beyond Swarm's, the ranking of nodes, and priorities.
PLACEMENT_LEVEL = 6
#: Adds the reasons of changes, and the history.
HISTORY_LEVEL = 6
#: Adds revisions of stacks, and saved plans.
STACKS_LEVEL = 6
#: Adds sticky and ordered services, and the template function `ordinal`.
STATEFUL_LEVEL = 6
#: Adds autoscaling and rebalancing.
SCALING_LEVEL = 6
#: Adds runs of a job that overlap, or have their own arguments.
RUNS_LEVEL = 6
#: Adds the console's users to the cluster's record.
USERS_LEVEL = 6
#: Adds pre-pulls, copies of images from managers, and pruning.
IMAGES_LEVEL = 6
#: Adds autoscaling by the connections to a virtual address.
VIP_COUNTS_LEVEL = 7
#: Adds to a job's status when its schedule changed, and whether it awaits `service run`.
RESCHEDULED_LEVEL = 7
#: Adds to a user how often the account was changed.
USER_VERSIONS_LEVEL = 7
#: Adds the console's terminals to the history.
TERMINALS_LEVEL = 7
#: Adds overlays with a segment for each subnet.
SEGMENTS_LEVEL = 7
#: Adds the mapping of a virtual address's ports.
PORT_MAP_LEVEL = 7
#: Adds virtual IPv6 addresses.
IPV6_VIP_LEVEL = 7
#: Adds to the status of an ended task how long it ran.
RUN_TIMES_LEVEL = 7
#: Adds the addresses of published ports, which an older node would ignore.
PORT_ADDRESSES_LEVEL = 8
#: Adds to the status of a task that its host or engine stopped it.
INTERRUPTIONS_LEVEL = 8
#: Adds to each version of a spec whether it has worked, and its local images; and held updates.
GOOD_VERSIONS_LEVEL = 8
#: Adds time limits of jobs, growing restart delays, and since when a slot's attempts fail.
ATTEMPTS_LEVEL = 8
#: Adds backups, and commands in tasks of other nodes, to the history.
ACCESS_LEVEL = 8
#: Adds atomic deployments, and messages of revisions.
DEPLOYMENTS_LEVEL = 8
#: A node creates a standalone container with an address that another one of its containers has.
SHARED_ADDRESSES_LEVEL = 8
#: Adds the IPAM options of networks.
IPAM_OPTIONS_LEVEL = 8
#: Adds to a node's record when its home labels changed.  The host stores these changes too.
HOME_CHANGES_LEVEL = 8
#: A node lists its volumes for a manager.
VOLUME_LISTS_LEVEL = 8
#: Adds moves, backups and restores of volumes.
OPERATIONS_LEVEL = 8
#: Adds the socket for tasks.
TASK_API_LEVEL = 8
#: Adds the template function `secret` to variables.
SECRET_VARIABLES_LEVEL = 8
#: Adds the roles `discover` and `deploy`, stacks and grants of users, tokens and the remote API.
RIGHTS_LEVEL = 8
#: A node keeps built images, and copies them from other nodes.
BUILT_IMAGES_LEVEL = 8
#: Adds the swarm's logins at registries.
LOGINS_LEVEL = 8
#: Adds quotas of stacks.
QUOTAS_LEVEL = 8
#: Adds probes, whether a running task is ready, and names of tasks that are not.
PROBES_LEVEL = 8
#: Adds canaries and their share of connections, and updates that a user pauses.
CANARY_LEVEL = 8
#: Adds HTTP routes, their CA, and certificates by ACME.
ROUTES_LEVEL = 8
#: Adds the process and IPC namespaces of the host or a partner, other runtimes, and the network `none`.
ISOLATION_LEVEL = 8
#: Adds commands that run after a task's start and before its stop.
HOOKS_LEVEL = 8
#: Adds to a new swarm that it rotates the logs of containers.
LOG_ROTATION_LEVEL = 8
#: A node keeps the logs of ended tasks, and searches logs for a manager.
KEPT_LOGS_LEVEL = 8
#: Adds the receivers of notifications.
RECEIVERS_LEVEL = 8
#: A node saves and restores the volumes that a dump does not cover.  Adds warnings to operations.
DUMP_FILES_LEVEL = 9
#: Adds the records of slots that have lost their homes.
LOSSES_LEVEL = 9
#: A node lists the containers that can write to its volumes and folders.
WRITERS_LEVEL = 9
#: A node removes the containers of ended tasks that have a volume.
RELEASE_VOLUME_LEVEL = 9
#: Adds generated secrets, and the template function `secret` to commands.
GENERATED_SECRETS_LEVEL = 9
#: Adds imports and exports of volumes.
ARCHIVES_LEVEL = 9
#: Adds guarded deployments, the wait for a task's port, and pull policies.
ROLLOUT_LEVEL = 9
#: Adds to a service what the leader knows of the tag that it follows.
FOLLOW_IMAGE_LEVEL = 9
#: Adds tasks that behave like containers of Compose, and the deadline of a slow start.
COMPOSE_LEVEL = 9
#: Adds the orders to stop, start and restart a service.
ORDERS_LEVEL = 9
#: Adds one-off services.  A node closes the input of their containers when the client does.
ONE_OFF_LEVEL = 9
#: Adds patterns of stacks, and stacks that expire.  A node reports the stack of each volume.
PREVIEWS_LEVEL = 9
#: A node connects a manager to a port of a task.
FORWARD_LEVEL = 9
#: A node answers SRV queries for named ports.
NAMED_PORTS_LEVEL = 9
#: A node stores versions of a project's folders, and merges one before a task starts.
FOLDERS_LEVEL = 9
#: A node names a task's anonymous volume.  Replicas that share a home may have volumes of their own.
IMAGE_VOLUMES_LEVEL = 9
#: A node shows what Docker Compose has made, and takes it over.
TAKE_OVER_LEVEL = 9
#: Adds to a token the git branch that it follows.
BRANCHES_LEVEL = 9
#: An operation of a schedule counts how often it was interrupted.
OPERATION_RETRIES_LEVEL = 9
#: Adds to a backup the former names of its service.  A node restores from their repositories.
FORMER_NAMES_LEVEL = 9
#: Managers compare their clocks, and the swarm's time can be reset.
CLOCKS_LEVEL = 9
#: A node reports what the clients of its proxy got, keeps failed requests, and ejects tasks.
TRAFFIC_LEVEL = 9
#: Adds to a certificate the TXT records of its challenges.
DNS_CHALLENGE_LEVEL = 9
#: A proxy has forward auth, rate limits, redirects, response headers, TLS to tasks and the PROXY protocol.
ROUTE_OPTIONS_LEVEL = 9
#: Adds the check of a new version's HTTP answers in an ordinary update, and the count of 4xx
#: answers to the figures of a canary.
ANSWER_CHECK_LEVEL = 9
#: A node can hold the floating address.
FLOATING_LEVEL = 9
#: Adds to a node that is down whether its host answers.  Tasks without a replacement stay there.
SPARED_LEVEL = 9
#: Adds fail-overs.  A node fences the tasks of such a slot in the kernel.
FAILOVER_LEVEL = 9
#: Adds mirrors.  A node keeps volumes in a pool, and sends and receives snapshots.
MIRROR_LEVEL = 9
#: Adds the records of volumes.  A node stamps their copies, and checks the stamp at each start.
STAMPS_LEVEL = 10
#: Adds to a followed tag the manifests of its images.
MANIFESTS_LEVEL = 10
#: Adds to a revision its source and warnings, to a service the settings of its files, and to a
#: followed commit its fingerprint and whether it waits for a person.
PROJECTS_LEVEL = 10
#: Adds overlays that extend a host's bridge.
EXTENSIONS_LEVEL = 10
#: Adds leases that are renewed outside a session or revoked for a failed pool, and the delay after
#: a cold start.
RENEWALS_LEVEL = 10
#: A node lists the slots that have snapshots in its pool, and prunes images by default.
DISK_LEVEL = 10
#: The history files the work of schedules together with the events of tasks.
ROUTINE_EVENTS_LEVEL = 10
#: Adds the readmission of a node whose certificate has expired.
READMISSION_LEVEL = 10
#: A prune first reads a part of its repository, and reports damage.
REPOSITORY_CHECKS_LEVEL = 10
#: An auth service may route a path of a host that it guards for another stack.
AUTH_CALLBACKS_LEVEL = 10
#: The leader carries out take-overs and hand-backs.
HANDOVER_LEVEL = 10
#: A node makes its pool on request, and a trial starts a project on its copy.
PROTECTION_LEVEL = 10
#: A stack's data is saved before a release, and can be rolled back with it.
SAVES_LEVEL = 10
#: The proxy of routes leaves a port to the service that claims it on its node.
PORT_CLAIMS_LEVEL = 11
#: Adds to a mirror the names of its snapshots, and that its home's disk was reverted.
MIRROR_CONFLICTS_LEVEL = 11
#: Adds to a loss when the fence of its last home closes.
LOSS_FENCES_LEVEL = 11
#: Adds a swarm's former epochs, and to each backup who has written it.
ANCESTRY_LEVEL = 11
#: Adds the records of the nodes on which slots without a home have their volumes.
SLOT_VOLUMES_LEVEL = 11
#: Adds to a spec whether its mount of Docker's socket leads to the engine or to swarmd.
DOCKER_SOCKET_LEVEL = 11
#: A node sizes a pool that grows by itself, and enlarges any pool on request.
POOL_GROWTH_LEVEL = 11
#: Adds the swap limit and the swappiness of services.
SWAP_LEVEL = 11
#: Any stack or service can be protected, and the leader adds those settings to a spec that lacks
#: them.
STACK_PROTECTION_LEVEL = 11
#: Adds to a spec where its image is, if no registry has it.  A node holds images against prunes.
HELD_IMAGES_LEVEL = 11
#: Adds to a stack the data that an undo has set aside.  A node restores from old copies.
REDO_LEVEL = 11
#: A manager changes the keys of the backups, and plans a protection without asking the repository.
BACKUP_KEYS_LEVEL = 11
#: Adds to the cluster which repositories of backups the leader cannot open.
REPOSITORY_PROBES_LEVEL = 11
#: If several nodes hold a floating address, only one of them runs its program.
ONE_CLAIMANT_LEVEL = 11
#: Adds to a task's status the engine's warnings about its container.
ENGINE_WARNINGS_LEVEL = 11
#: Adds optional dependencies.
OPTIONAL_DEPENDENCIES_LEVEL = 11
#: A node gives a container its domain name.
DOMAIN_NAME_LEVEL = 11
#: A node empties the subpaths that a dump covers, before it loads the dump.
DUMPED_PARTS_LEVEL = 11
#: The leader chooses the homes of a project's data.
HOME_CHOICE_LEVEL = 11
#: Everything that version 0.7 adds.
LEVEL_0_7 = 12
