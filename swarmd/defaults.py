"""Default values.  Imports nothing, so that the command line starts quickly."""

API_HOST = "unix:///run/swarmd.sock"
ENGINE_HOST = "unix:///var/run/docker.sock"

#: Names the user on whose behalf a client acts.
USER_HEADER = "x-swarmd-user"
#: Requests with the same value form one revision of their stack.
DEPLOYMENT_HEADER = "x-swarmd-deployment"
#: In the answer to a ping: the feature level of the daemon.
LEVEL_HEADER = "swarmd-feature-level"
#: In a refusal: its `errors.ErrorCode`.  The body stays as Docker has it.
ERROR_CODE_HEADER = "swarmd-error-code"
#: In a refusal: the grants that would allow the request, one on each line, percent-encoded.
MISSING_GRANTS_HEADER = "swarmd-missing-grants"
#: The maximum length of a deployment's message.
MESSAGE_CHARS = 200

#: TCP port for calls between nodes.
NODE_PORT = 2377
LISTEN_ADDRESS = f"0.0.0.0:{NODE_PORT}"
#: UDP port of overlay networks.
VXLAN_PORT = 4789
#: UDP port of encrypted overlay networks.
TUNNEL_PORT = 51820

# ---- Docker's defaults for a service; durations in nanoseconds (swarmkit api/defaults/service.go)

#: The time between the stop signal and the kill.
STOP_GRACE = 10 * 10**9
RESTART_DELAY = 5 * 10**9
UPDATE_MONITOR = 5 * 10**9
UPDATE_PARALLELISM = 1

# ---- Other values

#: Names a user whose rights apply to a request on the socket, instead of root's.
AS_HEADER = "x-swarmd-as"
#: Where the follower of a git branch finds the API, inside its sandbox.
FOLLOWER_SOCKET = "/run/swarmd-follower.sock"
#: The first words of a warning in `docker info`.  `swarm update` finds the warning by them.
API_PROBLEM = "the remote API does not follow its settings on this manager"
#: The key of the problem that lasts until all pairs of nodes encrypt that are to.
ENCRYPTION_PROBLEM = "encryption"
#: The size limit for the headers of a request or a response on an HTTP route.
MAX_HEADER_BYTES = 32 * 1024
