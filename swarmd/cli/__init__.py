"""The command line: `swarmd` speaks Docker's HTTP API and prints what the docker CLI prints.

    main        the table of commands, imported lazily, and the one place for failures
    command     click with pflag's rules: flags with values, exit codes 125 and 1
    client      HTTP/1.1 over a unix or TCP socket; plain JSON in and out

    config · network · network_members · node · secret · service · service_create · service_logs · stack ·
    stack_deploy · stack_config · swarm · swarm_ca · swarm_lock · daemon · background
                a module for each noun, or for a large subcommand
    doctor      diagnoses a host or the swarm
    front front_units    make the docker command see the swarm without -H
    history           who changed what, and what the leader decided
    backup_client     answers `cli.commands.whatif` from a backup file
    explain whatif    why a service does not run · where tasks would be after changes
    planned dry_run differences    what a command would do, asked with writes that are only planned
    console console_run user    the web console, and its accounts
    importing   writes a stack file from the definitions of another orchestrator
    leadership  transfers leadership
    rebalance   spreads running tasks evenly
    service_run runs a job now
    stats       the usage of all services on all nodes
    passed      commands that the docker command carries out on swarmd's socket
    backup recover    backup and restore · recovery from a lost majority
    completion  scripts for shells, and what they ask for at the tab key
    files       the bytes of files that a user names
    stack_files stack files, with the .env and env_files beside them
    stack_history stack_revision   read and restore the revisions of a stack; make a new one
    leave_plan  the dry run of `swarm leave`
    stack_wait  waits for a deployment, and reports its end
    stack_check reports how each key is handled

Pure, with table-driven tests:

    parse parse_port parse_mount    values of flags to values of the API
    service_flags service_spec service_update    flags to specs
    ipam        the addresses of a new network
    progress    snapshot of a service → lines and a verdict    (wait: the loop around it)
    output      tables, natural order, ages and sizes
    template listing rows    --format and -q
    go_types go_values    what the templates of `inspect` see: the API's JSON as Go's types
    tasks inspecting pretty pretty_templates    what several nouns print alike
    suggesting completing    what a mistyped word may mean · what may follow on an unfinished line
    payload_commands    what `cli.commands.secret` and `config` have in common
    payload             how services name secrets and configs
    removing            what all `rm` have in common
    registry swarm_flags    digests and credentials · flags that the swarm commands share

This package handles the API's JSON as plain dicts.  It never imports asyncio, aiohttp, msgspec or
the docker SDK in a client command, to keep start-up fast.
"""
