"""Draws a sequence of steps from a seed, runs it on a new swarm, and shrinks one that fails."""

import contextlib
import gc
import hashlib
import io
import itertools
import random
import re
import tempfile
from collections.abc import Mapping, Sequence

import pytest

from swarmd.sim import world
from tests import advice
from tests.sim.commands.guarded import GuardedUser
from tests.sim.commands.plain import PlainUser
from tests.sim.commands.user import InterruptibleTerminal
from tests.unit.daemon.swarm import CALM_RAFT, Swarm

#: With their weights.  `{db}` is the database's present name, and `a|b` is one of the two.
STEPS = {
    "swarmd {up}": 4,
    "edit": 2,
    "rename remove|remove|keep": 6,
    "layout apart|together|plain": 2,
    "swarmd down": 2,
    "swarmd down --volumes": 0.3,
    "swarmd stack rollback --no-resolve-image --detach blog": 6,
    "swarmd service rollback --detach blog_{db}": 1,
    "swarmd service update --detach --no-resolve-image --force blog_{db}": 1,
    "swarmd service rm blog_{db}|blog_web": 1,
    "swarmd stack rm blog": 0.5,
    "swarmd stop": 3,
    "swarmd start --wait-timeout 20": 3,
    "swarmd restart --wait-timeout 20": 1,
    "swarmd service scale --detach blog_{db}=0|blog_{db}=1|blog_{db}=2": 2,
    "swarmd run -d --pull never --name once {db} migrate": 1,
    "swarmd {up} -p pr-1 --ttl 1m": 1,
    "import": 0.5,
    "move db|db|db|web": 8,
    "swarmd volume backup blog_{db}": 3,
    "swarmd volume restore blog_{db}|--lost": 2,
    "swarmd volume cancel blog_{db}": 0.5,
    "swarmd volume rm --old-copies": 3,
    "drain home|other --move-data|--move-data|": 2,
    "rejoin home|other": 1,
    "replace home|other": 0.7,
    "prune home|home|other system|volume": 4,
    "interrupt 2|5|8|12|18|25": 3,
    "kill home|home|other": 2,
    "cut": 1,
    "revive": 1,
    "wait 70": 2,
    "save_swarm": 1.5,
    "restore_swarm": 1.5,
    "advice 0|0|1|2": 4,
}
#: Odd seeds get some of these too.  After `via`, the edits go that way.
WAYS = ("via console", "via branch", "via app", "via up", "release")
#: Every third seed goes to Docker Compose and back twice, each time at one of these steps.
HANDOVERS = (
    ("hand_back HOST", range(5)),
    ("take_over", range(5, 8)),
    ("hand_back HOST", range(9, 16)),
    ("take_over", range(16, 19)),
)
#: Every fifth seed protects its project early, later undoes a release, and takes one of these steps.
PROTECTIONS = ("protect", "protect --trial", "protect --off")
#: One of these follows each such step.
WAYS_BACK = ("go_back db rollback", "go_back web rollback", "go_back db abort")
#: Every seventh seed has a stack of the `docker` command, which is protected by name at this step.
PLAIN = "plain"
#: Such a sequence has these in place of `swarmd up`.  With the last, `up` takes the stack for once.
DOCKER_STEPS = ("docker deploy", "docker rm;docker deploy", "undo", "protect blog", "swarmd {up}")
#: Every fourteenth seed takes some of these before `PLAIN`, while its stack is not protected.
UNPROTECTED_STEPS = {
    "evict home|home|other 1|20|20": 5,
    "crash home|home|other": 2,
    "kill home": 1,
    "cut": 0.5,
    "revive": 1.5,
    "advice 0": 1,
    "docker deploy|deploy|rm": 3,
    "edit": 2,
    "rename remove|beside": 3,
    "order start-first|start-first|stop-first": 2,
    "pin home|home|other|nowhere": 2,
    "replicas db|db|web 0|1|2|2": 4,
    "share ro|rw|nothing": 2,
    "job db|web": 2,
    "prune home|other volume": 1,
    "swarmd service update --detach --no-resolve-image --force blog_{db}": 1,
}
#: Its stack may get a part of its protection early.
_EARLY_PROTECTION = {"protect blog|blog_{db}|blog_web": 1.5}
#: Every thirteenth of the other seeds takes only such steps.  Its first says where the database's files are.
STORES = ("store volume", "store image", "store folder")
#: Every eleventh of the other seeds begins with a stack that `node add --take-over` has brought.
ARRIVED = "arrived"
ARRIVED_STEPS = {
    "docker deploy": 4,
    "edit": 3,
    "evict home|home|other": 3,
    "crash home|home|other": 3,
    "kill home": 1,
    "revive": 2,
    "move db|db|web": 3,
    "go_back db|web rollback|abort": 3,
    "swarmd stack rollback --no-resolve-image --detach blog": 2,
    "swarmd service update --detach --no-resolve-image --force blog_{db}": 1,
    "swarmd service scale --detach blog_{db}=0|blog_{db}=1": 1,
    "protect blog|blog_{db}|blog_web": 1,
}
#: After this step the database serves.  Then come some steps of wear, and one disaster.
FINISH = "finish"
WEAR_STEPS = {
    "build db|web": 3,
    "prune_images home|other|other image|system": 3,
    "grow_data": 1,
    "damage": 2,
    "revoke rotate|rotate|ignore": 2,
    "swarmd volume backup blog_{db}": 2,
    "back_up_notes": 2,
}
DISASTERS = {
    "disaster host db|db|web": 4,
    "disaster pool": 1,
    "disaster release": 1,
    "disaster all": 3,
}
#: Every seventeenth seed has a guarded route, a closed port and a backup, and only such steps.
GUARDED = "guarded"
GUARDED_STEPS = {
    "send docker|docker|stack|up|console": 8,
    "state guard|port closed|omitted|omitted|open": 6,
    "state guard empty": 0.5,
    "close guard|port|backup": 4,
    "open guard|port|backup": 1.5,
    "rename_site": 2,
    "unroute": 1,
    "bypass": 1.5,
    "take_back service|stack|failed": 4,
    "take_down": 1.5,
}
LENGTH = 16
_WEAR_LENGTH = 3
_MAX_TRIES = 10
#: Other steps need these, so shrinking keeps them.
_FRAME = (*STORES, GUARDED, PLAIN, ARRIVED, FINISH, "free_placement")
#: The commands that `User` types for the other steps, and when it follows advice.
TYPED = (
    *("up", "backup", "restore", "swarm join", "swarm leave", "node drain", "node rm"),
    *("node update", "volume move", "volume import", "volume accept-loss"),
    *("app install", "app upgrade", "protect", "volume return"),
)


def draw(seed: int) -> list[str]:
    if seed % 17 == 0:
        return draw_guarded(seed)
    if seed % 13 == 0 and seed % 7:
        return draw_unprotected(seed)
    return [*_draw_life(seed), *draw_disaster(seed)]


def draw_unprotected(seed: int) -> list[str]:
    return [STORES[seed % len(STORES)], *_choose(UNPROTECTED_STEPS, random.Random(seed))]


def draw_guarded(seed: int) -> list[str]:
    return [GUARDED, *_choose(GUARDED_STEPS, random.Random(seed), 2 * LENGTH)]


def draw_disaster(seed: int) -> list[str]:
    """Most projects are protected by then, and two thirds of the swarms have three managers."""
    chance = random.Random(f"disaster {seed}")
    steps = [FINISH, "free_placement"]
    if chance.random() < 2 / 3:
        steps.append("promote")
    if chance.random() < 5 / 6:
        steps.append("protect")
    return [*steps, *_choose(WEAR_STEPS, chance, _WEAR_LENGTH), *_choose(DISASTERS, chance, 1)]


def _draw_life(seed: int) -> list[str]:
    if seed % 14 == 0:
        weights = UNPROTECTED_STEPS | _EARLY_PROTECTION
        return [*_choose(weights, random.Random(seed)), *draw_plain(seed)]
    if seed % 7 == 0:
        return draw_plain(seed)
    if seed % 11 == 0:
        return [ARRIVED, *_choose(ARRIVED_STEPS, random.Random(seed))]
    return _draw_project(seed)


def _draw_project(seed: int) -> list[str]:
    steps = draw_commands(seed)
    chance = random.Random(-seed)
    if seed % 2:
        for way in chance.sample(WAYS, 3):
            steps.insert(chance.randrange(len(steps)), way)
    if seed % 3 == 0:
        for handover, places in HANDOVERS:
            steps.insert(
                chance.choice(places), handover.replace("HOST", chance.choice(["home", "other"]))
            )
    if seed % 5 == 0:
        steps.insert(chance.randrange(4), "protect")
        steps.insert(chance.randrange(4, 18), chance.choice(PROTECTIONS))
        steps.insert(chance.randrange(4, 12), "undo")
        for index in reversed(range(len(steps))):
            if steps[index].startswith("protect"):
                steps.insert(index + 1, chance.choice(WAYS_BACK))
    return steps


def draw_plain(seed: int) -> list[str]:
    """The steps of a protected stack.  Removing its data would end that, and the promises with it."""
    chance = random.Random(-seed)
    steps = [step for step in draw_commands(seed) if "--volumes" not in step]
    steps = [chance.choice(DOCKER_STEPS) if "{up}" in step else step for step in steps]
    for step in chance.sample((*DOCKER_STEPS, *WAYS_BACK), 4):
        steps.insert(chance.randrange(len(steps)), step)
    return [PLAIN, *";".join(steps).split(";")]


def draw_commands(seed: int) -> list[str]:
    """Without the other ways to deploy, so that the release can take them too."""
    return _choose(STEPS, random.Random(seed))


def _choose(weights: Mapping[str, float], chance: random.Random, count: int = LENGTH) -> list[str]:
    patterns = chance.choices(list(weights), list(weights.values()), k=count)
    words = ([chance.choice(word.split("|")) for word in pattern.split()] for pattern in patterns)
    return [" ".join(step).strip() for step in words]


def run(seed: int, steps: Sequence[str], only: str = "") -> str:
    """The first broken rule, of those that match `only`; empty if all hold.  Prints the commands.

    With `only`, no advice is tried on the way.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world, "RAFT", CALM_RAFT)  # as the simulators of all releases take it
        patch.setattr("swarmd.wire.backup._key", _derive_key_quickly)
        return _run_on(Swarm(seed), seed, steps, only)


def _run_on(swarm: Swarm, seed: int, steps: Sequence[str], only: str) -> str:
    has_mirror = seed % 4 == 0 and ARRIVED not in steps
    for host in swarm.world.machines[1:]:
        host.engine.has_pool = has_mirror
    gc.disable()  # the moment of a collection must not change the run
    try:
        swarm.loop.run_until_complete(swarm.start() if ARRIVED in steps else swarm.found())
        with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setattr("os.urandom", random.Random(seed).randbytes)
            patch.setattr(advice, "Terminal", InterruptibleTerminal)
            patch.chdir(folder)
            patch.setenv("DOCKER_CONFIG", folder)
            patch.setenv("XDG_CONFIG_HOME", folder)
            with advice.terminal(swarm) as terminal:
                if GUARDED in steps:
                    return GuardedUser(terminal).take_all(step for step in steps if step != GUARDED)
                return _take_steps(PlainUser(terminal, has_mirror=has_mirror), steps, only)
    finally:
        gc.enable()
        swarm.end()


def _derive_key_quickly(passphrase: str, salt: bytes) -> bytes:
    return hashlib.sha256(salt + passphrase.encode()).digest()


def _find_store(steps: Sequence[str]) -> str:
    return next((step.removeprefix("store ") for step in steps if step in STORES), "")


def _begin(user: PlainUser, steps: Sequence[str]) -> None:
    if ARRIVED in steps:
        user.arrive()
    elif store := _find_store(steps):
        user.begin_unprotected(store)
    else:
        user.begin(is_plain=PLAIN in steps)


def _take_steps(user: PlainUser, steps: Sequence[str], only: str) -> str:
    def find_failure() -> str:
        return next((text for text in user.judge.failures if re.search(only, text)), "")

    user.tries_advice = not only
    _begin(user, steps)
    for step in steps:
        if step == PLAIN:
            user.protect_plain_stack()
        elif step == FINISH:
            user.finish()
        elif step not in (ARRIVED, *STORES):
            user.take(step)
        if failure := find_failure():
            return failure
    if _find_store(steps):
        user.restore_stack()
    elif FINISH not in steps:
        user.finish()
    return find_failure()


def run_quietly(seed: int, steps: Sequence[str], only: str = "") -> str:
    with contextlib.redirect_stdout(io.StringIO()):
        return run(seed, steps, only)


def search(pattern: str, only: str) -> str:
    """The first such failure among the seeds whose steps, joined by `;`, match the pattern.

    A pattern with a disaster stands for only the end of a sequence, one with a store for an unprotected
    stack, and any other for the commands of a project.
    """
    if "disaster" in pattern:
        draw_part = draw_disaster
    elif pattern.startswith("^store "):
        draw_part = draw_unprotected
    else:
        draw_part = draw_commands
    seeds = (seed for seed in itertools.count(1) if re.search(pattern, ";".join(draw_part(seed))))
    failures = (
        run_quietly(seed, draw_part(seed), only) for seed in itertools.islice(seeds, _MAX_TRIES)
    )
    return next(filter(None, failures), "")


def _classify(failure: str) -> str:
    return re.search(
        "lacks|deleted|two servers|advice|protection|forecast|serve|opened|$", failure
    )[0]


def shrink(seed: int, steps: Sequence[str], failure: str) -> list[str]:
    """Drop steps, many at first, for as long as the same rule breaks."""
    steps = list(steps)
    size = len(steps) // 2
    while size:
        for start in reversed(range(0, len(steps), size)):
            kept = [step for step in steps[start : start + size] if step in _FRAME]
            fewer = steps[:start] + kept + steps[start + size :]
            if _classify(run_quietly(seed, fewer)) == _classify(failure):
                steps = fewer
        size //= 2
    return steps
