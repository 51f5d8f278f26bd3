"""Apps from templates."""
