#!/bin/sh
# Builds the wheel, and tests it in a virtual environment with the releases of its dependencies that were
# current when that was created. FULL=1 adds the conformance suite, with and without the stream. The limits of its
# scenarios about silence are too tight for a busy machine, so tests/test_endpoints.py has them in virtual time.
set -eu
cd "$(dirname "$0")"
tools=${1:?where to install the tools} binary=${2:?the distlock binary to test with}
export DISTLOCK_BINARY="$binary" PIP_DISABLE_PIP_VERSION_CHECK=1 PYTHONPYCACHEPREFIX="$tools/cache"
test -x "$tools/build/bin/mypy" || {
	python3 -m venv "$tools/build"
	"$tools/build/bin/pip" install -q --no-compile build mypy types-grpcio types-protobuf pytest
}
"$tools/build/bin/pip" install -q --no-compile h2 ruff
rm -rf build dist
# Build with the oldest setuptools that pyproject.toml allows, which must not report a deprecation.
# internal/test/suite/dependency builds with the current one.
"$tools/build/bin/pip" install -q --no-compile "$(sed -n 's/^requires = \["\(setuptools\)>=\(.*\)"\]$/\1==\2/p' pyproject.toml)"
"$tools/build/bin/python" -m build --no-isolation --wheel . >"$tools/build.log" 2>&1 || { cat "$tools/build.log"; exit 1; }
rm -rf build src/*.egg-info
if grep deprecated "$tools/build.log"; then exit 1; fi

trap wait EXIT
test -d "$tools/current" || python3 -m venv --without-pip "$tools/current"
pip() { "$tools/build/bin/pip" --python "$tools/current" "$@"; }
pip uninstall -qq -y distlock-py # every build has the same version
pip install -q --no-compile dist/*.whl pytest celery apscheduler django eventlet fastapi freezegun gevent pydantic redis truststore
(
	"$tools/build/bin/ruff" check -q --no-cache src tests testenv.py
	"$tools/build/bin/mypy" --cache-dir "$tools/mypy"
) &
linters=$!
"$tools/current/bin/python" -m pytest -q -s -p no:cacheprovider tests
wait $linters
test -n "${FULL:-}" || exit 0

# Run the conformance suite for threads and asyncio. Parallelism is low because Python starts slowly.
suite() {
	name=$1 without=$2
	shift 2
	(cd ../conformance && "$tools/conformance" -test.timeout 10m -test.parallel 6 -program "$*" -without "$without") >"$tools/$name.log" 2>&1 || { cat "$tools/$name.log"; return 1; }
	echo "conformance, $name: PASS"
}
(cd ../.. && ${GO:-go} test -tags full -c -o "$tools/conformance" ./client/conformance)
# These run one at a time, because they include the scenarios about silence.
suite threads cancel "$tools/current/bin/python" "$PWD/tests/program.py"
suite asyncio fork "$tools/current/bin/python" "$PWD/tests/program_async.py"
suite threads-unary cancel "$tools/current/bin/python" "$PWD/tests/program.py" --unary
suite asyncio-unary fork "$tools/current/bin/python" "$PWD/tests/program_async.py" --unary
