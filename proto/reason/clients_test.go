package reason

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// clientReasons are the reasons of errors that clients and guards create. No server sends them.
var clientReasons = strings.Fields(`
	ADMISSION_LOST ANOTHER_RESOURCE CLOSED CONNECTION_IN_USE FLOOR_DAMAGED FLOOR_NOT_STORED INVALID_PASS ITEM_STUCK LIST_STUCK LOST
	MISROUTED NO_PASS NO_STREAM NO_TEST_SERVER NO_TRANSACTION PASS_REQUIRED RECALLED RELEASED REPLACED STALE STREAM_REJECTED
	TOKEN_REPLACED UNAVAILABLE WORKER_FAILED WRITE_FAILED`)

// otherWords only look like reasons. The names of Python's constants are recognized without a list.
var otherWords = regexp.MustCompile(`^(` + strings.Join([]string{
	`(DISTLOCK|GRPC|OPTION|POSTGRES|SSL)_.*|CERT|FALSE|HOSTNAME|JDBC_URL|PATH|TRUE|WORKER`,                        // environment variables
	`(CLOCK_(BOOT|MONO)|EAI_|ERR_|HPE_|MSG_|SIG).*|ENOTFOUND|HTTP|POST|RECORD_LAYER_FAILURE|WRONG_VERSION_NUMBER`, // the system and the network
	`AUTOCOMMIT|BEGIN|COMMIT|FULL|ROLLBACK|SERIALIZABLE|SQL_ASCII`,                                                // SQL
	`H?(DE|IN)CR(BY)?|LPUSH|SADD|SETUSER|WRONGTYPE`,                                                               // Redis
	`ATOMIC_REQUESTS|ENGINE|HOST|NAME|PORT|USER`,                                                                  // Django
	`INFO|SPIRE`, // test data
}, "|") + `)$`)

// fileWords are allowed in one file each.
var fileWords = map[string]string{
	"errors.py":   "CANCELLED",                        //nolint:misspell // gRPC's code stands in for a missing reason
	"original.py": "ABORTED ALREADY_EXISTS NOT_FOUND", // the original API has only codes
	"scopes.py": "BEFORE_ASYNC_WITH BEFORE_WITH CACHE CALL EXTENDED_ARG GET_AWAITABLE LOAD_COMMON_CONSTANT LOAD_CONST LOAD_SPECIAL PUSH_NULL " +
		"SEND SETUP_WITH YIELD_FROM",
	"JdbcGuardTest.java": "FAILED IDLE OPEN", // pgJDBC's transaction states
}

var (
	quotedWord     = regexp.MustCompile(`["']([A-Z][A-Z_]{2,}[A-Z])\\?["']`)
	pythonConstant = regexp.MustCompile(`(?m)^([A-Z_]+(?:, [A-Z_]+)*)(?:: \w+)? = (?:[^"]|"[^A-Z])`)
	// fakeFailure matches a numeric code and the reason after it, as fake servers write them.
	fakeFailure = regexp.MustCompile(`(?:\bcode\W+|fail\(\w+, )(\d+), (?:\W*reason\W+|")([A-Z_]+)\b`)
)

// TestClientsNameOnlyKnownReasons treats every quoted uppercase word as a reason, unless it is known to be something else.
func TestClientsNameOnlyKnownReasons(t *testing.T) {
	sources := clientSources(t)
	var constants []string
	for path, text := range sources {
		if filepath.Ext(path) == ".py" {
			for _, match := range pythonConstant.FindAllStringSubmatch(text, -1) {
				constants = append(constants, strings.Split(match[1], ", ")...)
			}
		}
	}
	for path, text := range sources {
		allowed := slices.Concat(slices.Collect(All()), clientReasons, strings.Fields(fileWords[filepath.Base(path)]))
		for _, match := range quotedWord.FindAllStringSubmatch(text, -1) {
			word := match[1]
			isConstant := filepath.Ext(path) == ".py" && slices.Contains(constants, word)
			if !slices.Contains(allowed, word) && !isConstant && !otherWords.MatchString(word) {
				t.Errorf("%s names %s, which no server sends: correct it, or add it to clientReasons or otherWords", path, word)
			}
		}
	}
}

func TestFakeServersSendRealFailures(t *testing.T) {
	checked := 0
	for path, text := range clientSources(t) {
		for _, match := range fakeFailure.FindAllStringSubmatch(text, -1) {
			checked++
			code, name := match[1], match[2]
			if row, ok := table[name]; !ok || strconv.Itoa(int(row.code)) != code {
				t.Errorf("%s sends %s with code %s, which no server does: use a row of %s", path, name, code, tableFile)
			}
		}
	}
	if checked == 0 {
		t.Error("found no failure of a fake server")
	}
}

// clientSources returns the code and tests of all clients, by path.
func clientSources(t *testing.T) map[string]string {
	generated := []string{"build", "dist", "node_modules", "proto", "site-packages", "target"}
	sources := make(map[string]string)
	err := filepath.WalkDir("../../client", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(generated, entry.Name()) || strings.HasPrefix(entry.Name(), ".")):
			return filepath.SkipDir
		case !slices.Contains([]string{".go", ".java", ".mts", ".py", ".ts"}, filepath.Ext(path)):
			return nil
		}
		text, err := os.ReadFile(path)
		sources[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sources
}
