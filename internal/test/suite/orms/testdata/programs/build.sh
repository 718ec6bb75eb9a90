#!/bin/sh
# Builds the programs in the working directory, with this checkout's clients.
set -eu
repository=$1 tools=$2 work=$PWD

for program in gorm pgx; do
	go build -C "$repository/internal/test/suite/orms" -o "$work/$program/program" "$work/$program/main.go"
done

mkdir -p node_modules/@distlock
ln -s "$tools"/node_modules/* node_modules
ln -s "$repository/client/typescript" node_modules/@distlock/client
(cd "$repository/client/typescript" && node build.mjs)
# Generating a client needs no schema engine. These variables disable its download and the update check.
# Two versions of the CLI are installed, so node_modules/.bin/prisma could be either.
PRISMA_SCHEMA_ENGINE_BINARY=/bin/false CHECKPOINT_DISABLE=1 node "$tools/node_modules/prisma/build/index.js" generate
"$tools/node_modules/.bin/tsc" --strict --skipLibCheck --target es2022 --module nodenext --lib esnext prisma.mts drizzle.mts

# Leave out the client's module descriptor, which would make javac ignore the class path.
mkdir -p sources
cp -R "$repository/client/java/core/src/main/java/io" sources
javac -d classes -cp "$tools/jars/*" -sourcepath sources Spring.java
cp "$repository"/fence/sqlfence/postgresql_*.sql classes/io/github/distlock
