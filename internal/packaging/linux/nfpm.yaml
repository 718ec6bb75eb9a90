# packages.go sets the variables, and puts the generated files into $STAGE. Every entry has a
# mode, so that the packages do not depend on the builder's umask.
name: distlock
version: ${VERSION}
arch: ${ARCH}
maintainer: ${MAINTAINER}
homepage: ${HOMEPAGE}
license: Apache-2.0
section: net
priority: optional
description: |
  lock service with leases and fencing tokens
  A client holds a lock for as long as it renews its lease. Every grant carries
  an increasing token, which lets a database reject writes from a stale holder.
  This package contains the server, its systemd unit and the command line.
overrides:
  deb: {depends: [passwd], recommends: [logrotate]}
  rpm: {depends: [shadow-utils], recommends: [logrotate]}
rpm:
  buildhost: localhost
scripts:
  preinstall: internal/packaging/linux/preinstall.sh
  postinstall: internal/packaging/linux/postinstall.sh
  preremove: internal/packaging/linux/preremove.sh
  postremove: internal/packaging/linux/postremove.sh
contents:
  - {src: "${STAGE}/distlock", dst: /usr/bin/distlock, expand: true, file_info: {mode: 0755}}
  - {dst: /var/lib/distlock, type: dir, file_info: {mode: 0700, owner: distlock, group: distlock}}
  # systemd also creates the log directory, but `config check` needs it before the first start.
  - {dst: /var/log/distlock, type: dir, file_info: {mode: 0750, owner: distlock, group: distlock}}
  - {dst: /etc/distlock, type: dir, file_info: {mode: 0750, group: distlock}}
  - {src: docs/deploy/systemd/distlock.yaml, dst: /etc/distlock/distlock.yaml, type: config|noreplace, file_info: {mode: 0644}}
  - {src: docs/deploy/systemd/distlock.service, dst: /usr/lib/systemd/system/distlock.service, file_info: {mode: 0644}}
  - {src: internal/packaging/linux/logrotate, dst: /etc/logrotate.d/distlock, type: config|noreplace, file_info: {mode: 0644}}

  - {src: "${STAGE}/share/man/man1/*", dst: /usr/share/man/man1/, expand: true, file_info: {mode: 0644}}
  - {src: "${STAGE}/share/bash-completion/completions/distlock", dst: /usr/share/bash-completion/completions/, expand: true, file_info: {mode: 0644}}
  - {src: "${STAGE}/share/fish/vendor_completions.d/distlock.fish", dst: /usr/share/fish/vendor_completions.d/, expand: true, file_info: {mode: 0644}}
  - {src: "${STAGE}/share/zsh/site-functions/_distlock", dst: /usr/share/zsh/vendor-completions/, packager: deb, expand: true, file_info: {mode: 0644}}
  - {src: "${STAGE}/share/zsh/site-functions/_distlock", dst: /usr/share/zsh/site-functions/, packager: rpm, expand: true, file_info: {mode: 0644}}

  # rpm removes only the directories that a package lists.
  - &docdir {dst: /usr/share/doc/distlock, type: dir, file_info: {mode: 0755}}
  - {<<: *docdir, dst: /usr/share/doc/distlock/console}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/helm}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/helm/distlock}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/helm/distlock/templates}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/kubernetes}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/prometheus}
  - {<<: *docdir, dst: /usr/share/doc/distlock/deploy/systemd}
  - {<<: *docdir, dst: /usr/share/doc/distlock/dev}
  # docs/examples is left out, because the examples build against a checkout and install files next to themselves.
  - {src: "docs/*.*", dst: /usr/share/doc/distlock/, file_info: {mode: 0644}}
  - {src: docs/console/, dst: /usr/share/doc/distlock/console, file_info: {mode: 0644}}
  - {src: docs/deploy/, dst: /usr/share/doc/distlock/deploy, file_info: {mode: 0644}}
  - {src: docs/dev/, dst: /usr/share/doc/distlock/dev, file_info: {mode: 0644}}
  - {src: CHANGELOG.md, dst: /usr/share/doc/distlock/, file_info: {mode: 0644}}
  - {src: "${STAGE}/THIRD-PARTY-LICENSES", dst: /usr/share/doc/distlock/, expand: true, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/distlock/LICENSE, packager: rpm, type: license, file_info: {mode: 0644}}
  - {src: "${STAGE}/changelog.gz", dst: /usr/share/doc/distlock/, packager: deb, expand: true, file_info: {mode: 0644}}
  - {src: internal/packaging/linux/copyright, dst: /usr/share/doc/distlock/, packager: deb, file_info: {mode: 0644}}
  - {src: internal/packaging/linux/lintian-overrides, dst: /usr/share/lintian/overrides/distlock, packager: deb, file_info: {mode: 0644}}
