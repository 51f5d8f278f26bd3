"""The headings under which help lists commands and flags, the common ones first.

Each table is keyed by the words after `swarmd`.  A heading lists its entries in order, and `route*`
stands for all that begin with "route".  The first match wins, and the rest go under "Other".
"""

from collections.abc import Mapping

COMMAND_HEADINGS: Mapping[str, Mapping[str, str]] = {
    "": {
        "Common commands": "up ps logs exec status protect down",
        "Projects and tasks": "app run start stop restart pull forward cp top stats",
        "Swarm objects": "node service stack route volume secret config network task",
        "Monitoring": "doctor history console notify whatif",
        "Administration": "swarm user token registry rebalance backup restore recover",
        "Setup": "daemon remote context front import package completion version",
    },
    "node": {
        "Common commands": "add ls ps inspect logs update rm",
        "Maintenance": "drain upgrade reboot vacate readmit",
        "Roles": "promote demote",
    },
    "service": {
        "Common commands": "create ls ps logs explain inspect update scale rm",
        "Updates and canaries": "rollback pause resume promote abort",
        "Jobs": "run runs",
    },
    "stack": {
        "Common commands": "deploy ls ps services logs rm",
        "Changes": "plan history diff rollback",
        "Files": "check config schema",
    },
    "swarm": {
        "Common commands": "init join join-token update leave hand-back",
        "Certificates and keys": "ca unlock unlock-key",
    },
    "volume": {
        "Common commands": "ls ps backup backups restore move cancel",
        "Copying files": "import export",
    },
}

_PROJECT = "file project-name project-directory env-file profile"
_APP = {
    "Common options": "domain set override allow catalogue dry-run show-values",
    "Images and data": "pull node abandon-data keep-files overwrite-files ignore-node",
    "Waiting": "detach timeout",
}
_SERVICE = {
    "Common options": (
        "name image args replicas mode publish* route env* mount* network* secret* config* "
        "constraint* label* force rollback detach quiet dry-run json show-values"
    ),
    "Health checks": "ready live health-* no-healthcheck port-wait start-deadline",
    "Resources": "limit-* memory-swap* reserve-* generic-resource* ulimit* oom-score-adj",
    "HTTP routes": "route-*",
    "Updates": "update-* min-running progress-deadline answer-check canary*",
    "Rollbacks": "rollback-*",
    "Starting and stopping": "depends-on restart-* stop-*",
    "Placement": (
        "placement-pref* replicas-max-per-node prefer strategy priority tolerate rebalance"
    ),
    "Persistent data": "sticky ordered shared-home mirror failover-* move-after",
    "Backups": "backup* restore-command dump-covers",
    "Jobs": "schedule time-zone concurrency catch-up time-limit max-concurrent one-shot",
    "Autoscaling": "autoscale min max timetable scale-* prometheus",
    "Images": "with-registry-auth no-resolve-image pull-policy pre-pull share-image prune-images follow-image follow-image-action",
    "Container": "entrypoint workdir hostname init tty container-label* log-*",
    "Privileges": "user group* read-only cap-* sysctl* api docker-socket",
    "Networking": "endpoint-mode port-map named-ports ipv6 early-names host* dns*",
}
_SWARM = {
    "Common options": "advertise-addr acme-email backup-to backup-secret floating-*",
    "Networking": "listen-addr data-path-* default-addr-* encrypt-data",
    "HTTP routes": "trusted-proxies proxy-protocol max-header-size traefik-labels",
    "Certificates of routes": "acme-*",
    "Remote API": "api-listen api-*",
    "Managers": "managers manager-grace autolock max-snapshots snapshot-interval",
    "Nodes": "availability dispatcher-heartbeat cert-expiry external-ca",
}

OPTION_HEADINGS: Mapping[str, Mapping[str, str]] = {
    "": {"Global options": "host swarm version help", "Project options": _PROJECT},
    "up": {
        "Common options": "dry-run detach message remove-orphans force-recreate no-deps scale verbose show-values",
        "Project options": _PROJECT,
        "Images": "build no-build pull with-registry-auth quiet-*",
        "Git": "git* follow-* env-secret grant",
        "Nodes and data": "node take-over replace keep-files overwrite-files ignore-node ttl",
        "Waiting": "timeout wait*",
    },
    "run": {
        "Common options": "rm env* volume no-deps detach name dry-run",
        "Container": "entrypoint user workdir label cap-*",
        "Networking": "publish service-ports use-aliases",
        "Images": "build pull",
        "Input and output": "interactive tty no-tty quiet*",
    },
    "app install": _APP,
    "app upgrade": _APP,
    "network create": {
        "Common options": "driver attachable internal opt label",
        "Addresses": "subnet gateway aux-address ip*",
    },
    "service create": _SERVICE,
    "service update": _SERVICE,
    "swarm init": _SWARM,
    "swarm update": _SWARM,
}
