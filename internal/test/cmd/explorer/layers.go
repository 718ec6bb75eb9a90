package main

import (
	"strings"
	"time"
)

// layer is one exploration.
type layer struct {
	name    string
	share   int           // relative share of the budget
	minTime time.Duration // a shorter run would find nothing
	command string        // run by bash; $TIME is replaced with the duration
	pkg     string        // the packages whose tests it runs
	reads   []string      // git pathspecs of the files that it needs besides Go sources and the package's testdata
}

// partOf returns the layer's time when a budget is divided among some layers.
func (l layer) partOf(budget time.Duration, among []layer) time.Duration {
	shares := 0
	for _, other := range among {
		shares += other.share
	}
	return max(budget*time.Duration(l.share)/time.Duration(shares), l.minTime).Round(time.Second)
}

func test(name string, share int, minTime time.Duration, pkg, pattern string) layer {
	command := "go test -tags full ./" + pkg + " -run '^(" + pattern + ")$' -count=1 -timeout 0 -v -args -explore $TIME"
	return layer{name: name, share: share, minTime: minTime, command: command, pkg: pkg}
}

// delayedResponses returns the layer that delays single responses to a client in another language.
// The flags select its program for the conformance suite, and build prepares it.
func delayedResponses(language, build, flags string) layer {
	l := test("believe "+language, 4, time.Minute, "client/conformance", "TestDelayedResponses")
	l.command = build + l.command + " " + flags
	l.reads = clientFiles[strings.TrimSuffix(language, " unary")]
	return l
}

var clientFiles = map[string][]string{
	"python":     {"client/python"},
	"asyncio":    {"client/python"},
	"typescript": {"client/typescript"},
	"java":       {"client/java/pom.xml", "client/java/.mvn", "client/java/core"},
}

// pythonProgram returns the flag that selects one of the Python client's programs.
func pythonProgram(command string) string {
	return "-program 'env PYTHONPATH=../python/src /usr/bin/python3 -B ../python/tests/" + command + "'"
}

const buildTypeScript = "(cd client/typescript && node build.mjs && node_modules/.bin/esbuild test/program.mts --outfile=build/program.mjs) && "

// javaProgram returns the flags that select the Java client's program.
func javaProgram(option string) string {
	return `-http -program "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xlog:disable -cp $classes io.github.distlock.ConformanceProgram ` + option + `"`
}

// buildJava compiles the Java client with its program, and sets $classes to their class path.
const buildJava = "mvn -B -ntp -q -f client/java -pl core test-compile " +
	"dependency:build-classpath -DincludeArtifactIds=nanojson -Dmdep.outputFile=target/classpath && " +
	"classes=../java/core/target/classes:../java/core/target/test-classes:$(cat client/java/core/target/classpath) && "

// layers lists every exploration.
var layers = append([]layer{
	// First, check that the tests can find bugs at all.
	{
		name: "planted bugs", share: 20, minTime: 2 * time.Minute, command: "go run ./internal/test/cmd/mutants -within $TIME",
		pkg: "...", reads: []string{"*/testdata/*", "client/conformance"},
	},
	// In virtual time: seeds replay exactly.
	test("simulation", 20, time.Minute, "internal/test/suite/simulation", "TestSeeds"),
	test("simulation five", 8, time.Minute, "internal/test/suite/simulation", "TestFiveMembers"),
	test("believe go", 4, time.Minute, "client/conformance", "TestDelayedResponses"),
	test("oracle", 5, 10*time.Second, "lease/machine", "TestOracle"),
	test("ending leases", 2, 10*time.Second, "lease/machine", "TestEndingLeases"),
	test("manager", 4, 10*time.Second, "lease", "TestChaos|TestDeadHolderExpiresInBoundedTime|TestWheelMatchesList"),
	test("recorder", 2, 10*time.Second, "internal/server/history", "TestHistoryMatchesOracle"),
	test("contention", 1, 10*time.Second, "internal/server/contention", "TestProfileMatchesNaiveComputation"),
	test("policies", 2, 10*time.Second, "internal/server/auth", "TestPolicyMatchesModel"),
	test("refusals", 1, 10*time.Second, "internal/server", "TestUnauthorizedRequestsAreCheap"),
	test("files", 4, time.Minute, "internal/server/replica", "TestEveryPrefixOfTheLog|TestFlippedBitsAreNeverServed"),
	test("file faults", 1, time.Minute, "internal/server/replica", "TestFileFaultsOfMember"),
	test("power cuts", 4, time.Minute, "internal/server/replica/logstore", "TestPowerCut"),
	test("disks", 6, time.Minute, "internal/server/replica", "TestRandomDisks"),
	test("stack", 43, time.Minute, "internal/test/suite/stack", "TestOverlappingFaults"),
	// With real processes.
	test("believe", 25, time.Minute, "internal/test/suite/faults", "TestFaults|TestRestores|TestMixedBuilds"),
	test("believe five", 12, time.Minute, "internal/test/suite/faults", "TestFiveMembers"),
	test("holders", 10, time.Minute, "internal/test/suite/faults", "TestHoldersKeepTheirLocks"),
	delayedResponses("python", "", pythonProgram("program.py")),
	delayedResponses("python unary", "", pythonProgram("program.py --unary")),
	delayedResponses("asyncio", "", pythonProgram("program_async.py")),
	delayedResponses("asyncio unary", "", pythonProgram("program_async.py --unary")),
	delayedResponses("typescript", buildTypeScript, "-http -program 'node ../typescript/build/program.mjs'"),
	delayedResponses("typescript unary", buildTypeScript, "-http -program 'node ../typescript/build/program.mjs --unary'"),
	delayedResponses("java", buildJava, javaProgram("")),
	delayedResponses("java unary", buildJava, javaProgram("--unary")),
	test("crashes", 12, time.Minute, "internal/test/suite/faults", "TestCrashes|TestLeaderCrashesBeforeWrite"),
	test("mistakes", 10, time.Minute, "internal/test/suite/faults", "TestMistakes"),
	test("history", 6, time.Minute, "internal/test/suite/faults", "TestHistoryMatchesOracle"),
	test("soak", 8, 3*time.Minute, "internal/test/suite/faults", "TestSoak"),
	test("hostile", 8, 5*time.Minute, "internal/test/suite/faults", "TestAttacks|TestAttackHTTP"),
	{name: "upgrade", share: 3, minTime: 3 * time.Minute, command: "make upgrade-test", pkg: "internal/test/suite/faults", reads: []string{"Makefile"}},
}, fuzzers()...)

// fuzzers returns a layer for every fuzz test.
func fuzzers() (list []layer) {
	for _, f := range []string{
		"internal/server/auth FuzzParse", "internal/server/auth FuzzParseTokens", "internal/server/gateway FuzzJSON",
		"internal/server/gateway FuzzTokens",
		"internal/server/replica FuzzEntry", "internal/server/replica FuzzSnapshot", "internal/server/replica/logstore FuzzUnseal",
		"lease/machine FuzzDecodeBatch", "lease/machine FuzzRestore", "proto/wire FuzzRequest", "proto/wire FuzzResponse",
		"transport FuzzAcquireRequest", "transport FuzzRequests",
	} {
		pkg, name, _ := strings.Cut(f, " ")
		command := "go test -tags full ./" + pkg + " -run '^$' -fuzz '^" + name + "$' -fuzztime $TIME"
		list = append(list, layer{name: "fuzz " + name, share: 1, minTime: 10 * time.Second, command: command, pkg: pkg})
	}
	return list
}
