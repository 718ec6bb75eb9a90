#!/bin/sh
# Builds and lints each named service in .tools/web/NAME, with the clients of this checkout.
# That directory is as deep as docs/examples/NAME, so the examples' relative paths to the clients work there.
set -eu
cd "$(dirname "$0")"
testdata=$PWD/testdata
root=$(cd ../../../../.. && pwd)

build_go() {
  ${GO:-go} build -C "$testdata/go" -o "$PWD/service" .
}

build_fastapi() {
  cp "$root/docs/examples/fastapi/app.py" "$root/docs/examples/fastapi/requirements.txt" "$testdata/service.py" .
  test -x venv/bin/pip || python3 -m venv venv
  venv/bin/pip install -q --no-compile --disable-pip-version-check -r requirements.txt mypy ruff
  venv/bin/ruff check --no-cache app.py service.py
  venv/bin/mypy --strict app.py service.py
}

build_express() {
  example=$root/docs/examples/express
  cp "$example/app.mts" "$example/package.json" "$example/.npmrc" "$testdata/service.mts" .
  rm -rf node_modules/@distlock # otherwise npm keeps its copy of an earlier client
  npm install --loglevel error --prefer-offline --no-audit --no-fund
  npm run --silent build -- service.mts
  for file in app.mts service.mts; do
    (cd "$root/client/typescript" && node_modules/.bin/eslint --stdin --stdin-filename "test/$file") <$file
  done
}

build_spring() {
  export JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC" # saves CPU time
  mvn -B -ntp -q -f "$root/client/java" -pl spring -am -Dmaven.test.skip install
  rm -rf src target
  cp -R "$testdata/spring/." .
  mvn -B -ntp -q -Ddistlock.version="$(cd "$root" && internal/packaging/version.sh current)" package
}

for service; do
  mkdir -p "$root/.tools/web/$service"
  cd "$root/.tools/web/$service"
  "build_$service"
done
