"""What a node keeps of its tasks' logs, and finds in them."""

import asyncio
import contextlib
import gzip
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from swarmd.errors import EngineError, InvalidArgumentError, UnavailableError
from swarmd.kept_logs import keeper, lines, search
from swarmd.kept_logs.parts import LEAST_BYTES
from swarmd.kept_logs.query import Query
from swarmd.linux import programs
from swarmd.linux.disk import FileDisk
from swarmd.model.spec import SECOND
from swarmd.ports import DiskSpace, LogChunk
from tests.unit.kept_logs.host import NOW, Host

BEGIN = NOW - 3600 * SECOND


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    made = Host(tmp_path)
    yield made
    made.files.close()


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few lines make a piece, a part and a block."""
    for module in (lines, search):
        monkeypatch.setattr(module, "PIECE_BYTES", 200)
    monkeypatch.setattr(keeper, "PART_BYTES", 1_000)
    monkeypatch.setattr(search, "BLOCK_BYTES", 5_000)


def counting(count: int) -> dict[float, str]:
    return {number: str(number) for number in range(count)}


async def test_a_kept_log_is_plain_gzip_that_only_the_daemons_user_reads(host: Host) -> None:
    host.ran("t1", {0: "hello", 1: ""})
    host.written["t1"].append(LogChunk(stream=2, at=NOW, data=b"no end\xff"))
    await host.remove("t1")
    (path,) = host.paths()
    assert gzip.decompress(path.read_bytes()) == (
        b"2027-01-15T07:00:00.000000000Z stdout F hello\n"
        b"2027-01-15T07:00:01.000000000Z stdout F \n"
        b"2027-01-15T08:00:00.000000000Z stderr P no end\xff\n"
    )
    assert [one.stat().st_mode & 0o777 for one in (path, *path.parents[:4])] == [
        0o600,
        *[0o700] * 4,
    ]
    with contextlib.closing(FileDisk(host.folder)) as disk:
        assert disk.list() == []


@pytest.mark.usefixtures("small")
async def test_the_lines_of_files_and_containers_come_once_and_in_the_order_of_time(
    host: Host,
) -> None:
    chance = random.Random(1)
    written: dict[str, dict[float, str]] = {f"t{number}": {} for number in range(8)}
    for at in range(600):
        written[f"t{min(7, at // 100 + chance.randrange(3))}"][at] = str(at)
    for task_id, texts in written.items():
        host.ran(task_id, texts)
    await host.remove("t0", "t1", "t3", "t4", "t6")
    await host.keeper.before_removal("t2")
    host.start()
    assert await host.texts() == [str(at) for at in range(600)]
    assert await host.texts(pattern="^[0-9]*7$") == [str(at) for at in range(7, 600, 10)]
    span = {"since": BEGIN + 95 * SECOND, "until": BEGIN + 305 * SECOND}
    assert await host.texts(**span) == [str(at) for at in range(95, 306)]
    last = sorted(at for texts in written.values() for at in list(texts)[-30:])
    assert await host.texts(tail=30) == [str(at) for at in last]
    assert await host.texts(tail=0) == await host.texts(stdout=False) == []


@pytest.mark.usefixtures("small")
async def test_no_line_is_lost_when_the_clock_went_back(host: Host) -> None:
    host.ran("t1", {at % 97 * 3: str(at) for at in range(50, 147)})
    host.ran("t2", {at + 0.5: str(at) for at in range(200, 250)})
    await host.remove("t1", "t2")
    assert sorted(map(int, await host.texts())) == [*range(50, 147), *range(200, 250)]


async def test_a_pattern_sees_only_what_the_container_wrote(host: Host) -> None:
    host.ran("t1", {0: "Timeout", 1: "a timeout", 2: "-v\0\x1b"})
    await host.remove("t1")
    assert await host.texts(pattern="2027|stdout") == []
    assert await host.texts(pattern="^timeout", ignores_case=True) == ["Timeout"]
    assert await host.texts(pattern="-v") == ["-v\0\x1b"]


@pytest.mark.slow
async def test_a_pattern_that_is_malformed_or_takes_for_ever_is_stopped(host: Host) -> None:
    host.ran("t1", {0: "a" * 5_000})
    with pytest.raises(InvalidArgumentError, match="grep refuses the pattern: Unmatched"):
        await host.texts(pattern="a(")
    with pytest.raises(InvalidArgumentError, match="takes too much time or memory"):
        await host.texts(pattern=r"^(a*)(a*)(a*)(a*)\4\3\2\1\1a{7}$")
    assert len(await host.texts(pattern="^(a+)+$")) == 1


async def test_a_pattern_is_on_no_command_line(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.ran("t1", {0: "hunter2", 1: "other"})
    run = programs.run

    async def checked(argv: list[str], **options: Any) -> programs.Ended:
        assert "hunter2" not in " ".join(argv)
        return await run(argv, **options)

    monkeypatch.setattr(programs, "run", checked)
    assert await host.texts(pattern="hunter2") == ["hunter2"]


async def test_a_terminals_endless_line_is_kept_in_pieces(host: Host) -> None:
    host.ran("t1", {0: "x" * 200_000})
    await host.remove("t1")
    assert [len(text) for text in await host.texts()] == [65_536, 65_536, 65_536, 3_392]


async def test_an_ended_tasks_log_is_kept_before_somebody_prunes_its_container(host: Host) -> None:
    host.ran("t1", {0: "runs"}, status="running")
    host.ran("t2", {1: "crash"})
    async with asyncio.TaskGroup() as group:
        running = group.create_task(host.keeper.run())
        while not await host.keeper.parts():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        running.cancel()
    del host.written["t2"]
    assert await host.texts() == ["runs", "crash"]
    assert (len(host.paths()), host.killed) == (1, [])
    await host.remove("t1")
    assert (len(host.paths()), host.killed) == (2, ["t1 SIGKILL"])


@pytest.mark.usefixtures("small")
async def test_a_copy_that_was_cut_short_goes_on_after_a_restart(host: Host) -> None:
    host.ran("t1", counting(100))
    host.written["t1"].insert(60, EngineError(0, "the engine is away"))
    await host.keeper.before_removal("t1")
    half_written = host.paths()[0].with_name(".next.log.gz.new")
    half_written.write_bytes(b"\x1f")
    del host.written["t1"][60]
    host.start()
    await host.remove("t1")
    assert await host.texts() == list(counting(100).values())
    assert not half_written.exists()


async def test_a_removal_does_not_wait_long_for_a_slow_log_and_its_end_is_kept(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keeper, "WHOLE_S", 0.01)
    monkeypatch.setattr(keeper, "LAST_S", 300)
    host.ran("t1", counting(1_500))
    host.written["t1"].insert(10, None)
    await host.remove("t1")
    assert await host.texts() == [str(number) for number in range(500, 1_500)]


async def test_a_log_driver_that_cannot_be_read_is_named_and_holds_up_nothing(host: Host) -> None:
    host.ran("t1", {}, "quiet")
    host.written["t1"] = [EngineError(501, "configured logging driver does not support reading")]
    assert (await host.batches())[-1].unreadable == ("quiet",)
    await host.remove("t1")
    assert host.paths() == []


async def test_a_damaged_file_is_named_and_the_others_are_searched(host: Host) -> None:
    host.ran("t1", counting(100))
    host.ran("t2", {200: "fine"})
    await host.remove("t1", "t2")
    damaged = host.paths()[0]
    damaged.write_bytes(damaged.read_bytes()[:50])
    *batches, last = await host.batches(pattern="fine")
    assert sum(len(batch.lines) for batch in batches) == 1
    assert last.problems[0].endswith(f"{damaged.name} cannot be read: its end is missing")


async def test_a_crash_loop_pushes_out_only_its_own_logs(host: Host) -> None:
    host.start(size_bytes=5 * LEAST_BYTES)
    for number in range(20):
        service = "db" if number < 2 else "loop"
        host.ran(f"t{number}", {number: f"{service} {number}"}, service)
        await host.remove(f"t{number}")
    assert await host.texts() == ["db 0", "db 1", "loop 17", "loop 18", "loop 19"]
    assert len(host.paths()) == 5


async def test_many_services_give_a_stack_no_larger_share(host: Host) -> None:
    host.start(size_bytes=6 * LEAST_BYTES)
    services = [*["bank_db"] * 3, *(f"shop_{n}" for n in range(8)), *["shop_loop"] * 4]
    for number, service in enumerate(services):
        host.ran(f"t{number}", {number: service}, service)
        await host.remove(f"t{number}")
    assert await host.texts() == [*["bank_db"] * 3, "shop_6", "shop_7", "shop_loop"]


async def test_a_log_that_the_engine_cannot_give_is_named_and_not_kept(host: Host) -> None:
    host.ran("t1", {})
    host.written["t1"] = [EngineError(500, "failed to initialize logging driver")]
    assert (await host.batches())[-1].problems == ("failed to initialize logging driver",)
    await host.remove("t1")
    assert host.paths() == []


async def test_a_filling_disk_drops_the_oldest_logs_and_a_full_one_keeps_none(host: Host) -> None:
    for number in range(4):
        host.ran(f"t{number}", {number: str(number)}, f"s{number}")
    await host.remove("t0", "t1")
    host.files.free_bytes = (1 << 30) + 10
    await host.remove("t2")
    assert await host.texts() == ["1", "2", "3"]
    host.files.free_bytes = 0
    await host.remove("t3")
    assert list((host.folder / "task-logs").iterdir()) == []


@pytest.mark.parametrize("change", [{"days": 1}, {"size_bytes": 0}, {"cluster_id": "another"}])
async def test_logs_go_that_are_too_old_unwanted_or_of_another_swarm(
    host: Host, change: dict
) -> None:
    host.ran("t1", {0: "old"})
    await host.remove("t1")
    own = host.folder / "task-logs" / "notes.gz"
    own.touch()
    host.now += 86_400 * SECOND
    host.start(**change)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(host.keeper.run())
        while await host.keeper.parts():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        running.cancel()
    assert host.paths() == [own]


async def test_a_log_that_the_disk_refused_is_copied_at_the_removal(host: Host) -> None:
    host.ran("t1", {0: "crash"})
    (host.folder / "task-logs").symlink_to(host.folder / "unmounted")
    await host.keeper.before_removal("t1")
    assert await host.keeper.parts() == {}
    (host.folder / "unmounted").mkdir()
    await host.remove("t1")
    assert await host.texts() == ["crash"]


async def test_a_name_cannot_lead_out_of_the_folder(host: Host) -> None:
    host.ran("t1", {0: "x"}, "../../../out")
    await host.remove("t1")
    assert host.paths() == []


async def test_a_node_runs_only_so_many_searches(host: Host) -> None:
    searches = [host.searcher.search(Query(any_of=())) for _ in range(search.MOST_SEARCHES)]
    for one in searches:
        await anext(one)
    with pytest.raises(UnavailableError, match="end one first"):
        await host.texts()
    for one in searches:
        await one.aclose()
    assert await host.texts() == []


async def test_a_frequent_job_keeps_only_its_last_runs(host: Host, monkeypatch) -> None:
    monkeypatch.setattr("swarmd.kept_logs.parts.MAX_TASKS", 2)
    for number, service in enumerate(["web", "job", "job", "job", "job"]):
        host.ran(f"t{number}", {number: str(number)}, service)
        await host.remove(f"t{number}")
    assert await host.texts() == ["0", "3", "4"]


async def test_logs_give_way_after_images_and_only_on_their_disk(host: Host, monkeypatch) -> None:
    async def free_images() -> None:
        host.files.free_bytes = 1 << 39
        freed.set()

    freed = asyncio.Event()
    host.ran("t1", {0: "crash"})
    await host.remove("t1")
    host.files.free_bytes = 0
    host.keeper.free_images = free_images
    async with asyncio.TaskGroup() as group:
        running = group.create_task(host.keeper.run())
        await freed.wait()
        assert not await host.keeper.drop_oldest(DiskSpace(total_bytes=1 << 30))
        assert await host.texts() == ["crash"]
        running.cancel()
    assert not await host.keeper.drop_oldest(await host.files.space()), "they are an hour old"
    monkeypatch.setattr("swarmd.kept_logs.keeper._SPARED_FOR_IMAGES", 1800 * SECOND)
    assert await host.keeper.drop_oldest(await host.files.space())
    assert await host.texts() == []
    assert not await host.keeper.drop_oldest(await host.files.space())
