"""The calls between nodes: their names, and who may make them."""

from collections.abc import Mapping

from swarmd.ca.authorize import Access

#: The first frame of a connection, which says what the connection is for.
RPC = b"rpc"
RAFT = b"raft"
API = b"api"
VOLUME = b"volume"
ARCHIVE = b"archive"
SNAPSHOT = b"snapshot"

#: The names of the calls.  "A → B" in a comment means that the request is A and the answer B.
ROOT = "ca.root"
JOIN = "ca.join"
MEET = "ca.meet"
RENEW = "ca.renew"
LOCK = "ca.lock"
MANAGERS = "dispatcher.managers"
SESSION = "dispatcher.session"
HEARTBEAT = "dispatcher.heartbeat"
GOODBYE = "dispatcher.goodbye"
DESCRIBE = "dispatcher.describe"
ASSIGNMENTS = "dispatcher.assignments"
PAYLOAD = "dispatcher.payload"
REPORT = "dispatcher.report"
ATTACH = "dispatcher.attach"
CONTAINERS = "dispatcher.containers"
LOG_SUBSCRIPTIONS = "dispatcher.log_subscriptions"
PUBLISH_LOGS = "dispatcher.publish_logs"
DATA_PLANE = "dispatcher.data_plane"
RESUME_PLANE = "dispatcher.resume_plane"
POST_MAILBOX = "mailbox.post"
POLL_MAILBOX = "mailbox.poll"
WAKE = "autoscaler.wake"
PRE_PULL = "images.pull"
COPY_IMAGE = "images.copy"
PRE_PULL_NODES = "images.pull_nodes"
FIND_IMAGE = "images.find"
OFFER_IMAGE = "images.offer"
SEND_IMAGE = "images.send"
NEEDED_IMAGES = "images.needed"
LIST_BUILT = "images.built"
#: Pull → NodeImage.  It pulls an image as its policy says, and reports what the node then has.
ENSURE_IMAGE = "images.ensure"
KEEP_BUILT = "images.keep"
#: A list of Pull → whether the node has each image.  The node protects those from prunes.
HOLD_IMAGES = "images.hold"
SEND_LAYERS = "images.layers"
SEND_FOLDER = "artifacts.send-folder"
RESTORE_FOLDER = "artifacts.restore-folder"
RESTORE_IMAGE = "artifacts.restore-image"
ORDER = "volumes.order"
REPORT_OPERATION = "volumes.report"
REPORT_ROUND = "volumes.round"
#: ImageReport → an Order with the images of a mirror.
REPORT_IMAGES = "volumes.images"
REPORT_STAMPS = "volumes.stamps"
REPORT_LOST_SAVES = "volumes.lost-saves"
#: The id of a forced leave, or nothing for a forecast → Departure.
DEPART = "volumes.depart"
#: The id of a shutdown → Departure, with the moves to mirrors that it waits for.
EVACUATE = "volumes.evacuate"
#: LeaseRenewal → the nanoseconds of an extension.  Any manager passes it on to the leader.
RENEW_LEASES = "leases.renew"
RELAY_RENEWAL = "leases.relay"
ROUTES = "routes.table"
PROXY = "node.proxy"
SAMPLES = "node.proxy_samples"
#: The ids of the ejected tasks → what each route's clients got since the last call.
TRAFFIC = "node.proxy_traffic"
FAILED_REQUESTS = "node.failed_requests"
CHECK_FLOATING = "node.check_floating"
#: The caller is about to give up the floating address, and wants its open connections relayed.
RELAY_FLOATING = "node.relay_floating"
#: The caller holds the floating address, and asks whether this node does too.
FLOATING_STANDING = "node.floating_standing"
WITHDRAWN = "node.withdrawn"
OPEN_REQUESTS = "node.open_requests"
EXAMINE = "node.examine"
USAGE = "node.usage"
SEARCH_LOGS = "node.search_logs"
VOLUMES = "node.volumes"
SNAPSHOT_SLOTS = "node.snapshot-slots"
WRITERS = "node.writers"
PREPARE_HOST = "node.prepare-host"
REMOVE_VOLUME = "node.remove-volume"
INSPECT_FOLDER = "node.inspect-folder"
RELEASE_VOLUME = "node.release-volume"
NAME_VOLUME = "node.name-volume"
INSTALLATION = "node.installation"
TAKE_OVER = "node.take-over"
#: A project → Site.
COMPOSE_SITE = "node.compose-site"
#: A Handover with the addresses of its senders → Step.
HAND_BACK = "node.hand-back"
INVENTORY = "node.inventory"
SUMMON = "node.summon"
ENLIST = "raft.enlist"
RETIRE = "raft.retire"
CLOCK = "manager.clock"
QUORUM = "manager.quorum"
#: A port → whether the manager finds the caller at that port of the caller's address.
CALL_BACK = "manager.call_back"
FORWARD = "api.forward"
DISCOVER = "api.discover"
#: This is no call, but the permission to open a Raft connection.
STEP = "raft.step"
#: This is no call, but the permission to connect to a node's API.
VISIT = "api.visit"
#: This is no call, but the permission to ask a node for a volume or a snapshot.  The node's session
#: says which ones.
COPY_VOLUME = "volumes.copy"
#: This is no call, but the permission to send or fetch the archive of an import or export.
COPY_ARCHIVE = "volumes.archive"
#: This is no call, but the permission that a node needs to be told the leader's address.
FOUND = "node.found"

RULES: Mapping[str, Access] = {
    ROOT: Access.ANYBODY,
    JOIN: Access.ANYBODY,
    MEET: Access.ANYBODY,
    RENEW: Access.RETURNING,
    LOCK: Access.MANAGERS,
    MANAGERS: Access.RETURNING,
    SESSION: Access.NODES,
    HEARTBEAT: Access.NODES,
    GOODBYE: Access.NODES,
    RENEW_LEASES: Access.NODES,
    RELAY_RENEWAL: Access.MANAGERS,
    DESCRIBE: Access.NODES,
    ASSIGNMENTS: Access.NODES,
    PAYLOAD: Access.NODES,
    REPORT: Access.NODES,
    ATTACH: Access.NODES,
    CONTAINERS: Access.NODES,
    LOG_SUBSCRIPTIONS: Access.NODES,
    PUBLISH_LOGS: Access.NODES,
    DATA_PLANE: Access.NODES,
    RESUME_PLANE: Access.NODES,
    POST_MAILBOX: Access.NODES,
    POLL_MAILBOX: Access.NODES,
    WAKE: Access.NODES,
    PRE_PULL: Access.MANAGERS,
    COPY_IMAGE: Access.NODES,
    PRE_PULL_NODES: Access.MANAGERS,
    FIND_IMAGE: Access.NODES,
    OFFER_IMAGE: Access.MANAGERS,
    SEND_IMAGE: Access.NODES,
    NEEDED_IMAGES: Access.NODES,
    LIST_BUILT: Access.MANAGERS,
    ENSURE_IMAGE: Access.MANAGERS,
    KEEP_BUILT: Access.MANAGERS,
    HOLD_IMAGES: Access.MANAGERS,
    SEND_LAYERS: Access.NODES,
    SEND_FOLDER: Access.MANAGERS,
    RESTORE_FOLDER: Access.NODES,
    RESTORE_IMAGE: Access.NODES,
    ORDER: Access.NODES,
    REPORT_OPERATION: Access.NODES,
    REPORT_ROUND: Access.NODES,
    REPORT_IMAGES: Access.NODES,
    REPORT_STAMPS: Access.NODES,
    REPORT_LOST_SAVES: Access.NODES,
    DEPART: Access.NODES,
    EVACUATE: Access.NODES,
    COPY_VOLUME: Access.NODES,
    COPY_ARCHIVE: Access.MANAGERS,
    ROUTES: Access.NODES,
    PROXY: Access.MANAGERS,
    SAMPLES: Access.MANAGERS,
    TRAFFIC: Access.MANAGERS,
    FAILED_REQUESTS: Access.MANAGERS,
    CHECK_FLOATING: Access.MANAGERS,
    RELAY_FLOATING: Access.NODES,
    FLOATING_STANDING: Access.NODES,
    WITHDRAWN: Access.NODES,
    OPEN_REQUESTS: Access.NODES,
    EXAMINE: Access.MANAGERS,
    USAGE: Access.MANAGERS,
    SEARCH_LOGS: Access.MANAGERS,
    VOLUMES: Access.MANAGERS,
    WRITERS: Access.MANAGERS,
    PREPARE_HOST: Access.MANAGERS,
    REMOVE_VOLUME: Access.MANAGERS,
    SNAPSHOT_SLOTS: Access.MANAGERS,
    INSPECT_FOLDER: Access.MANAGERS,
    RELEASE_VOLUME: Access.MANAGERS,
    NAME_VOLUME: Access.MANAGERS,
    INSTALLATION: Access.MANAGERS,
    TAKE_OVER: Access.MANAGERS,
    COMPOSE_SITE: Access.MANAGERS,
    HAND_BACK: Access.MANAGERS,
    INVENTORY: Access.MANAGERS,
    SUMMON: Access.MANAGERS,
    ENLIST: Access.MANAGERS,
    RETIRE: Access.NODES,
    CLOCK: Access.MANAGERS,
    QUORUM: Access.MANAGERS,
    CALL_BACK: Access.NODES,
    FORWARD: Access.MANAGERS,
    DISCOVER: Access.NODES,
    STEP: Access.MANAGERS,
    VISIT: Access.MANAGERS,
    FOUND: Access.RETURNING,
}
