"""The command line: `swarmd` speaks Docker's HTTP API and prints what the docker CLI prints.

Its invariant is that a command reaches the swarm that the user chose, and exits with 0 only if it
did what was asked.  `swarm_choice` picks the swarm, and `advice` keeps suggested commands on it.
Commands raise errors, and `main` turns them into a message and an exit status.

    main          holds the table of commands, imports them lazily, and reports all failures
    command       makes click parse flags, and choose exit codes, as the docker CLI does
    collector     delays garbage collection, so that commands start faster
    swarm_choice  decides which swarm a command goes to
    advice        makes suggested commands name that swarm
    suggestions   suggests what a mistyped word may mean
    completer     computes the shell's completions for an unfinished command line
    registry      reads the credentials of `docker login`
    board         redraws lines of progress in place
    wait          waits until a service runs
    warning_log   prints each warning of an engine once during a wait
    remove        holds what all `rm` commands have in common

    bundle/    the archive for a bug report
    commands/  a module or folder for each command
    flags/     parses the values of flags
    format/    tables, templates and progress
    help/      headings and examples of `--help`
    plan/      dry runs

Its HTTP client is in `swarmd.client`, and the steps of a deployment are in `swarmd.deploy`.
This package handles the API's JSON as plain dicts.  It never imports asyncio, aiohttp, msgspec or
the docker SDK in a client command, to keep start-up fast.
"""
