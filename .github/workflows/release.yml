# Checked by actionlint, but never run on GitHub.  docs/design/releasing.md names the settings that it needs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Check that the tag names this version
        run: grep -Fx "__version__ = \"${GITHUB_REF_NAME#v}\"" swarmd/__init__.py
      - name: Import the signing key
        run: printenv SECRET_KEY | gpg --batch --import
        env:
          SECRET_KEY: ${{ secrets.SECRET_KEY }}
      - run: make release
        env:
          SIGNING_KEY: ${{ vars.SIGNING_KEY }}
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: dist/release
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
          path: release
      - name: Draft the release, with its section of the changelog
        run: |
          version=${GITHUB_REF_NAME#v}
          tar -xOf "release/swarmd-$version.tar.gz" "swarmd-$version/CHANGELOG.md" |
            awk '/^## / { section++; next } section == 1' >notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "swarmd $version" --notes-file notes.md release/*
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
