"""The helpers of `test_rounds` that other tests use too."""

from swarmd.dispatcher.control.passes import Plan
from tests.unit.dispatcher.cluster import Cluster


class Counting(Cluster):
    """A cluster whose rounds are looked at one by one."""

    def __init__(self, nodes: int = 3) -> None:
        self.sizes: list[int] = []
        super().__init__(nodes)

    def planned(self, plan: Plan) -> None:
        self.sizes.append(len(plan.changes))
        super().planned(plan)

    def new_sizes(self) -> list[int]:
        """Of the rounds since it was asked last."""
        sizes = self.sizes
        self.sizes = []
        return sizes
