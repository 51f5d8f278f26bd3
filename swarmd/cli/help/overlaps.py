"""The commands whose purposes overlap, and when to use which.

The help of each such command shows its whole group, and so does docs/reference/commands.md.
"""

from collections.abc import Mapping

#: For each heading, the commands and what they are for.  A command is given as the words after
#: `swarmd`, with a flag if only that flag overlaps.
OVERLAPS: Mapping[str, Mapping[str, str]] = {
    "Ways to deploy": {
        "up": "For a Compose project, with its builds, files and data. If in doubt, use this",
        "stack deploy": "For a stack file that was written for `docker stack deploy`",
        "app install": "For a ready-made app, if you have no files of your own",
    },
    "Ways to preview": {
        "up --dry-run": "To see what `up` would change",
        "stack plan": "To see what `stack deploy` would change",
        "stack check": "To see which keys of a stack file take effect",
        "whatif": "To see where tasks would run if a node went down or a service grew",
    },
    "Ways to go back": {
        "stack rollback": "For a whole project or stack. Its data goes back only with --with-data",
        "service rollback": "For one service, after an update that has ended",
        "service abort": "For one service, while its update or canary is under way",
    },
    "Ways to save": {
        "protect": "To set up mirrors and regular backups for a project. If in doubt, use this",
        "service update --backup": "To give one service a schedule of backups",
        "volume backup": "To back up a service's data once, now",
        "backup": "To write the swarm's services, secrets and keys to a file, without any volume",
    },
    "Ways to restore": {
        "volume restore": "If the swarm works, but a service's data is lost or damaged",
        "recover": "If half of the managers or more are lost for good, but one is left",
        "restore": "If no manager is left, and you have a backup",
    },
    "Ways to diagnose": {
        "status": "To see what is wrong now, and what to do. Start here",
        "service explain": "To learn why one service does not run",
        "task explain": "To learn why one task is on its node, and what happened before it",
        "doctor": "To probe the hosts and their network, even if the swarm does not answer",
    },
    "Ways to read logs": {
        "logs": "For the Compose project in this folder, since its last update",
        "stack logs": "For any project or stack by its name, with earlier versions",
        "service logs": "For one service or task",
        "route logs": "For the HTTP requests that have failed",
        "node logs": "For swarmd itself",
    },
    "Ways to connect": {
        "remote": "To let `swarmd` on this machine reach swarms by name",
        "context": "To let your own `docker` command see the swarm",
        "front": "To let all users and containers of a node see the swarm on Docker's socket",
        "user context": "To give another person's `docker` command access, with a user's rights",
    },
    "Meanings of config": {
        "config": "To print the merged files of a Compose project, as `up` reads them",
        "stack config": "To print merged stack files, as `stack deploy` reads them",
        "config ls": "To list the swarm's configs, which are files that it stores for services",
    },
}


def find_overlaps(path: str) -> dict[str, Mapping[str, str]]:
    """Return the groups of a command, by heading.  `path` has the words after `swarmd`."""
    return {
        heading: uses
        for heading, uses in OVERLAPS.items()
        if any(words.partition(" --")[0] == path for words in uses)
    }
