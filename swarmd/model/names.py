"""The rules for names of services, secrets, configs, images and stacks, and generated names."""

import re
from collections.abc import Iterable
from typing import NamedTuple
lazy import hashlib

#: The label that names the stack of each object that `stack deploy` creates.
NAMESPACE_LABEL = "com.docker.stack.namespace"
#: The option by which a user chooses a network's VNI.
VXLAN_IDS = "com.docker.network.driver.overlay.vxlanid_list"
#: The label of the config with an app's parameters.  Like the app's data, it outlives the stack.
APP_RECORD_LABEL = "io.swarmd.app"
#: The image as the stack's file names it.
STACK_IMAGE_LABEL = "com.docker.stack.image"
#: Networks that every engine has.  A container in one gets no address from the swarm, and no alias.
PREDEFINED_NETWORKS = ("bridge", "host", "none", "default")
#: The status message of a node that has left the swarm.
LEFT_MESSAGE = "node left the swarm"
#: The protocols of published ports.
PROTOCOLS = ("tcp", "udp", "sctp")

#: Swarmkit's rule for names that end up in DNS, without its nested repetition.
_DNS_NAME = re.compile(r"[a-zA-Z0-9](?:[-_a-zA-Z0-9]*[a-zA-Z0-9])?")
MAX_DNS_NAME = 63
#: Swarmkit's rule for the names of secrets and configs.
_PAYLOAD_NAME = re.compile(r"[a-zA-Z0-9](?:[-_.a-zA-Z0-9]*[a-zA-Z0-9])?")
_MAX_PAYLOAD_NAME = 64

_COMPONENT = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_IMAGE = re.compile(
    r"(?:(?:[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?|\[[a-fA-F0-9:]+\])(?::[0-9]+)?/)?"
    rf"(?P<last>{_COMPONENT}(?:/{_COMPONENT})*)"
    r"(?::[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?"
    r"(?:@(?:sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128}))?"
)
_IMAGE_ID = re.compile(r"[a-f0-9]{64}")
#: The prefix of the images that clients build.  No registry can have this host (RFC 2606).
BUILT = "swarmd.invalid/"
_BUILT_NAME = re.compile(rf"({re.escape(BUILT)}[^/]+/)[^/:]+:([a-z0-9]+)-([0-9a-f]{{64}})")
#: The longest image reference that is parsed, including its host, path, tag and digest.
MAX_IMAGE = 1024
#: The longest path of an image, including an implied `library/`.
_MAX_IMAGE_PATH = 255

_DOCKER_HUB = ("docker.io", "index.docker.io")

#: The words are split from a string, which reads better than a hundred quoted lines.
_ADJECTIVES = (  # noqa: SIM905
    "admiring agitated amazing bold brave busy charming clever compassionate confident cool dazzling "
    "determined dreamy eager ecstatic elegant eloquent epic exciting fervent festive focused friendly "
    "frosty funny gallant gifted goofy gracious great happy hopeful hungry infallible inspiring "
    "intelligent jolly jovial keen kind laughing loving lucid magical modest musing mystifying "
    "naughty nice nifty nostalgic objective optimistic peaceful pensive practical priceless quirky "
    "quizzical relaxed reverent romantic serene sharp silly sleepy stoic strange sweet tender thirsty "
    "trusting unruffled upbeat vibrant vigilant vigorous wizardly wonderful xenodochial youthful "
    "zealous zen"
).split()
_SURNAMES = (  # noqa: SIM905
    "allen archimedes austin babbage banach bartik bell bohr borg brattain brown cannon carson cerf "
    "chandrasekhar clarke curie darwin davinci dijkstra dirac edison einstein elion engelbart euclid "
    "euler faraday fermat fermi feynman franklin galileo gates goldberg goldstine goodall haibt "
    "hamilton hawking heisenberg hermann hodgkin hoover hopper hypatia jackson jang jepsen joliot "
    "kalam kare keller kepler khorana kilby knuth kowalevski lalande lamarr lamport leakey leavitt "
    "liskov lovelace lumiere mayer mccarthy mclean meitner mendel moore morse newton nobel noether "
    "panini pare pasteur payne perlman pike poincare ptolemy raman ride ritchie rosalind saha sammet "
    "shannon shaw shockley sinoussi snyder stallman swartz swirles tesla thompson torvalds turing "
    "varahamihira visvesvaraya volhard wescoff wiles williams wilson wing wozniak wright yalow yonath"
).split()


def dns_name_problem(text: str) -> str:
    """Return Docker's error text if a service's or network's name is invalid, or else ""."""
    if _DNS_NAME.fullmatch(text) is None:
        return "name must be valid as a DNS name component"
    return "" if len(text) <= MAX_DNS_NAME else "name must be 63 characters or fewer"


def payload_name_problem(text: str) -> str:
    """Return Docker's error text if a secret's or config's name is invalid, or else ""."""
    if len(text) <= _MAX_PAYLOAD_NAME and _PAYLOAD_NAME.fullmatch(text):
        return ""
    return (
        "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character "
        "must be [a-zA-Z0-9]"
    )


def is_image(text: str) -> bool:
    """Whether `text` is a reference to an image: `host:port/path:tag@digest`."""
    if len(text) > MAX_IMAGE or _IMAGE_ID.fullmatch(text):
        return False
    match = _IMAGE.fullmatch(text)
    if match is None:
        return False
    name = text[: match.end("last")]
    _, slash, path = name.partition("/")
    if not _has_host(text):
        path = name if slash else f"library/{name}"
    return len(path) <= _MAX_IMAGE_PATH


def familiar_image(text: str) -> str:
    """Return the short form of an image reference, without Docker Hub's host and `library/`."""
    host, slash, path = text.partition("/")
    if slash and host in _DOCKER_HUB:
        text = path
    without_library = text.removeprefix("library/")
    is_official = "/" not in without_library
    return without_library if is_official else text


def tagged_image(text: str) -> str:
    """Return the short form of an image reference, with ":latest" if it has no tag or digest."""
    image = familiar_image(text).removesuffix("@")
    if not image or "@" in image or _has_tag(image):
        return image
    return f"{image}:latest"


def _has_tag(name: str) -> bool:
    """Whether a reference without a digest has a tag.  The colon of a port does not count."""
    last_component = name.rpartition("/")[2]
    return ":" in last_component


def _strip_digest(image: str) -> str:
    return image.partition("@")[0]


def is_mutable(image: str) -> bool:
    """Whether the reference is a tag, which can later point to another image."""
    return "@" not in image and not image.startswith(("sha256:", BUILT))


def tag_of(image: str) -> str:
    """Return the reference without its digest, such as `app:1`, or "" if it names no tag."""
    name, _, digest = image.partition("@")
    if not is_mutable(name):
        return ""
    if _has_tag(name):
        return name
    return "" if digest else f"{name}:latest"


def is_stack_pattern(text: str) -> bool:
    """Whether the text stands for many stacks, as `pr-*` does."""
    return text.endswith("*") and _is_plain_stack(text[:-1])


def match_stack(scopes: Iterable[str], stack: str) -> str:
    """Return the first of these names and patterns that covers the stack, or "" if none does."""
    for scope in scopes:
        if scope == stack:
            return scope
        if is_stack_pattern(scope) and stack.startswith(scope[:-1]) and _is_plain_stack(stack):
            return scope
    return ""


def _is_plain_stack(name: str) -> bool:
    """Whether a pattern can cover the name.

    Underscores are excluded, because the stacks `pr-1` and `pr-1_x` could both have a volume
    `pr-1_x_data`.
    """
    return len(name) <= MAX_DNS_NAME and bool(re.fullmatch("[a-zA-Z0-9][-a-zA-Z0-9]*", name))


def find_scope_problem(scope: str) -> str:
    """Return why the text is neither a stack's name nor a pattern, or "" if it is valid."""
    if "*" not in scope:
        return dns_name_problem(scope) or ""
    if is_stack_pattern(scope):
        return ""
    return "a pattern has letters, digits or hyphens and then one *, such as pr-*"


def built_prefix(stack: str) -> str:
    """Return the prefix of a stack's built images, which no other stack shares."""
    is_plain = "." not in stack and re.fullmatch(_COMPONENT, stack)
    path_component = stack if is_plain else f"hex.{stack.encode().hex()}"
    return f"{BUILT}{path_component}/"


#: The placeholder for the digest of an image that is planned but not built yet.
NOT_BUILT = "0" * 64


def built_name(stack: str, service: str, architecture: str, digest: str) -> str:
    """Return the name of a built image whose config has this digest."""
    repository = "-".join(re.findall("[a-z0-9]+", service.lower())) or "image"
    return f"{built_prefix(stack)}{repository}:{architecture}-{digest.removeprefix('sha256:')}"


class Built(NamedTuple):
    """The parts of a built image's name."""

    prefix: str
    architecture: str
    #: the digest of the image's config, which lists the digests of the layers
    digest: str


def built_parts(image: str) -> Built | None:
    """Split the name of a built image into its parts.  Return None for any other image."""
    match = _BUILT_NAME.fullmatch(image)
    if not (match and is_image(image)):
        return None
    prefix, architecture, digits = match.groups()
    return Built(prefix, architecture, f"sha256:{digits}")


def registry_of(image: str) -> str:
    """Return the host of the registry that an image comes from."""
    host, _, _ = image.partition("/")
    return host if _has_host(image) and host not in _DOCKER_HUB else _DOCKER_HUB[0]


def _has_host(image: str) -> bool:
    """Whether the image begins with a registry, as `host:port/` or `Host/` but not `user/`."""
    host, slash, _ = image.partition("/")
    if not slash:
        return False
    has_capitals = host != host.lower()  # a path is always in lower case
    return "." in host or ":" in host or host == "localhost" or has_capitals


def invented_name(seed: str, attempt: int) -> str:
    """Derive a name `adjective_surname` from the seed.  Each attempt gives another name."""
    digest = hashlib.sha256(f"name\0{seed}\0{attempt}".encode()).digest()
    first = int.from_bytes(digest[:8], "big")
    second = int.from_bytes(digest[8:16], "big")
    return f"{_ADJECTIVES[first % len(_ADJECTIVES)]}_{_SURNAMES[second % len(_SURNAMES)]}"


def short_image(image: str) -> str:
    """Strip an image of its registry, path and digest, which leaves a name such as `shop:4`.

    A built image or an image id keeps twelve digits of its digest.
    """
    digits = image.removeprefix("sha256:")
    if image.startswith("sha256:") and _IMAGE_ID.fullmatch(digits):
        return f"sha256:{digits[:12]}"
    if built := _BUILT_NAME.fullmatch(image):
        prefix, _, digest = built.groups()
        service, _, _ = image.removeprefix(prefix).partition(":")
        return f"{service}:{digest[:12]}"
    return _get_name_and_tag(image)


def _get_name_and_tag(image: str) -> str:
    return _strip_digest(image).rpartition("/")[2]


def image_basename(image: str) -> str:
    """Strip an image of its registry, path, tag and digest, leaving a name such as `redis`."""
    name, _, _ = _get_name_and_tag(image).partition(":")
    return name


def shorten_built_images(text: str) -> str:
    """Shorten each built image in the text to its service's name and twelve digits."""
    return _BUILT_NAME.sub(lambda match: short_image(match[0]), text)


_REFUSED = re.compile(
    r"no basic auth credentials|unauthorized|authentication required|authorization failed"
    r"|(?<!permission )\bdenied\b",
    re.IGNORECASE,
)


def is_refused_login(error: str, image: str) -> bool:
    """Whether a pull that failed with this error might succeed with another login.

    "Not found" counts too, because some registries hide the images that a login may not read.
    """
    text = error.replace(_strip_digest(image), "")  # the image's name may contain such a word
    return bool(
        _REFUSED.search(text) or re.search("forbidden|not found|unknown", text, re.IGNORECASE)
    )


def login_advice(error: str, image: str, *, has_login: bool, of_swarm: str = "") -> str:
    """Return advice for the error of a pull or a look-up, or "" if a login would not help.

    Many registries give the same answer for an image that does not exist.  `of_swarm` is the scope
    of the swarm's login that covers the image.
    """
    if not _REFUSED.search(error.replace(_strip_digest(image), "")):
        return ""
    if of_swarm:
        return (
            f"If the image's name is right, the swarm's login for {of_swarm} may be out of date: "
            "see `swarmd registry ls`, and run `swarmd registry login` again."
        )
    registry = registry_of(image)
    doubt = "the login may be missing or out of date" if has_login else "it needs a login"
    again = " again" if has_login else ""
    return (
        f"If the image's name is right, {doubt}: run `docker login {registry}`, "
        f"then deploy or update{again} with --with-registry-auth."
    )
