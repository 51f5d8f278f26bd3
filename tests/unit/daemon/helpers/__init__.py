"""What the test files of this folder share, by subject."""
