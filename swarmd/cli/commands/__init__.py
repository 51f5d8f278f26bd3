"""The commands of `swarmd`, each in a module or folder.  `cli.main` maps their names to them.

`cli.main` imports a command's module only when it is needed.  To keep `--help` and simple commands
fast, these modules import slow libraries inside the functions that use them.

service/ stack/ swarm/           the command groups of these names
hosts/                           `node add`, `upgrade` and `reboot`, by ssh
swarm_mode/                      the move from Docker's Swarm mode, and back
swarms/                          `remote`, and `status` and `up` for several swarms
daily/                           Compose's daily commands, such as ps, logs and exec
node network config secret user  the smaller command groups of these names
node_logs                        the log of a node's daemon
project                          up and down
_replacing                       asks before `up` replaces a followed branch or an app
up_git                           `up --git`, and `--follow-branch`
app app_catalogue                applications from templates
status notify                    current problems, and notifications about them
registry                         the swarm's logins at registries
token user_context               credentials of the remote API
route                            the HTTP routes
volume                           lists, moves, backups, restores, imports and exports
rebuild                          `restore --from`: a swarm and its volumes from a repository
pipe                             runs the command of a dump, for the daemon
network_members                  `network connect` and `disconnect`
payloads                         what `secret` and `config` have in common
explain history whatif stats     diagnosis: placement, past events, failures and usage
rebalance doctor importing       the commands of these names
backup recover                   backup and restore, and recovery from a lost majority
docker_cli                       commands that the docker CLI carries out on swarmd's socket
_renamed                         refuses a project whose renamed folder would leave its data behind
_old_api                         lets the docker CLI talk to a swarm with an old engine
front front_units                make the docker CLI see the swarm without -H
console console_run              the web console
version                          the versions of the command, the daemon and the engine
package                          builds the package that hosts install
completion                       tab completion in bash, zsh and fish
daemon background                start the daemon, and the helper processes of daemon and console
"""
