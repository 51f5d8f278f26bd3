"""The helpers of `test_routes` that other tests use too."""

SLOW_HASH = "$2y$10$abcdefghijklmnopqrstuum4E6BrSumwd/wCAXBzsJ..bueVfWsUu"
