"""The helpers of `test_table_writer` that other tests use too."""

import json
import subprocess
import sys

import pytest

from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.linux.networking.kernel import LinuxKernel


class Namespace(LinuxKernel):
    """An empty network namespace, and the transactions that its kernel accepted."""

    def __init__(self, pid):
        super().__init__()
        self.pid = pid
        self.transactions = []

    async def nft(self, text, *, pid=0):
        await super().nft(text, pid=pid)
        self.transactions.append(text)

    @property
    def accepted(self):
        return "".join(self.transactions)

    def writer(self):
        return TableWriter(self, pid=self.pid)

    async def by_hand(self, *words):
        return await self.output("nsenter", "-t", str(self.pid), "-n", "nft", *words)

    async def python(self, script):
        return await self.output("nsenter", "-t", str(self.pid), "-n", sys.executable, "-c", script)

    async def lines(self):
        return sorted((await self.by_hand("list ruleset")).splitlines())

    async def handles(self):
        """The kernel gives a table, a chain or a set another number when it is added again."""
        listed = json.loads(await self.by_hand("-j", "list ruleset"))["nftables"]
        return {
            (kind, facts["family"], facts["name"]): facts["handle"]
            for one in listed
            for kind, facts in one.items()
            if kind in ("table", "chain", "set", "map")
        }


@pytest.fixture
def inside():
    argv = ["unshare", "--net", "sh", "-c", "echo; read end"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield Namespace(process.pid)
