"""A tiny run of each benchmark, which shows that it still works.  No test here judges speed."""
