name: Toolchains
description: Installs Go, Node.js, Java, Maven, Python and micromamba in a Debian container.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache-dependency-path: "**/go.sum"
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: stCarolas/setup-maven@v5.1
      with:
        maven-version: 3.10.3
    - uses: mamba-org/setup-micromamba@v3
    - name: Install Python # the builds of actions/setup-python need a newer C library than Debian 12's
      shell: bash
      run: echo "$(TOOLCHAIN_DIR=/opt .ci/toolchain python python=3.15)/bin" >>"$GITHUB_PATH"
