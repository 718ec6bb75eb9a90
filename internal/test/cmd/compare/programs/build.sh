#!/bin/sh
# Builds the programs of the language comparison against this checkout's clients, and lints them. "build.sh python" skips the other languages.
set -eu
cd "$(dirname "$0")"
client=$(cd ../../../../../client && pwd)
export PIP_DISABLE_PIP_VERSION_CHECK=1 npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false

(
	cd python
	test -d .venv || python3 -m venv .venv
	.venv/bin/pip install -q -r requirements.txt -e "$client/python"
	.venv/bin/ruff check --no-cache --quiet arrivals.py pairs.py holder.py
	.venv/bin/mypy --strict --cache-dir .venv/mypy --no-error-summary arrivals.py pairs.py holder.py
)

test "${1:-}" != python || exit 0

(cd "$client/typescript" && node build.mjs)
(
	cd typescript
	test node_modules/.package-lock.json -nt package-lock.json || npm ci --ignore-scripts --prefer-offline
	PATH=$client/typescript/node_modules/.bin:$PATH
	tsc
	eslint --config "$client/typescript/eslint.config.mjs" --parser-options "project:$PWD/tsconfig.json" src
)

# The client's parent POM runs Error Prone, which needs the options in jvm.config.
MAVEN_OPTS=$(cat "$client/java/.mvn/jvm.config") mvn -B -ntp -q -f java compile dependency:build-classpath -DincludeScope=runtime -Dmdep.outputFile=target/classpath
echo "-cp \"$PWD/java/pairs/target/classes:$(cat java/pairs/target/classpath)\"" >java/pairs/target/options
