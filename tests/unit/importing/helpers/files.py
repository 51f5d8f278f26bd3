"""The helpers of `test_files` that other tests use too."""

from pathlib import Path

FOLDER = Path(__file__).parents[1]
