package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/server/v3/embed"
	// So that go.mod and go.sum have what the tests of these packages need.
	_ "k8s.io/apiserver/pkg/registry/generic/registry"
	_ "k8s.io/apiserver/pkg/storage/cacher"
	_ "k8s.io/apiserver/pkg/storage/etcd3"
	_ "k8s.io/apiserver/pkg/storage/etcd3/testing"
)

// upstreamTest is one of Kubernetes' own, with its subtests.
type upstreamTest struct {
	suite, name    string
	onEtcd, onRusd report
}

type report struct {
	output string
	passed bool
}

func (r report) count(verdict string) int { return strings.Count(r.output, "--- "+verdict+": ") }

func (u *upstreamTest) on(p product) report {
	cmd := exec.Command(built(u.suite+".test"), "-test.v", "-test.timeout=5m", "-test.run=^"+u.name+"$")
	cmd.Env = append(os.Environ(), "RUSD_BIN="+p.server)
	output, err := cmd.CombinedOutput()
	return report{string(output), err == nil}
}

// retriesMax bounds the retries of a test that times out on a busy machine.
const retriesMax = 4

// summary has the retries and skips, to be printed after all tests.
type summary struct {
	mu    sync.Mutex
	lines []string
}

func (s *summary) add(u *upstreamTest, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, u.suite+"/"+u.name+": "+fmt.Sprintf(format, args...))
}

// retrying runs the test again after a timeout, and after no other failure.
func (u *upstreamTest) retrying(t *testing.T, p product, s *summary) report {
	r := u.on(p)
	for retry := 1; retry <= retriesMax && !r.passed && onlyTimedOut(r.output); retry++ {
		t.Logf("%s timed out on %s:\n%s", u.name, p.name, tail(r.output, 40))
		s.add(u, "retry %d on %s after a timeout", retry, p.name)
		r = u.on(p)
	}
	return r
}

// run says whether the test has any use for a server.
func (u *upstreamTest) run(t *testing.T, s *summary) bool {
	u.onRusd = u.retrying(t, rusd, s)
	if !strings.Contains(u.onRusd.output, embed.Started) {
		return false
	}
	u.onEtcd = u.retrying(t, etcd, s)
	return true
}

// The apiserver's tests of its storage, unchanged: see standin/embed. They run
// before the control planes of the other tests, which would spoil their timing.
func TestStorage(t *testing.T) {
	var s summary
	t.Cleanup(func() {
		slices.Sort(s.lines)
		t.Logf("%d retries and skips:\n%s", len(s.lines), strings.Join(s.lines, "\n"))
	})
	for suite, testsMin := range map[string]int64{"cacher": 45, "etcd3": 60, "registry": 40} {
		t.Run(suite, func(t *testing.T) {
			t.Parallel()
			names := strings.Fields(run(built(suite+".test"), "-test.list=^Test"))
			var tests, cases atomic.Int64
			parallel(len(names), 3, func(i int) {
				// The longest are among the last.
				u := upstreamTest{suite: suite, name: names[len(names)-1-i]}
				switch {
				case !u.run(t, &s):
				case !u.onEtcd.passed:
					s.add(&u, "not counted, as it fails on etcd (passes on rusd: %v)", u.onRusd.passed)
					t.Logf("%s does not count, as it fails on etcd:\n%s", u.name, tail(u.onEtcd.output, 20))
				case !u.onRusd.passed || u.onRusd.count("SKIP") != u.onEtcd.count("SKIP"):
					t.Errorf("%s passes on etcd, but on rusd:\n%s", u.name, u.onRusd.output)
				default:
					if skips := u.onRusd.count("SKIP"); skips > 0 {
						s.add(&u, "skips %d cases on both servers", skips)
					}
					tests.Add(1)
					cases.Add(int64(u.onRusd.count("PASS")))
				}
			})
			t.Logf("%s: %d tests use a server and pass on both, %d with their subtests", suite, tests.Load(), cases.Load())
			if tests.Load() < testsMin {
				t.Errorf("fewer than %d tests count", testsMin)
			}
		})
	}
}
