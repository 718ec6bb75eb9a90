#!/bin/bash
# Runs in the container of boot.sh, where the units a and b compete for the lock.
set -eEu
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
settings=$(systemctl show -P Environment a)
export $settings

await() {
	local end=$((SECONDS + 90))
	until "$@"; do
		((SECONDS < end)) || { echo "timed out waiting for: $*"; exit 1; }
		sleep 0.3
	done
}
# serves sets the fencing token and the PID of the worker that responds.
serves() { read -r token worker <<<"$(curl -sf -m 5 127.0.0.1:8000 || true)" && test -n "$worker"; }
is_healthy() { serves && distlock lock get jobs/web | grep -q ^waits; }
has_new_worker() { is_healthy && ((worker != $1)); }
has_new_holder() { is_healthy && ((token > $1)); }
holder() { grep -o -m 1 '[ab]\.service' "/proc/$worker/cgroup"; }
runs() { systemctl show -P MainPID a b; }
logged() { journalctl -u "$1" | grep -q "$2"; }

fail_over() {
	local old
	old=$(holder)
	systemctl restart "$old"
	await has_new_holder "$token"
	test "$(holder)" != "$old"
	echo "restart of $old: $(holder) took over with token $token"
}

check_reload() {
	local before
	before="$(runs) $token"
	systemctl kill -s USR1 a b
	systemctl reload a b
	await has_new_worker "$worker"
	test "$(runs) $token" = "$before"
	echo "log rotation and reload: same runs, same token, new worker"
}

check_outage() {
	local before held=$token
	systemctl kill -s KILL distlock
	systemctl stop distlock
	sleep 55
	if serves; then echo "the service outlived its lock"; exit 1; fi
	before=$(runs)
	systemctl reload a b # one run is still connecting, and the other has lost its server
	sleep 5
	systemctl start distlock
	await has_new_holder "$held"
	test "$(runs)" = "$before"
	echo "outage of one minute: $(holder) serves with token $token, and the other waits"
}

# check_warning SETTING OPTION... checks the setting that a run warns about in a unit with these options.
check_warning() {
	local unit=wrapped$((++count)) want=$1
	shift
	systemd-run -q --no-block -u $unit -p User=www-data -p "Environment=$settings" "$@" distlock run jobs/web -- true
	systemctl start --no-block $unit
	await logged $unit 'waiting for lock'
	test "$(journalctl -u $unit | sed -n "s/.*systemd's \(.*\), so .*/\1/p")" = "$want"
	systemctl -q stop $unit
	echo "warning with $*: ${want:-none}"
}

await is_healthy
echo "$BOOT boot: $(holder) serves with token $token, and the other waits"
if [ "$BOOT" = first ]; then
	check_reload
	fail_over
	check_outage
else
	fail_over
	if journalctl -u a -u b | grep 'distlock: warning'; then exit 1; fi
	count=0
	check_warning Type=notify -p Type=notify
	check_warning Type=forking -p Type=forking -p PIDFile=/run/web.pid
	check_warning WatchdogSec -p WatchdogSec=1h
	check_warning 'socket activation' --socket-property ListenStream=/run/web.socket
	check_warning '' -p NotifyAccess=all -p PIDFile=/run/web.pid
	check_warning '' -p Type=notify -p NotifyAccess=all -p TimeoutStartSec=infinity
	check_warning '' -p Type=forking -p PIDFile=/run/web.pid -p 'ExecStartPre=distlock run jobs/web -- true'
fi
touch "/passed-$BOOT"
