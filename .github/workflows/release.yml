name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  test:
    uses: ./.github/workflows/ci.yml
    permissions:
      contents: read

  # The build runs code from npm, PyPI and Maven Central, so it gets no right to publish or sign.
  build:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false # other workflows can write to the cache
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5.1
        with:
          maven-version: 3.10.3
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v3
      - run: make release VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    concurrency: publish # one at a time, because each decides from the earlier releases whether it is the latest
    permissions:
      contents: write # the release
      packages: write # the image and the chart
      id-token: write # the signing certificate
      attestations: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Push the image and the chart
        id: push
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          make release-push VERSION="${GITHUB_REF_NAME#v}"
      - name: Sign the provenance of the files
        uses: actions/attest-build-provenance@v3
        with:
          subject-path: dist/*
      - name: Sign the provenance of the image
        uses: actions/attest-build-provenance@v3
        with:
          subject-name: ghcr.io/distlock/distlock
          subject-digest: ${{ steps.push.outputs.digest }}
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: make release-publish VERSION="${GITHUB_REF_NAME#v}"
