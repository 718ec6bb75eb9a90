#!/bin/sh
# Builds the package, and runs the linter, the tests, the conformance suite and the guards' tests.
# A third argument, --client-only, omits the static analysis and the guards' tests, which need databases.
set -eu
cd "$(dirname "$0")"
tools=${1:?where to put the conformance binary} binary=${2:?the distlock binary to test with}
export DISTLOCK_BINARY="$binary" npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false
test node_modules/.package-lock.json -nt package-lock.json || npm ci --ignore-scripts --prefer-offline
# Node parses this file at every start, which takes 0.1 s. Only FULL=1 needs the registry from here on.
test -n "${FULL:-}" || unset NODE_EXTRA_CA_CERTS
rm -rf build
mkdir -p build/examples "$tools"
npm pack --silent --pack-destination build

# Compile the manual's examples along with the tests. One that imports nothing continues the page's first example.
awk -v client='import { Distlock } from "@distlock/client"; const distlock = Distlock.fromEnv(); // continued' '
  /^```/ { file = $0 == "```ts" ? "build/examples/" ++n ".mts" : ""; first = NR + 1; next }
  file && NR == first && !/^import/ { print client >file }
  file { print >file }' ../../docs/typescript.md
node_modules/.bin/tsc -p test
if test "${3:-}" != --client-only; then
  node_modules/.bin/tsc --noEmit
  node_modules/.bin/eslint --cache --cache-location "$tools/eslint-cache" .
fi
(cd ../.. && ${GO:-go} test -tags full -vet=off -c -o "$tools/conformance" ./client/conformance)

node --test --test-timeout=600000 --test-reporter=spec --test-concurrency=2 build/out/test/*.test.mjs
program="node $PWD/build/out/test/program.mjs"
conform() (cd ../conformance && "$tools/conformance" -test.timeout 5m -test.parallel 8 -http "$@")
if test -z "${FULL:-}"; then
  conform -program "$program" -without divide,fork,silence
else
  RUNTIMES_DIR="$tools/runtimes" node --test --test-reporter=spec build/out/test/runtimes.mjs
  conform -program "$program" -without divide,fork
  conform -program "$program --unary" -without divide,fork
  conform -program "$program" -without divide,fork -nginx upgrade
  conform -program "$program" -without divide,fork -nginx plain
fi
test "${3:-}" != --client-only || exit 0
cd ../../internal/test/suite/stores
${GO:-go} test -vet=off -count=1 -tags typescript -run '^TestTypeScript' .
