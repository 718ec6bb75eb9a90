#!/bin/bash
# Usage: boot.sh REPOSITORY BINARIES
# Boots a container twice to run check.sh. It has its own network, and this machine's /usr, read-only.
# One container stands in for all hosts: it runs the server, the recipe's unit, and a copy of that unit.
set -eu
repository=$1 binaries=$2
if [ "$(id -u)" != 0 ] || ! hash systemd-nspawn dbus-daemon || [ ! -x /usr/bin/gunicorn ]; then
	echo "this test needs root, and Debian's dbus, gunicorn and systemd-container packages" >&2
	exit 1
fi
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
cp "$(dirname "$0")/check.sh" "$root"
cd "$root"
chmod 755 .
units=etc/systemd/system
mkdir -p usr opt/bin srv/web etc/{distlock,web} $units var/log/journal
ln -s usr/{bin,sbin,lib,lib64} .
install "$binaries/distlock" opt/bin
cp /etc/os-release etc
systemd-id128 new >etc/machine-id
systemd-sysusers --root "$root" --inline 'u root 0' 'u distlock 900' 'u www-data 33' 2>/dev/null
echo 127.0.0.1 localhost lock{1,2,3}.example.com >etc/hosts

{
	opt/bin/distlock cert init
	opt/bin/distlock cert server --host=lock{1,2,3}.example.com
	opt/bin/distlock token new jobs --tokens tokens --out etc/web/jobs.token
} &>/dev/null
cp pki/ca.crt etc/web
chown -R 900 pki tokens
chgrp 33 etc/web/*
chmod 640 etc/web/*
echo 'bindings: [{role: operator, principals: ["*"]}]' >policy.yaml
echo '{data-dir: /var/lib/distlock, tls-cert: /pki/server.crt, tls-key: /pki/server.key, tokens: /tokens, policy: /policy.yaml}' >etc/distlock/distlock.yaml
sed 's|/usr/bin/||' "$repository/docs/deploy/systemd/distlock.service" >$units/distlock.service
sed -n '/^```ini/,/^```$/{/^```/!p}' "$repository/docs/recipes.md" | tee $units/a.service >$units/b.service
cat >srv/web/web.py <<'END'
import os
def app(environ, start_response):
    start_response("200 OK", [])
    return [f"{os.environ['DISTLOCK_TOKEN']} {os.getpid()}".encode()]
END
cat >$units/check.service <<'END'
[Unit]
Wants=multi-user.target
After=multi-user.target
SuccessAction=reboot
FailureAction=poweroff
[Service]
ExecStart=/check.sh
StandardOutput=append:/output
END
systemctl -q --root "$root" enable distlock a b
systemctl -q --root "$root" mask console-getty systemd-firstboot timers.target

for boot in first second; do
	# With --keep-unit, a reboot makes systemd-nspawn exit with 133.
	timeout 5m systemd-nspawn -q -D "$root" --bind-ro /usr --bind-ro "$root/opt/bin:/usr/local/bin" --private-network \
		--register=no --keep-unit --link-journal=no --boot systemd.unit=check.service "systemd.setenv=BOOT=$boot" </dev/null &>console || true
	if [ ! -e "passed-$boot" ]; then
		journalctl -D var/log/journal -u distlock -u a -u b -u 'wrapped*' -n 60
		tail -n 20 console output
		exit 1
	fi
done
cat output
