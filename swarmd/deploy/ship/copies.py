"""Has the swarm make the spare copies of shipped images, once their tasks have started."""

import threading
from collections.abc import Callable

from swarmd.client.http import Client, Json, path
from swarmd.client.progress import report_progress
from swarmd.deploy.long_calls import post_with_retry
from swarmd.deploy.messages import Messages
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.printable import one_line


class PendingCopies:
    """The images of a stack that only one manager has so far.

    Starting tasks fetch these images from that manager, and spare copies would compete with them
    for its bandwidth.  So the tasks get a *head start*: the copying begins only when the caller
    calls `end_head_start` or `wait`.  If a rollout takes long, or the command ends without calling
    `wait`, the leader makes the copies.
    """

    def __init__(self, client: Client, stack: str) -> None:
        self._client = client
        self._stack = stack
        #: The name of each service's image.
        self._images: dict[str, str] = {}
        #: The manager's answer to the request to copy each service's image.
        self._answers: dict[str, Json] = {}
        self._may_copy = threading.Event()
        self._thread = threading.Thread(target=self._copy_all, daemon=True)

    def add(self, service: str, image: str) -> None:
        """Add an image.  Call this before `start`."""
        self._images[service] = image

    def start(self) -> None:
        """Start the thread that copies the images once the tasks' head start has ended.

        It copies one image at a time, so that shared layers are sent only once.
        """
        if self._images:
            self._thread.start()

    def end_head_start(self) -> None:
        """Make the copies now."""
        self._may_copy.set()

    def leave_to_leader(self) -> None:
        """Make no copies, and let `wait` return at once.  Call it before the head start ends."""
        self._images = {}
        self.end_head_start()

    def wait(self, messages: Messages) -> None:
        """Wait for the copies, and tell the user which nodes have them.

        Raises PreconditionError if no node is known to have one of the images.
        """
        if not self._images:
            return
        self.end_head_start()
        with report_progress(messages.progress, "copying images to further nodes"):
            self._thread.join()
        for service in self._images:
            answer = self._answers[service]
            if not answer["Nodes"]:
                raise PreconditionError(
                    f"{service} is deployed, but its image may have no further copies: "
                    f"{'; '.join(answer['Problems'])}\nRun the command again to make them"
                )
            nodes = ", ".join(answer["Nodes"])
            messages.progress(one_line(f"The image of {service} is kept on {nodes}"))
            warn_of_missing_copies(service, answer, messages.warn)

    def _copy_all(self) -> None:
        self._may_copy.wait()
        target = path("swarmd", "stacks", self._stack, "images")
        for service, image in self._images.items():
            query = {"name": image, "only": "copy"}
            try:
                answer = post_with_retry(self._client, target, None, query)
            except (SwarmError, OSError) as error:
                answer = {"Nodes": [], "Problems": str(error).splitlines()[:1]}
            assert isinstance(answer, dict)
            self._answers[service] = answer


def warn_of_missing_copies(service: str, answer: Json, warn: Callable[[str], None]) -> None:
    """Name each node that should keep the service's image, and could not copy it."""
    for problem in answer["Problems"]:
        warn(one_line(f"The image of {service} has too few copies: {problem}"))
    if answer["Problems"]:
        warn("That does not stop the deployment. The leader keeps trying to make the copies")
