"""`python -m swarmd` is the `swarmd` command."""

try:
    from swarmd.cli.main import main
except KeyboardInterrupt:  # Ctrl-C during the imports exits as it does later: without a traceback.
    raise SystemExit(130) from None

__all__ = ["main"]

if __name__ == "__main__":
    main()
