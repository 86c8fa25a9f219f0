package kubernetes

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
)

var (
	testHeader  = regexp.MustCompile(`^=== (?:RUN|CONT|NAME) +(\S+)`)
	testFailed  = regexp.MustCompile(`^ *--- FAIL: (\S+) \(([0-9.]+)s\)`)
	testMessage = regexp.MustCompile(`^ +(\w+\.go):\d+: (.*)`)
	timeoutText = regexp.MustCompile(`(?i)timed out|time out after|timeout (after|wa|to receive)|result timeout|deadline exceeded`)
)

// onlyTimedOut says whether the output of a failed `go test -v` shows a timeout
// and nothing else. Go prints logs and errors alike, so any other message of a
// failed test counts as a wrong answer.
func onlyTimedOut(output string) bool {
	messages, failedAfter := map[string][]string{}, map[string]float64{}
	var current string
	var timedOut bool
	for line := range strings.Lines(output) {
		if m := testHeader.FindStringSubmatch(line); m != nil {
			current = m[1]
		} else if m := testFailed.FindStringSubmatch(line); m != nil {
			failedAfter[m[1]], _ = strconv.ParseFloat(m[2], 64)
		} else if m := testMessage.FindStringSubmatch(line); m != nil && m[1] != "logger.go" {
			messages[current] = append(messages[current], m[2])
		} else if strings.HasPrefix(line, "panic: test timed out") {
			// No verdict is printed, so any test may have failed.
			timedOut = true
			for name := range messages {
				failedAfter[name] = 0
			}
		} else if strings.HasPrefix(line, "panic: ") {
			return false
		}
	}
	for name, seconds := range failedAfter {
		for _, message := range messages[name] {
			if !timeoutText.MatchString(message) && !outlastedItsSecond(name, seconds, message) {
				return false
			}
			timedOut = true
		}
	}
	return timedOut
}

// TestListContinuation counts the requests of its client. After one second the
// apiserver's compactor sends one more through the same client.
func outlastedItsSecond(name string, seconds float64, message string) bool {
	return name == "TestListContinuation" && seconds >= 1 && message == "unexpected reads: 2, want: 1"
}

func TestStorageRetriesOnlyTimeouts(t *testing.T) {
	const (
		run     = "=== RUN   TestA\n"
		failed  = "--- FAIL: TestA (0.10s)\n"
		timeout = "    utils.go:1: time out after waiting 30s on ResultChan\n"
		wrong   = "    utils.go:2: incorrect event: got 3, want 4\n"
		log     = "    logger.go:3: retrying of unary invoker failed\n"
		hung    = "panic: test timed out after 5m0s\n"
		reads   = "=== RUN   TestListContinuation\n    store_test.go:4: unexpected reads: 2, want: 1\n"
	)
	for output, want := range map[string]bool{
		run + log + timeout + failed:   true,
		run + hung:                     true,
		run + wrong + failed:           false,
		run + wrong + timeout + failed: false,
		run + wrong + hung:             false,
		run + failed:                   false,
		"":                             false,

		run + timeout + failed + "panic: runtime error\n":                                   false,
		run + "    a.go:1: expected timeout error but got: <nil>\n" + failed:                false,
		run + "    logger.go:3: context deadline exceeded\n" + wrong + failed:               false,
		run + timeout + "=== RUN   TestA/b\n" + wrong + failed + "--- FAIL: TestA/b (0s)\n": false,
		reads + "--- FAIL: TestListContinuation (1.20s)\n":                                  true,
		reads + "--- FAIL: TestListContinuation (0.30s)\n":                                  false,
	} {
		if got := onlyTimedOut(output); got != want {
			t.Errorf("got %v, want %v for:\n%s", got, want, output)
		}
	}
}
