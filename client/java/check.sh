#!/bin/sh
# Compiles all modules with their static analysis, and runs their fast tests and the conformance suite.
# FULL=1 adds the suite's scenarios with silent servers, and also runs it without the stream and through nginx.
# A third argument, --no-analysis, compiles as a user does, for a JDK that Error Prone does not support.
set -eu
cd "$(dirname "$0")"
tools=${1:?where to put the conformance binary} binary=${2:?the distlock binary to test with}
profile=-Panalysis target=core/target/analysis
test "${3:-}" != --no-analysis || profile= target=core/target
mkdir -p "$tools"
# integration.sh runs the cases that wait for seconds. They are listed by name, because ShedLock's own cannot be tagged.
fast='*Test,!DistlockProviderTest#fuzz*+*Crash+crashed*+shouldLockAtLeastFor+shouldBeAbleToExtend*+lockCanNotBe*'
fast="$fast,!DistlockRegistryTest#partitioned*+interruptedTry*+*LostLock*+*AfterALoss+*ClientIsClosed"
fast="$fast,!RunningTaskTest#lossIsLogged*+*ClientIsClosed,!AutoConfigurationTest#holdOutlives*"
fast="$fast,!DivideTest#failingItem*+stuckItem*+workerRejoins*"
rm -f "$target/classpath"
mvn -B -ntp -Dstyle.color=never $profile -Dbinary="$binary" -Dtest="$fast" test \
	dependency:build-classpath -DincludeArtifactIds=nanojson -Dmdep.outputFile='${project.build.directory}/classpath'
# Maven only warns about an unknown profile. Without the profile, it builds into another directory.
if test ! -f "$target/classpath"; then
	echo "FAILED: Maven skipped the static analysis; check that pom.xml has the profile \"analysis\", and that it builds into $target" >&2
	exit 1
fi
(cd ../.. && ${GO:-go} test -tags full -vet=off -c -o "$tools/conformance" ./client/conformance)

# The suite starts about fifty JVMs. A class data archive, which works only with jars, halves the cost of each.
jar -cf "$tools/program.jar" -C "$target/classes" .
jar -uf "$tools/program.jar" -C "$target/test-classes" .
java="java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xlog:disable -cp $tools/program.jar:$(cat "$target/classpath")"
$java -XX:ArchiveClassesAtExit="$tools/program.jsa" -Ddistlock.binary="$binary" io.github.distlock.Warmup >/dev/null

# The cases that share a JVM run separately from those that start one, so that neither starves the other on a loaded machine.
conform() {
	mode=$1
	shift
	for selection in -test.run -test.skip; do
		"$tools/conformance" $selection TestConformance/shared -test.timeout 5m -test.parallel 4 -http "$@" \
			-program "$java -XX:SharedArchiveFile=$tools/program.jsa io.github.distlock.ConformanceProgram $mode"
	done
}

cd ../conformance
if test -z "${FULL:-}"; then
	conform '' -without fork,lazy-watch,silence
	exit
fi
conform '' -without fork,lazy-watch
conform --unary -without fork,lazy-watch
conform '' -without fork,lazy-watch -nginx upgrade
conform '' -without fork,lazy-watch -nginx plain
