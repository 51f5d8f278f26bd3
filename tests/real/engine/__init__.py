"""What the engine port does beyond single calls, on one real engine of each kind."""
