"""`swarmd protect`, typed on simulated hosts."""
