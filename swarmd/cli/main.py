"""The `swarmd` command: the tables of its subcommands, and the one place that reports failures.

Imports dominate start-up time.  So each table names its commands without importing them, and no
client command imports asyncio, aiohttp, msgspec or the docker SDK.
"""

import gc
import os
import sys
from typing import NoReturn

import click

from swarmd.cli import collector
from swarmd.cli.advice import address_advice, restore_streams
from swarmd.cli.command import COMPLETION_VARIABLE, LazyGroup, UsageError
from swarmd.cli.flags import project
from swarmd.cli.swarm_choice import HOST_OPTION, SWARM_OPTION, open_session
from swarmd.errors import SwarmError
from swarmd.lib.advice import format_step
from swarmd.lib.printable import in_lines
from swarmd.linux.core_dumps import dump_no_core
lazy from swarmd import __version__
lazy from swarmd.cli.commands.completion import answer
lazy from swarmd.client.files import explained

#: If a user types a subcommand without its group, the groups are suggested in this order.
_GROUPS = {
    "service": ("swarmd.cli.main:service", "Manage Swarm services"),
    "stack": ("swarmd.cli.main:stack", "Manage Swarm stacks"),
    "node": ("swarmd.cli.main:node", "Manage Swarm nodes"),
    "swarm": ("swarmd.cli.main:swarm", "Manage Swarm"),
    "secret": ("swarmd.cli.main:secret", "Manage Swarm secrets"),
    "config": ("swarmd.cli.main:config", "Manage Swarm configs"),
    "network": ("swarmd.cli.main:network", "Manage networks"),
    "volume": ("swarmd.cli.main:volume", "Move, back up and restore volumes"),
    "app": ("swarmd.cli.commands.app_catalogue:app", "Install applications from templates"),
    "route": ("swarmd.cli.main:route", "Show HTTP routes"),
    "task": ("swarmd.cli.main:task", "Examine Swarm tasks"),
    "user": ("swarmd.cli.main:user", "Manage users"),
    "token": ("swarmd.cli.main:token", "Manage tokens of the remote API"),
    "up": ("swarmd.cli.commands.project:up", "Deploy a Compose project, with its files and data"),
    "pull": ("swarmd.cli.commands.project:pull", "Pull the images of a Compose project"),
    "protect": (
        "swarmd.cli.commands.volume.protect:protect",
        "Mirror and back up a stack or a service",
    ),
    "down": ("swarmd.cli.commands.project:down", "Remove a Compose project"),
    "ps": ("swarmd.cli.commands.daily.ps:ps", "List the tasks of a Compose project"),
    "logs": ("swarmd.cli.commands.daily.logs:logs", "Show the output of a Compose project"),
    "run": ("swarmd.cli.commands.daily.run:run", "Run a one-off command with a service's settings"),
    "stop": ("swarmd.cli.commands.daily.stopping:stop", "Stop services of a project"),
    "start": ("swarmd.cli.commands.daily.stopping:start", "Start services of a project"),
    "restart": ("swarmd.cli.commands.daily.stopping:restart", "Restart services of a project"),
    "forward": ("swarmd.cli.commands.daily.forward:forward", "Forward local ports to a service"),
    "registry": ("swarmd.cli.main:registry", "Manage the swarm's logins at registries"),
    "console": ("swarmd.cli.commands.console:console", "Show the swarm in a web browser"),
    "exec": ("swarmd.cli.commands.daily.execute:exec_", "Run a command in a task on any node"),
    "cp": ("swarmd.cli.commands.docker_cli:cp", "Copy files from or to a task"),
    "stats": ("swarmd.cli.commands.docker_cli:stats", "Show live resource usage of tasks"),
    "top": ("swarmd.cli.commands.docker_cli:top", "Show the processes of a task"),
    "remote": ("swarmd.cli.commands.swarms.remote:remote", "Manage the names of swarms"),
    "context": (
        "swarmd.cli.commands.front:context",
        "Make the docker command of this user see the swarm",
    ),
    "front": ("swarmd.cli.main:front", "Make every docker command of this host see the swarm"),
    "status": ("swarmd.cli.commands.status:status", "Show what is wrong, and what changed last"),
    "notify": ("swarmd.cli.main:notify", "Manage notifications of problems"),
    "doctor": ("swarmd.cli.commands.doctor:doctor", "Diagnose problems of this host and the swarm"),
    "history": ("swarmd.cli.commands.history:history", "Show what changed in the swarm, and why"),
    "rebalance": (
        "swarmd.cli.commands.rebalance:rebalance",
        "Spread running tasks evenly over the nodes",
    ),
    "whatif": ("swarmd.cli.commands.whatif:whatif", "Show where tasks would run after changes"),
    "import": (
        "swarmd.cli.commands.importing:import_",
        "Convert from Docker Swarm, Kubernetes or Marathon",
    ),
    "backup": ("swarmd.cli.commands.backup:backup", "Back up the swarm's state to a file"),
    "restore": ("swarmd.cli.commands.backup:restore", "Restore a swarm from a backup"),
    "recover": (
        "swarmd.cli.commands.recover:recover",
        "Recover the swarm on this manager after losing quorum",
    ),
    "package": ("swarmd.cli.commands.package:package", "Build the package that hosts install"),
    "completion": ("swarmd.cli.commands.completion:completion", "Print a shell completion script"),
    "version": ("swarmd.cli.commands.version:version", "Show the versions of swarmd and Docker"),
    "daemon": ("swarmd.cli.commands.daemon:daemon", "Run the daemon beside this machine's engine"),
    "pipe": ("swarmd.cli.commands.pipe:pipe", ""),
    "planner": ("swarmd.cli.commands.background:planner", ""),
    "follower": ("swarmd.cli.commands.background:follower", ""),
    "sender": ("swarmd.cli.commands.background:sender", ""),
    "dns-provider": ("swarmd.cli.commands.background:dns_provider", ""),
    "relay": ("swarmd.cli.commands.background:relay", ""),
    "resolver": ("swarmd.cli.commands.background:resolver", ""),
}

#: In all of these tables, an entry with an empty description is hidden from the help.
swarm = LazyGroup(
    "swarm",
    {
        "ca": ("swarmd.cli.commands.swarm.ca:ca", "Display and rotate the root CA"),
        "hand-back": (
            "swarmd.cli.commands.swarm_mode.hand_back:hand_back",
            "Return to the Docker swarm that was taken over",
        ),
        "init": ("swarmd.cli.commands.swarm.manage:init", "Initialize a swarm"),
        "join": ("swarmd.cli.commands.swarm.manage:join", "Join a swarm as a node and/or manager"),
        "join-token": ("swarmd.cli.commands.swarm.manage:join_token", "Manage join tokens"),
        "leave": ("swarmd.cli.commands.swarm.manage:leave", "Leave the swarm"),
        "reset-time": (
            "swarmd.cli.commands.swarm.reset_time:reset_time",
            "Set the swarm's time to the managers' clocks",
        ),
        "transfer-leadership": (
            "swarmd.cli.commands.swarm.leadership:transfer_leadership",
            "Transfer leadership to another manager",
        ),
        "unlock": ("swarmd.cli.commands.swarm.lock:unlock", "Unlock swarm"),
        "unlock-key": ("swarmd.cli.commands.swarm.lock:unlock_key", "Manage the unlock key"),
        "update": ("swarmd.cli.commands.swarm.manage:update", "Update the swarm"),
    },
    "Manage Swarm",
)

node = LazyGroup(
    "node",
    {
        "add": ("swarmd.cli.commands.hosts.add:add", "Install swarmd on hosts, and join them"),
        "demote": (
            "swarmd.cli.commands.node:demote",
            "Demote one or more nodes from manager in the swarm",
        ),
        "drain": ("swarmd.cli.commands.volume.drain:drain", "Move all tasks off a node"),
        "inspect": (
            "swarmd.cli.commands.node:inspect",
            "Display detailed information on one or more nodes",
        ),
        "list": ("swarmd.cli.commands.node:ls", ""),
        "logs": ("swarmd.cli.commands.node_logs:logs", "Show the log of a node's swarmd"),
        "ls": ("swarmd.cli.commands.node:ls", "List nodes in the swarm"),
        "promote": (
            "swarmd.cli.commands.node:promote",
            "Promote one or more nodes to manager in the swarm",
        ),
        "ps": (
            "swarmd.cli.commands.node:ps",
            "List tasks running on one or more nodes, defaults to current node",
        ),
        "readmit": ("swarmd.cli.commands.node:readmit", "Let a node renew an expired certificate"),
        "reboot": ("swarmd.cli.commands.hosts.rolling:reboot", "Reboot nodes, one at a time"),
        "remove": ("swarmd.cli.commands.node:rm", ""),
        "rm": ("swarmd.cli.commands.node:rm", "Remove one or more nodes from the swarm"),
        "update": ("swarmd.cli.commands.node:update", "Update a node"),
        "upgrade": ("swarmd.cli.commands.hosts.rolling:upgrade", "Upgrade nodes, one at a time"),
        "vacate": ("swarmd.cli.commands.node:vacate", "Stop this node's tasks before a shutdown"),
    },
    "Manage Swarm nodes",
)

service = LazyGroup(
    "service",
    {
        "abort": (
            "swarmd.cli.commands.service.steer:abort",
            "End a canary or an update, and return to the last good version",
        ),
        "create": ("swarmd.cli.commands.service.create:create", "Create a new service"),
        "explain": (
            "swarmd.cli.commands.explain:explain",
            "Explain why a service does not run, and how to fix it",
        ),
        "inspect": (
            "swarmd.cli.commands.service.manage:inspect",
            "Display detailed information on one or more services",
        ),
        "list": ("swarmd.cli.commands.service.manage:ls", ""),
        "logs": ("swarmd.cli.commands.service.logs:logs", "Fetch the logs of a service or task"),
        "ls": ("swarmd.cli.commands.service.manage:ls", "List services"),
        "pause": ("swarmd.cli.commands.service.steer:pause", "Pause an update or rollback"),
        "promote": (
            "swarmd.cli.commands.service.steer:promote",
            "Update all tasks to the canary's version",
        ),
        "ps": ("swarmd.cli.commands.service.manage:ps", "List the tasks of one or more services"),
        "remove": ("swarmd.cli.commands.service.manage:rm", ""),
        "resume": (
            "swarmd.cli.commands.service.steer:resume",
            "Resume a paused update or rollback",
        ),
        "rm": ("swarmd.cli.commands.service.manage:rm", "Remove one or more services"),
        "rollback": (
            "swarmd.cli.commands.service.create:rollback",
            "Revert changes to a service's configuration",
        ),
        "run": ("swarmd.cli.commands.service.run:run", "Run a job now"),
        "runs": ("swarmd.cli.commands.service.run:runs", "List the recent runs of a job"),
        "scale": (
            "swarmd.cli.commands.service.manage:scale",
            "Scale one or multiple replicated services",
        ),
        "update": ("swarmd.cli.commands.service.create:update", "Update a service"),
    },
    "Manage Swarm services",
)

stack = LazyGroup(
    "stack",
    {
        "check": (
            "swarmd.cli.commands.stack.check:check",
            "Show which keys of stack files are taken, moved or left out",
        ),
        "config": ("swarmd.cli.commands.stack.config:config", "Print the merged stack files"),
        "deploy": (
            "swarmd.cli.commands.stack.deploy:deploy",
            "Deploy a new stack or update an existing stack",
        ),
        "diff": ("swarmd.cli.commands.stack.history:diff", "Compare two revisions of a stack"),
        "down": ("swarmd.cli.commands.stack.manage:rm", ""),
        "follow": ("swarmd.cli.commands.stack.follow:follow", "Control the git branch of a stack"),
        "history": ("swarmd.cli.commands.stack.history:history", "List the revisions of a stack"),
        "limit": ("swarmd.cli.commands.stack.limit:limit", "Show or change the quota of a stack"),
        "list": ("swarmd.cli.commands.stack.manage:ls", ""),
        "logs": (
            "swarmd.cli.commands.service.logs:stack_logs",
            "Fetch the logs of a stack's services",
        ),
        "ls": ("swarmd.cli.commands.stack.manage:ls", "List stacks"),
        "plan": ("swarmd.cli.commands.stack.deploy:plan", "Show what a deployment would change"),
        "ps": ("swarmd.cli.commands.stack.manage:ps", "List the tasks in the stack"),
        "remove": ("swarmd.cli.commands.stack.manage:rm", ""),
        "rm": ("swarmd.cli.commands.stack.manage:rm", "Remove one or more stacks"),
        "rollback": (
            "swarmd.cli.commands.stack.history:rollback",
            "Return a stack to an earlier revision",
        ),
        "schema": ("swarmd.cli.commands.stack.schema:schema", "Print a JSON Schema for editors"),
        "services": ("swarmd.cli.commands.stack.manage:services", "List the services in the stack"),
        "ttl": ("swarmd.cli.commands.stack.ttl:ttl", "Change when a stack of `up --ttl` expires"),
        "up": ("swarmd.cli.commands.stack.deploy:deploy", ""),
    },
    "Manage Swarm stacks",
)

secret = LazyGroup(
    "secret",
    {
        "create": (
            "swarmd.cli.commands.secret:create",
            "Create a secret from a file or STDIN as content",
        ),
        "inspect": (
            "swarmd.cli.commands.secret:inspect",
            "Display detailed information on one or more secrets",
        ),
        "list": ("swarmd.cli.commands.secret:ls", ""),
        "ls": ("swarmd.cli.commands.secret:ls", "List secrets"),
        "remove": ("swarmd.cli.commands.secret:rm", ""),
        "reveal": ("swarmd.cli.commands.secret:reveal", "Print the value of a generated secret"),
        "rm": ("swarmd.cli.commands.secret:rm", "Remove one or more secrets"),
        "update": ("swarmd.cli.commands.secret:update", "Give a secret new data"),
    },
    "Manage Swarm secrets",
)

config = LazyGroup(
    "config",
    {
        "create": ("swarmd.cli.commands.config:create", "Create a config from a file or STDIN"),
        "inspect": (
            "swarmd.cli.commands.config:inspect",
            "Display detailed information on one or more configs",
        ),
        "list": ("swarmd.cli.commands.config:ls", ""),
        "ls": ("swarmd.cli.commands.config:ls", "List configs"),
        "remove": ("swarmd.cli.commands.config:rm", ""),
        "rm": ("swarmd.cli.commands.config:rm", "Remove one or more configs"),
        "update": ("swarmd.cli.commands.config:update", "Give a config new data"),
    },
    "Manage Swarm configs",
)
project.add_config_verb(config)

network = LazyGroup(
    "network",
    {
        "connect": (
            "swarmd.cli.commands.network_members:connect",
            "Connect a container to a network",
        ),
        "create": ("swarmd.cli.commands.network:create", "Create a network"),
        "disconnect": (
            "swarmd.cli.commands.network_members:disconnect",
            "Disconnect a container from a network",
        ),
        "inspect": (
            "swarmd.cli.commands.network:inspect",
            "Display detailed information on one or more networks",
        ),
        "list": ("swarmd.cli.commands.network:ls", ""),
        "ls": ("swarmd.cli.commands.network:ls", "List networks"),
        "prune": ("swarmd.cli.commands.network:prune", "Remove all unused networks"),
        "remove": ("swarmd.cli.commands.network:rm", ""),
        "rm": ("swarmd.cli.commands.network:rm", "Remove one or more networks"),
    },
    "Manage networks",
)


task = LazyGroup(
    "task",
    {
        "explain": (
            "swarmd.cli.commands.explain:task",
            "Show why a task is on its node, and its history",
        )
    },
    "Examine Swarm tasks",
)

volume = LazyGroup(
    "volume",
    {
        "accept-loss": (
            "swarmd.cli.commands.volume.operations:accept_loss",
            "Let a slot go on without its lost data",
        ),
        "backup": ("swarmd.cli.commands.volume.operations:backup", "Back up a slot's data now"),
        "backups": ("swarmd.cli.commands.volume.lists:backups", "List the backups of a service"),
        "cancel": ("swarmd.cli.commands.volume.operations:cancel", "End a move, backup or restore"),
        "export": ("swarmd.cli.commands.volume.copy:export", "Write a volume into an archive"),
        "import": (
            "swarmd.cli.commands.volume.copy:import_",
            "Fill a volume from a folder or archive",
        ),
        "list": ("swarmd.cli.commands.volume.lists:ls", ""),
        "ls": ("swarmd.cli.commands.volume.lists:ls", "List the volumes of all nodes"),
        "move": ("swarmd.cli.commands.volume.operations:move", "Move a slot with its volumes"),
        "pool": (
            "swarmd.cli.commands.volume.pool:pool",
            "Manage this host's pool for mirrored volumes",
        ),
        "rm": ("swarmd.cli.commands.volume.remove:rm", "Delete old copies and unused volumes"),
        "ps": (
            "swarmd.cli.commands.volume.lists:ps",
            "List the latest moves, backups and restores",
        ),
        "restore": (
            "swarmd.cli.commands.volume.operations:restore",
            "Restore a slot from a backup",
        ),
        "return": (
            "swarmd.cli.commands.volume.operations:return_",
            "Restart a slot where it has left its data",
        ),
    },
    "Move, back up and restore volumes",
)

route = LazyGroup(
    "route",
    {
        "ca": ("swarmd.cli.commands.route:ca", "Print the certificate of the routes' CA"),
        "list": ("swarmd.cli.commands.route:ls", ""),
        "logs": ("swarmd.cli.commands.route:logs", "Show the last failed requests to a host"),
        "ls": ("swarmd.cli.commands.route:ls", "List the routes, and what is wrong with them"),
    },
    "Show HTTP routes",
)

user = LazyGroup(
    "user",
    {
        "context": (
            "swarmd.cli.commands.user_context:context",
            "Print a docker context for a user",
        ),
        "create": ("swarmd.cli.commands.user:create", "Create a user"),
        "list": ("swarmd.cli.commands.user:ls", ""),
        "ls": ("swarmd.cli.commands.user:ls", "List the users"),
        "remove": ("swarmd.cli.commands.user:rm", ""),
        "rm": ("swarmd.cli.commands.user:rm", "Remove a user"),
        "update": ("swarmd.cli.commands.user:update", "Change a user's rights or password"),
    },
    "Manage users",
)

token = LazyGroup(
    "token",
    {
        "create": ("swarmd.cli.commands.token:create", "Create a token"),
        "list": ("swarmd.cli.commands.token:ls", ""),
        "ls": ("swarmd.cli.commands.token:ls", "List the tokens and client certificates"),
        "remove": ("swarmd.cli.commands.token:rm", ""),
        "rm": ("swarmd.cli.commands.token:rm", "Revoke tokens or client certificates"),
        "update": ("swarmd.cli.commands.token:update", "Change a token's rights"),
    },
    "Manage tokens of the remote API",
)

notify = LazyGroup(
    "notify",
    {
        "add": ("swarmd.cli.commands.notify:add", "Add or change a receiver"),
        "list": ("swarmd.cli.commands.notify:ls", ""),
        "ls": ("swarmd.cli.commands.notify:ls", "List the receivers"),
        "mute": ("swarmd.cli.commands.notify:mute", "Hold back messages for a time"),
        "remove": ("swarmd.cli.commands.notify:rm", ""),
        "rm": ("swarmd.cli.commands.notify:rm", "Remove a receiver"),
        "test": ("swarmd.cli.commands.notify:test", "Send a message to a receiver now"),
        "unmute": ("swarmd.cli.commands.notify:unmute", "End a mute early"),
    },
    "Manage notifications of problems",
)

registry = LazyGroup(
    "registry",
    {
        "list": ("swarmd.cli.commands.registry:ls", ""),
        "login": ("swarmd.cli.commands.registry:login", "Log the swarm in to a registry"),
        "logout": ("swarmd.cli.commands.registry:logout", "Remove a login of the swarm"),
        "ls": ("swarmd.cli.commands.registry:ls", "List the logins of the swarm"),
    },
    "Manage the swarm's logins at registries",
)

front = LazyGroup(
    "front",
    {
        "off": ("swarmd.cli.commands.front:off", "Give Docker's socket back to the engine"),
        "on": ("swarmd.cli.commands.front:on", "Let swarmd answer on Docker's socket"),
    },
    "Make every docker command of this host see the swarm",
)


@click.pass_context
def _start(ctx: click.Context, /, **flags: object) -> None:
    collector.resume()
    ctx.obj = open_session(ctx)
    if ctx.obj.swarm and (names := ctx.params["swarm"]):
        address_advice(",".join(names))
    ctx.obj.project_flags = project.read_flags(ctx, flags)


def _show_version(ctx: click.Context, _: click.Parameter, is_wanted: bool) -> None:
    if is_wanted:
        click.echo(f"swarmd version {__version__}")
        ctx.exit(0)


root = LazyGroup(
    "swarmd",
    _GROUPS,
    "Docker Swarm mode as one daemon beside a stock Docker Engine",
    params=[
        HOST_OPTION,
        SWARM_OPTION,
        *project.OPTIONS,
        click.Option(
            ["-v", "--version"],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=_show_version,
            help="Print version information and quit",
        ),
    ],
    callback=_start,
)


def run(args: list[str]) -> int:
    """Run one command line and return its exit code: 0, 1, or 125 for a flag that is wrong."""
    try:
        # Without `color=True`, click strips terminal sequences from users' data in redirected
        # output.
        result = root.main(args=args, prog_name="swarmd", standalone_mode=False, color=True)
    except UsageError as failure:
        return _report_failure(str(failure), failure.exit_code)
    except click.UsageError as error:
        return _report_failure(error.format_message(), 125)
    except SwarmError as error:
        cause, steps = error.advice
        lines = [line for step in steps for line in format_step(step)]
        return _report_failure("\n  ".join((cause, *lines)), 1)
    except OSError as error:
        return _report_failure(explained(error), 1)
    except KeyboardInterrupt, click.Abort:
        return 130
    finally:
        restore_streams()
    return result if isinstance(result, int) else 0


def main() -> NoReturn:
    """The console script, which a shell runs too when it completes a line."""
    collector.pause()
    dump_no_core()  # many commands hold secrets, passwords or keys
    instruction = os.environ.get(COMPLETION_VARIABLE)
    if instruction:
        sys.exit(answer(root, instruction))
    status = run(sys.argv[1:])
    gc.freeze()  # Otherwise the interpreter collects garbage in all modules before it exits.
    sys.exit(status)


def _report_failure(message: str, exit_code: int) -> int:
    # The message is escaped, because it may quote a stack file or another node.
    click.echo(in_lines(message), err=True)
    return exit_code
