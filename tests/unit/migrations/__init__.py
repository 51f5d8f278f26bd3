"""Tests of the conversion of what earlier versions have stored."""
