# Checked by actionlint, but never run on GitHub (docs/design/releasing.md).
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make check

  test:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests take their tools from Debian, and create namespaces and control groups.
    container:
      image: debian:12
      options: --privileged --init --cgroupns=host
      # The test hosts mount overlays, which cannot write to the container's own overlay.
      volumes: [/tmp, /var/tmp]
    steps:
      - run: apt-get update && apt-get install --yes ca-certificates git make procps python3 xz-utils
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: tools/conda-install /opt/python "python=$(cat .python-version)"
      - run: PYTHON=/opt/python/bin/python3 .ci/run
