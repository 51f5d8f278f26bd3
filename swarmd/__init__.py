"""swarmd: Docker Swarm mode as one daemon beside a stock Docker Engine.

Read `docs/architecture.md` for the design and the layers of packages, `docs/words.md` for the terms.
"""

from swarmd import moved

__version__ = "0.3.0"

moved.install()
