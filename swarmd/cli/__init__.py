"""The command line: `swarmd` speaks Docker's HTTP API and prints what the docker CLI prints.

    main          the table of commands, imported lazily, and the one place for failures
    command       click with pflag's rules: flags with values, exit codes 125 and 1
    collector     paces the garbage collector
    swarm_choice  which swarm a command goes to
    advice  makes suggested commands name that swarm
    suggestions   what a mistyped word may mean
    completer     what may follow on an unfinished line
    registry      the credentials of `docker login`
    board         lines of progress, redrawn in place
    wait          waits until a service runs
    remove        what all `rm` commands have in common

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
