"""Advice that can touch data or the quorum, followed word for word."""
